//! The URL of an API server: `unix:///PATH`, `http://HOST:PORT` or `https://HOST:PORT`.

use std::fmt;
use std::net::Ipv6Addr;
use std::path::PathBuf;

use api_types::v2::DEFAULT_CLUSTER_PORT;

/// The endpoint of the local fleetd.
pub const DEFAULT_ENDPOINT: &str = "unix:///var/run/fleet.sock";

/// A parsed endpoint URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    url: String,
    /// The address to connect to.
    pub address: Address,
    /// Whether the connection uses TLS.
    pub tls: bool,
    /// The path that precedes `/fleet/v1` in every request; without a trailing slash.
    pub base_path: String,
}

/// The address of a socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    /// A unix socket.
    Unix(PathBuf),
    /// A TCP port.
    Tcp {
        /// Host name or IP address; an IPv6 address without brackets.
        host: String,
        /// Port number.
        port: u16,
    },
}

/// A text that is not an endpoint URL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EndpointError {
    /// The text has no URL scheme.
    #[error(
        "URL scheme undefined in endpoint {0:?}: use unix:///PATH, http://HOST:PORT or https://HOST:PORT"
    )]
    NoScheme(String),
    /// The URL scheme is unknown.
    #[error("unsupported protocol scheme {scheme:?} in endpoint {url:?}: use unix, http or https")]
    UnsupportedScheme {
        /// The endpoint as given.
        url: String,
        /// Its scheme.
        scheme: String,
    },
    /// The path of a unix socket is relative, as in `unix://var/run/x`.
    #[error("endpoint {0:?} has no absolute path: use unix:///PATH")]
    RelativePath(String),
    /// The host or the port is missing or malformed.
    #[error("endpoint {0:?} has no valid host and port")]
    InvalidHost(String),
    /// The port is one of etcd's.
    #[error(
        "endpoint {0:?} has the port of an etcd server; fleetctl only talks to fleetd: \
         use unix:///var/run/fleet.sock or http://HOST:49153"
    )]
    Etcd(String),
}

impl Endpoint {
    /// Parses `unix:///path`, `file:///path`, `http://host[:port][/base]` or `https://...`.
    ///
    /// # Errors
    /// If `url` has another form, or one of etcd's ports (2379, 4001).
    pub fn parse(url: &str) -> Result<Self, EndpointError> {
        let (scheme, rest) =
            split_scheme(url).ok_or_else(|| EndpointError::NoScheme(url.to_owned()))?;
        match scheme.to_ascii_lowercase().as_str() {
            "unix" | "file" => parse_unix(url, rest),
            "http" => parse_http(url, rest, false),
            "https" => parse_http(url, rest, true),
            _ => Err(EndpointError::UnsupportedScheme {
                url: url.to_owned(),
                scheme: scheme.to_owned(),
            }),
        }
    }

    /// The TLS port of a member of a cluster, given as `HOST[:PORT]`. The default port is 7443.
    ///
    /// # Errors
    /// If `address` has another form.
    pub fn of_member(address: &str) -> Result<Self, EndpointError> {
        let invalid = || EndpointError::InvalidHost(address.to_owned());
        let (host, port) = match address.parse::<Ipv6Addr>() {
            Ok(_) => (address.to_owned(), DEFAULT_CLUSTER_PORT),
            Err(_) => parse_authority(address, DEFAULT_CLUSTER_PORT).ok_or_else(invalid)?,
        };
        if host.contains(['/', '@']) {
            return Err(invalid());
        }
        let mut endpoint = Endpoint {
            url: String::new(),
            address: Address::Tcp { host, port },
            tls: true,
            base_path: String::new(),
        };
        endpoint.url = format!("https://{}", endpoint.host_and_port());
        Ok(endpoint)
    }

    /// The host and the port, as in the `Host` header.
    pub fn host_and_port(&self) -> String {
        match &self.address {
            Address::Unix(_) => "domain-sock".to_owned(),
            Address::Tcp { host, port } if host.contains(':') => format!("[{host}]:{port}"),
            Address::Tcp { host, port } => format!("{host}:{port}"),
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}

/// Splits a URL at the colon after its scheme. `None` for `host:port`, which has no scheme.
fn split_scheme(url: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = url.split_once(':')?;
    let is_scheme = !scheme.is_empty() && scheme.bytes().all(|byte| byte.is_ascii_alphabetic());
    let has_scheme_and_slash = is_scheme && rest.starts_with('/');
    (has_scheme_and_slash || scheme == "unix").then_some((scheme, rest))
}

fn parse_unix(url: &str, rest: &str) -> Result<Endpoint, EndpointError> {
    let path = rest.strip_prefix("//").unwrap_or(rest);
    if !path.starts_with('/') {
        return Err(EndpointError::RelativePath(url.to_owned()));
    }
    Ok(Endpoint {
        url: url.to_owned(),
        address: Address::Unix(path.into()),
        tls: false,
        base_path: String::new(),
    })
}

fn parse_http(url: &str, rest: &str, tls: bool) -> Result<Endpoint, EndpointError> {
    let invalid = || EndpointError::InvalidHost(url.to_owned());
    let after_slashes = rest.strip_prefix("//").ok_or_else(invalid)?;
    let before_query = after_slashes.split(['?', '#']).next().unwrap_or_default();
    let path_start = before_query.find('/').unwrap_or(before_query.len());
    let (authority, path) = before_query.split_at(path_start);
    let default_port = if tls { 443 } else { 80 };
    let (host, port) = parse_authority(authority, default_port).ok_or_else(invalid)?;
    if matches!(port, 2379 | 4001) {
        return Err(EndpointError::Etcd(url.to_owned()));
    }
    Ok(Endpoint {
        url: url.to_owned(),
        address: Address::Tcp { host, port },
        tls,
        base_path: path.trim_end_matches('/').to_owned(),
    })
}

fn parse_authority(authority: &str, default_port: u16) -> Option<(String, u16)> {
    let (host, colon_and_port) = match authority.strip_prefix('[') {
        Some(ipv6) => ipv6.split_once(']')?,
        None => authority.split_at(authority.find(':').unwrap_or(authority.len())),
    };
    let port = match colon_and_port.strip_prefix(':') {
        None | Some("") => default_port,
        Some(digits) => digits.parse().ok()?,
    };
    (!host.is_empty()).then(|| (host.to_owned(), port))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::{Address, Endpoint, EndpointError};

    fn address(url: &str) -> Address {
        Endpoint::parse(url).unwrap().address
    }

    fn tcp(host: &str, port: u16) -> Address {
        Address::Tcp {
            host: host.to_owned(),
            port,
        }
    }

    #[test]
    fn unix_socket_urls() {
        for url in [
            "unix:///run/f.sock",
            "file:///run/f.sock",
            "unix:/run/f.sock",
        ] {
            assert_eq!(address(url), Address::Unix("/run/f.sock".into()), "{url}");
        }
    }

    #[test]
    fn http_urls() {
        assert_eq!(address("http://h:49153"), tcp("h", 49153));
        assert_eq!(address("HTTP://h/"), tcp("h", 80));
        assert_eq!(address("http://[fe80::1]:8080"), tcp("fe80::1", 8080));
        let with_path = Endpoint::parse("http://h:1/base/?q").unwrap();
        assert_eq!(with_path.base_path, "/base");
        let ipv6 = Endpoint::parse("http://[::1]:8080").unwrap();
        assert_eq!(ipv6.host_and_port(), "[::1]:8080");
    }

    #[test]
    fn addresses_of_members() {
        let url = |address| Endpoint::of_member(address).unwrap().to_string();
        assert_eq!(url("10.0.0.1"), "https://10.0.0.1:7443");
        assert_eq!(url("n1.example.com:80"), "https://n1.example.com:80");
        assert_eq!(url("fd00::1"), "https://[fd00::1]:7443");
        assert_eq!(url("[fd00::1]:80"), "https://[fd00::1]:80");
        for invalid in ["", ":1", "https://n1", "n1:x", "n1/"] {
            assert!(Endpoint::of_member(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn invalid_urls() {
        let error = |url| Endpoint::parse(url).unwrap_err();
        for url in ["", "localhost", "1.2.3.4:5"] {
            assert!(matches!(error(url), EndpointError::NoScheme(_)), "{url}");
        }
        for url in ["unix://var/run/x", "unix:rel.sock"] {
            assert!(
                matches!(error(url), EndpointError::RelativePath(_)),
                "{url}"
            );
        }
        assert!(matches!(
            error("ftp://h"),
            EndpointError::UnsupportedScheme { .. }
        ));
        assert!(matches!(error("http://h:x"), EndpointError::InvalidHost(_)));
        assert!(matches!(
            error("http://127.0.0.1:2379"),
            EndpointError::Etcd(_)
        ));
    }
}
