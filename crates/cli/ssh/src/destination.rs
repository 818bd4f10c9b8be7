//! The address of an SSH server, such as the value of `--tunnel`.

/// The address of an SSH server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Destination {
    /// The user to log in as. `None` for that of `--ssh-username`.
    pub(crate) user: Option<String>,
    /// Host name or IP address; an IPv6 address without brackets.
    pub(crate) host: String,
    /// Port number.
    pub(crate) port: u16,
}

/// A text that is not the address of an SSH server.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid SSH server {0:?}: use [USER@]HOST[:PORT], and [ADDRESS]:PORT for IPv6")]
pub struct DestinationError(String);

impl Destination {
    /// The SSH server of a machine.
    pub fn new(address: &str, port: u16) -> Self {
        Destination {
            user: None,
            host: address.to_owned(),
            port,
        }
    }

    /// Parses `[USER@]HOST[:PORT]`. An IPv6 address needs brackets if a port follows.
    ///
    /// # Errors
    /// If `text` has another form.
    pub(crate) fn parse(text: &str) -> Result<Self, DestinationError> {
        let error = || DestinationError(text.to_owned());
        let (user, host_and_port) = match text.rsplit_once('@') {
            Some((user, host_and_port)) => (Some(user.to_owned()), host_and_port),
            None => (None, text),
        };
        let (host, port) = split_port(host_and_port).ok_or_else(error)?;
        let port = match port {
            None => 22,
            Some(digits) => digits.parse().map_err(|_| error())?,
        };
        // ssh would take a host that starts with a dash for an option
        let is_valid = !host.is_empty()
            && !host.starts_with('-')
            && !host.contains(|c: char| c.is_whitespace() || c == '/')
            && user
                .as_ref()
                .is_none_or(|user| !user.is_empty() && !user.starts_with('-'));
        if !is_valid || port == 0 {
            return Err(error());
        }
        Ok(Destination {
            user,
            host: host.to_owned(),
            port,
        })
    }
}

fn split_port(host_and_port: &str) -> Option<(&str, Option<&str>)> {
    if let Some(rest) = host_and_port.strip_prefix('[') {
        let (host, rest) = rest.split_once(']')?;
        return match rest {
            "" => Some((host, None)),
            _ => Some((host, Some(rest.strip_prefix(':')?))),
        };
    }
    match host_and_port.matches(':').count() {
        1 => host_and_port
            .split_once(':')
            .map(|(host, port)| (host, Some(port))),
        // several colons: an IPv6 address
        _ => Some((host_and_port, None)),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::Destination;

    fn destination(user: Option<&str>, host: &str, port: u16) -> Destination {
        Destination {
            user: user.map(str::to_owned),
            host: host.to_owned(),
            port,
        }
    }

    #[test]
    fn valid_destinations() {
        for (text, expected) in [
            ("bastion", destination(None, "bastion", 22)),
            ("10.0.0.1:2222", destination(None, "10.0.0.1", 2222)),
            (
                "admin@bastion:2222",
                destination(Some("admin"), "bastion", 2222),
            ),
            ("fe80::1", destination(None, "fe80::1", 22)),
            ("[fe80::1]", destination(None, "fe80::1", 22)),
            (
                "root@[fe80::1]:2222",
                destination(Some("root"), "fe80::1", 2222),
            ),
        ] {
            assert_eq!(Destination::parse(text).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn invalid_destinations() {
        for text in [
            "",
            "h:",
            "h:ssh",
            "h:0",
            ":22",
            "@h",
            "-oProxyCommand=x",
            "[::1",
            "[::1]22",
            "a b",
            "ssh://h",
        ] {
            assert!(Destination::parse(text).is_err(), "{text}");
        }
    }
}
