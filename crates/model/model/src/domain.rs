//! `Domain=`: the host names and paths at which the front serves a unit.

use std::fmt;

use unitfile::UnitName;

use crate::Rollout;
use crate::content::Digest;

/// What `Domain=` accepts, for error messages.
pub const EXPECTED: &str = "host names such as shop.example.com or example.com/api";

/// The name of the `Port=` that gets the requests.
pub const PORT_NAME: &str = "http";

/// A host name, or a path below one. It has no character that means anything to Caddy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Domain {
    host: String,
    path: String,
    is_plain: bool,
}

impl Domain {
    /// Parses `[http://|https://]HOST[/PATH]`.
    pub fn parse(text: &str) -> Option<Domain> {
        let text = text.to_ascii_lowercase();
        let plain = text.strip_prefix("http://");
        let rest = plain
            .or(text.strip_prefix("https://"))
            .unwrap_or(&text)
            .trim_end_matches('/');
        let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        // a segment must not be empty or only dots, such as `..`
        let is_segment =
            |segment: &str| segment.contains(|c| c != '.') && consists_of(segment, "-._~");
        (is_host(host) && path.split('/').skip(1).all(is_segment)).then(|| Domain {
            host: host.to_owned(),
            path: path.to_owned(),
            is_plain: plain.is_some(),
        })
    }

    /// The host name, in lower case.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The path without a slash at its end; empty for the whole host.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Whether it is served with HTTP, and needs no certificate.
    pub fn is_plain(&self) -> bool {
        self.is_plain
    }

    /// The internal [DNS name](crate::names) that lists the ports of the domain's ready units. Its
    /// underscore keeps it apart from the DNS names of units.
    pub fn dns_name(&self) -> String {
        format!(
            "{:.32}._domain",
            Digest::of(self.to_string().as_bytes()).to_string()
        )
    }
}

/// The URL.
impl fmt::Display for Domain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_plain { "http" } else { "https" };
        write!(f, "{scheme}://{}{}", self.host, self.path)
    }
}

/// Rewrites a domain for [`Domain::parse`]: without a final dot, the default port and a final `/*`, and
/// with an international name in Punycode.
pub fn standard_spelling(text: &str) -> String {
    let (scheme, host, path) = split_url(text);
    let default_port = if scheme.eq_ignore_ascii_case("http://") {
        ":80"
    } else {
        ":443"
    };
    let host = host.strip_suffix(default_port).unwrap_or(host);
    let host = host.strip_suffix('.').unwrap_or(host);
    if host.is_empty() {
        return text.to_owned();
    }
    // IDNA would encode the quotes and dashes of a word processor, which no registry accepts
    let is_punctuation = |c| matches!(c, '«' | '»' | '\u{2010}'..='\u{205e}');
    // a label with a specifier cannot be encoded, and is refused later
    let encoded = |label: &str| match idna::domain_to_ascii_strict(label) {
        Ok(ascii) if !label.is_ascii() && !label.contains(is_punctuation) => ascii,
        _ => label.to_owned(),
    };
    let host = Vec::from_iter(host.split('.').map(encoded)).join(".");
    format!("{scheme}{host}{}", path.strip_suffix("/*").unwrap_or(path))
}

/// Says what was expected in place of a domain; none if it is valid.
pub(crate) fn expected(text: &str) -> Option<&'static str> {
    let (scheme, host, path) = split_url(text);
    Some(match Domain::parse(text) {
        Some(_) => return None,
        None if !["", "http://", "https://"].contains(&scheme.to_ascii_lowercase().as_str()) => {
            "http:// or https:// before the host name, or no scheme"
        }
        None if host.contains('*') => "no wildcard; list each host name",
        None if host.starts_with('[') || host.parse::<std::net::IpAddr>().is_ok() => {
            "a host name, not an IP address"
        }
        None if host.contains(':') => {
            "no port; write http://HOST for plain HTTP, and the unit's own port in Port=http:"
        }
        None if text.contains(['?', '#']) => "no query, fragment or comment after the domain",
        None if !is_host(host) => EXPECTED,
        None if path.contains('*') => "a path without a wildcard; /api includes all paths below it",
        None => "a path of ASCII letters, digits and -._~ between single slashes",
    })
}

/// Splits a text into the scheme with its `://`, the host with its port, and the path.
fn split_url(text: &str) -> (&str, &str, &str) {
    let (scheme, rest) = text.split_at(text.find("://").map_or(0, |start| start + 3));
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    (scheme, host, path)
}

fn is_host(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && consists_of(label, "-")
            && label.trim_matches('-') == label
    };
    let has_top_level = text
        .rsplit_once('.')
        .is_some_and(|(_, last)| last.starts_with(|c: char| c.is_ascii_alphabetic()));
    text.len() <= 253 && has_top_level && text.split('.').all(is_label)
}

fn consists_of(text: &str, others: &str) -> bool {
    text.chars()
        .all(|c| c.is_ascii_alphanumeric() || others.contains(c))
}

/// To what a host name belongs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    /// The units of a set.
    Set(String),
    /// A service that is in no set.
    Service(UnitName),
}

impl Owner {
    /// The owner of a unit's host names.
    pub fn of(unit: &UnitName, set: Option<&str>) -> Owner {
        set.map_or_else(
            || Owner::Service(Rollout::service(unit)),
            |it| Owner::Set(it.to_owned()),
        )
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Owner::Set(name) => write!(f, "the set {name}"),
            Owner::Service(name) => name.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Domain;

    #[test]
    fn spellings_of_one_domain_are_equal() {
        for text in ["Shop.Example.com/API/", "https://shop.example.com/api"] {
            assert_eq!(
                Domain::parse(text).expect(text).to_string(),
                "https://shop.example.com/api"
            );
        }
    }

    #[test]
    fn nothing_passes_that_caddy_would_interpret() {
        let texts = "*.example.com {env.HOME}.com a.com/{x} a.com/* a.com:8443 a.com/../b a.com//b a.com/%2f \
                     10.0.0.1 localhost -a.com a..com a.com. bücher.de a.com?x ftp://a.com";
        for text in texts.split(' ') {
            assert_eq!(Domain::parse(text), None, "{text}");
        }
    }
}
