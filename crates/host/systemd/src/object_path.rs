//! Converts between unit names and the D-Bus object paths of units.
//!
//! systemd escapes every byte that is not a letter or a digit, and a leading digit, as `_` and two
//! hexadecimal digits (sd_bus_path_encode(3)).

const UNITS: &str = "/org/freedesktop/systemd1/unit/";

/// Returns the name of the unit with this object path; none if it is not the path of a unit.
pub(crate) fn unit_of_path(path: &str) -> Option<String> {
    let escaped = path.strip_prefix(UNITS)?.as_bytes();
    let mut name = Vec::with_capacity(escaped.len());
    let mut index = 0;
    while let Some(&byte) = escaped.get(index) {
        if byte == b'_' {
            name.push(parse_hex(escaped.get(index + 1..index + 3)?)?);
            index += 3;
        } else {
            name.push(byte);
            index += 1;
        }
    }
    String::from_utf8(name).ok()
}

/// Returns the object path of a unit.
pub(crate) fn path_of_unit(name: &str) -> String {
    let mut path = UNITS.to_owned();
    for (index, byte) in name.bytes().enumerate() {
        let unescaped = byte.is_ascii_alphabetic() || (index > 0 && byte.is_ascii_digit());
        if unescaped {
            path.push(char::from(byte))
        } else {
            path.push_str(&format!("_{byte:02x}"))
        }
    }
    path
}

fn parse_hex(digits: &[u8]) -> Option<u8> {
    u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_survives_the_round_trip() {
        let path = path_of_unit("web@1.service");
        assert_eq!(path, "/org/freedesktop/systemd1/unit/web_401_2eservice");
        for name in ["1.timer", "-x_y\\x2d.service", "a:b.mount"] {
            assert_eq!(unit_of_path(&path_of_unit(name)).as_deref(), Some(name));
        }
    }

    #[test]
    fn path_is_unescaped() {
        let unit = |escaped: &str| unit_of_path(&format!("{UNITS}{escaped}"));
        assert_eq!(unit("web_401_2eservice").as_deref(), Some("web@1.service"));
        assert_eq!(unit("_31_2etimer").as_deref(), Some("1.timer"));
        assert_eq!(unit("bad_2"), None);
        assert_eq!(unit_of_path("/org/freedesktop/systemd1/job/7"), None);
    }
}
