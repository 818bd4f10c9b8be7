//! Where a unit listens: `Port=`.

use std::collections::BTreeMap;

/// What `Port=` accepts, for error messages.
pub(super) const EXPECTED: &str =
    "a port from 1 to 65535 or auto, optionally with a name: 8080, metrics:9100 or http:auto";

/// A port on which a unit listens.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Port {
    /// The number.
    pub number: u16,
    /// What the port is for, such as `metrics`; may be empty.
    pub name: String,
}

/// The numbers of `Port=NAME:auto`: below the ports that Linux gives to outgoing connections, and
/// those of Kubernetes' services.
pub const AUTO_PORT_RANGE: std::ops::Range<u16> = 20_000..30_000;

/// The port that checks try on behalf of the whole range of `Port=NAME:auto`. It is below the last
/// ports of the range, which `fleetctl cluster check` uses.
pub const ANY_AUTO_PORT: u16 = AUTO_PORT_RANGE.end - 100;

/// The numbers that a machine has chosen for `Port=NAME:auto`, by name.
pub type AutoPorts = BTreeMap<String, u16>;

impl Port {
    /// Parses `[NAME:]NUMBER`.
    pub(super) fn parse(text: &str) -> Option<Port> {
        let (name, number) = split_name(text);
        Some(Port {
            number: number.parse().ok().filter(|number| *number > 0)?,
            name: name.to_owned(),
        })
    }
}

/// The environment variable with the number of `Port=NAME:auto`: `PORT_HTTP`, or `PORT` without a name.
pub fn port_variable(name: &str) -> String {
    match name {
        "" => "PORT".to_owned(),
        name => format!("PORT_{}", name.to_ascii_uppercase().replace('-', "_")),
    }
}

/// Parses `[NAME:]auto`, and returns the name.
pub(super) fn parse_auto(text: &str) -> Option<&str> {
    let (name, number) = split_name(text);
    (number == "auto").then_some(name)
}

/// Splits `http:80` into its name and the rest. The name is empty unless it is valid. It must begin
/// with a letter, so that `10.0.0.1:80` has none.
fn split_name(text: &str) -> (&str, &str) {
    let is_name = |name: &str| {
        name.starts_with(|c: char| c.is_ascii_alphabetic())
            && name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
    };
    let named = text.split_once(':').filter(|(name, _)| is_name(name));
    named.unwrap_or(("", text))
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
