//! Where a unit listens: `Port=`.

/// What `Port=` accepts, for error messages.
pub(super) const EXPECTED: &str =
    "a port from 1 to 65535, optionally with a name: 8080 or metrics:9100";

/// A port on which a unit listens.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Port {
    /// The number.
    pub number: u16,
    /// What the port is for, such as `metrics`; may be empty.
    pub name: String,
}

impl Port {
    /// Parses `[NAME:]NUMBER`. A name begins with a letter, so that no IP address passes as one.
    pub(super) fn parse(text: &str) -> Option<Port> {
        let is_name = |name: &str| {
            name.starts_with(|c: char| c.is_ascii_alphabetic())
                && name
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
        };
        let named = text.split_once(':').filter(|(name, _)| is_name(name));
        let (name, number) = named.unwrap_or(("", text));
        Some(Port {
            number: number.parse().ok().filter(|number| *number > 0)?,
            name: name.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_a_number_with_an_optional_name() {
        let parse = |text| Port::parse(text).map(|port| (port.name, port.number));
        assert_eq!(parse("65535"), Some((String::new(), 65535)));
        assert_eq!(parse("http-2:80"), Some(("http-2".to_owned(), 80)));
        for invalid in [
            "",
            "0",
            "80810",
            "http",
            ":80",
            "80:80",
            "10.0.0.1:80",
            "80 443",
        ] {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }
}
