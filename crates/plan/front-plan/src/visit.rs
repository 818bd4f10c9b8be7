//! The front's own request for the URL of a domain, which follows redirects as a browser does.
//!
//! It follows them only to domains of the cluster, and sends each request to this machine's Caddy.

use std::collections::BTreeMap;

use api_types::v2::Visit;
use model::domain::Domain;

/// How many redirects a visit follows.
pub(crate) const MAX_REDIRECTS: u64 = 5;

/// A visit that needs another response.
pub struct Visitor {
    /// The domains that can be visited.
    domains: Vec<Domain>,
    /// The ports for HTTP and HTTPS.
    ports: [u16; 2],
    url: Url,
    redirects: u64,
    /// The values by scope and name. A scope is a host name, or a parent domain with a leading dot.
    cookies: BTreeMap<(String, String), String>,
}

/// What follows a response.
pub enum Step {
    /// Another request.
    Follow(Visitor),
    /// The visit has ended.
    Done(Visit),
}

struct Url {
    is_plain: bool,
    host: String,
    /// The path with the query.
    target: String,
}

impl Visitor {
    /// Begins a visit. Returns none if `domain` is not among the `domains` that can be visited.
    pub(crate) fn new(domain: &Domain, domains: Vec<Domain>, ports: [u16; 2]) -> Option<Visitor> {
        domains.contains(domain).then(|| Visitor {
            domains,
            ports,
            url: Url {
                is_plain: domain.is_plain(),
                host: domain.host().to_owned(),
                target: format!("/{}", domain.path().trim_start_matches('/')),
            },
            redirects: 0,
            cookies: BTreeMap::new(),
        })
    }

    /// The port of the front that gets the request.
    pub fn port(&self) -> u16 {
        self.ports[usize::from(!self.url.is_plain)]
    }

    /// The server name for TLS; none for plain HTTP.
    pub fn tls_name(&self) -> Option<&str> {
        (!self.url.is_plain).then_some(self.url.host.as_str())
    }

    /// The text of the request.
    pub fn request(&self) -> String {
        let Url { host, target, .. } = &self.url;
        let is_for_host = |scope: &str| {
            scope == host || (scope.starts_with('.') && format!(".{host}").ends_with(scope))
        };
        let cookies = self.cookies.iter();
        let cookies = cookies.filter(|((scope, _), _)| is_for_host(scope));
        let cookies = Vec::from_iter(cookies.map(|((_, name), value)| format!("{name}={value}")));
        let cookie = match cookies.join("; ") {
            none if none.is_empty() => none,
            all => format!("Cookie: {all}\r\n"),
        };
        format!(
            "GET {target} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: fleetd-health-check\r\nAccept: text/html,*/*;q=0.8\r\n{cookie}Connection: close\r\n\r\n"
        )
    }

    /// Takes the status and the header lines of the response.
    pub fn receive(mut self, status: u16, headers: &str) -> Step {
        let values = |wanted: &'static str| {
            let all = headers.lines().filter_map(|line| line.split_once(':'));
            all.filter(move |(name, _)| name.eq_ignore_ascii_case(wanted))
                .map(|(_, value)| value.trim())
        };
        let location = values("location").next().filter(|_| is_redirect(status));
        let next = location.and_then(|location| self.resolve(location));
        match next.filter(|url| self.is_served(url)) {
            Some(url) if self.redirects < MAX_REDIRECTS => {
                values("set-cookie").for_each(|cookie| self.set_cookie(cookie));
                (self.url, self.redirects) = (url, self.redirects + 1);
                Step::Follow(self)
            }
            next => Step::Done(Visit {
                status: Some(status),
                too_many_redirects: next.is_some(),
            }),
        }
    }

    fn set_cookie(&mut self, cookie: &str) {
        let mut pairs = cookie.split(';').filter_map(|it| it.trim().split_once('='));
        let Some((name, value)) = pairs.next() else {
            return;
        };
        let scope = match pairs.find(|(name, _)| name.eq_ignore_ascii_case("domain")) {
            Some((_, parent)) => format!(".{}", parent.trim_start_matches('.')),
            None => self.url.host.clone(),
        };
        let key = (scope.to_ascii_lowercase(), name.to_owned());
        if value.is_empty() {
            self.cookies.remove(&key);
        } else {
            self.cookies.insert(key, value.to_owned());
        }
    }

    /// Returns the URL of a `Location`; none if it has another scheme or port than the front.
    fn resolve(&self, location: &str) -> Option<Url> {
        let location = location.split('#').next()?;
        if !location.bytes().all(|byte| byte.is_ascii_graphic()) {
            return None;
        }
        let scheme = location.split_once(':');
        let (is_plain, rest) = match scheme.filter(|(it, _)| !it.contains(['/', '?'])) {
            None => (self.url.is_plain, location),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (true, rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (false, rest),
            Some(_) => return None,
        };
        let (host, target) = match rest.strip_prefix("//") {
            None => (self.url.host.clone(), join(&self.url.target, rest)),
            Some(rest) => {
                let (authority, target) =
                    rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
                let (host, port) = authority.split_once(':').unwrap_or((authority, ""));
                let index = usize::from(!is_plain);
                let is_front = |port: u16| port == self.ports[index] || port == [80, 443][index];
                if !port.is_empty() && !port.parse().is_ok_and(is_front) {
                    return None;
                }
                (host.to_ascii_lowercase(), join("/", target))
            }
        };
        Some(Url {
            is_plain,
            host,
            target,
        })
    }

    /// Whether a domain has the URL. The front answers plain HTTP for a secure domain too.
    fn is_served(&self, url: &Url) -> bool {
        self.domains.iter().any(|domain| {
            let rest = url.target.strip_prefix(domain.path());
            domain.host() == url.host
                && (url.is_plain || !domain.is_plain())
                && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?']))
        })
    }
}

/// Whether a browser follows the `Location` of a response with this status.
pub(crate) fn is_redirect(status: u16) -> bool {
    matches!(status, 301..=303 | 307 | 308)
}

/// Resolves a reference without a host, such as `../login?next=/`.
fn join(base: &str, reference: &str) -> String {
    let (path, query) = reference.split_at(reference.find('?').unwrap_or(reference.len()));
    let base_path = base.split('?').next().unwrap_or_default();
    let mut segments = match path {
        _ if reference.is_empty() => return base.to_owned(),
        "" => return format!("{base_path}{query}"),
        _ if path.starts_with('/') => return reference.to_owned(),
        _ => Vec::from_iter(base_path.split('/').skip(1)),
    };
    for segment in path.split('/') {
        // the last segment is a file, or empty after a directory
        segments.pop();
        match segment {
            ".." => drop(segments.pop()),
            "." => {}
            name => segments.push(name),
        }
        segments.push("");
    }
    if !matches!(path.rsplit('/').next(), Some("." | "..")) {
        segments.pop();
    }
    format!("/{}{query}", segments.join("/"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Visits shop.test, which answers with `site`. Returns the requests, and what the visitor gets.
    fn visit(site: impl Fn(&str) -> (u16, String)) -> (Vec<String>, String) {
        let domains = ["shop.test", "id.shop.test/auth", "http://plain.test"];
        let domains = Vec::from_iter(domains.into_iter().filter_map(Domain::parse));
        let mut visitor = Visitor::new(&domains[0].clone(), domains, [8080, 8443]).unwrap();
        let mut requests = Vec::new();
        loop {
            let Url { host, target, .. } = &visitor.url;
            requests.push(format!("{host}:{}{target}", visitor.port()));
            let (status, headers) = site(&visitor.request());
            match visitor.receive(status, &headers) {
                Step::Follow(next) => visitor = next,
                Step::Done(visit) => return (requests, visit.to_string()),
            }
        }
    }

    /// Visits a site that redirects its front page, and has no other page that works.
    fn redirected_to(location: &str) -> (Option<String>, String) {
        let (requests, result) = visit(|request| {
            if request.starts_with("GET / HTTP/1.1\r\nHost: shop.test\r") {
                (302, format!("location: {location}\r\n"))
            } else {
                (500, String::new())
            }
        });
        (requests.get(1).cloned(), result)
    }

    #[test]
    fn the_last_response_within_the_domains_counts() {
        for (location, request) in [
            (
                "/login?next=http://a/#top",
                "shop.test:8443/login?next=http://a/",
            ),
            ("login", "shop.test:8443/login"),
            ("//ID.shop.test:443/auth?a", "id.shop.test:8443/auth?a"),
            ("http://plain.test:8080", "plain.test:8080/"),
        ] {
            let expected = (Some(request.to_owned()), "HTTP 500".to_owned());
            assert_eq!(redirected_to(location), expected);
        }
    }

    #[test]
    fn a_redirect_to_anything_else_is_not_followed() {
        for location in [
            "https://other.test/",
            "//shop.test.other.test/",
            "https://shop.test@other.test/",
            "https://shop.test:9000/",
            "https://id.shop.test/authors",
            "https://plain.test/",
            "app://shop.test/",
            "/a b",
        ] {
            assert_eq!(redirected_to(location), (None, "HTTP 302".to_owned()));
        }
    }

    #[test]
    fn a_loop_fails_unless_a_cookie_ends_it() {
        for location in ["/", "http://shop.test/"] {
            let (requests, result) = visit(|_| (301, format!("Location: {location}")));
            assert_eq!((requests.len(), &*result), (6, "too many redirects"));
        }
        for (location, attribute, expected) in [
            ("/", "Path=/", "HTTP 200"),
            ("//id.shop.test/auth", "Domain=shop.test", "HTTP 200"),
            (
                "http://plain.test",
                "Domain=shop.test",
                "too many redirects",
            ),
        ] {
            let (_, result) = visit(|request| {
                let has_cookie = request.contains("\r\nCookie: id=1\r\n");
                let headers = format!("Set-Cookie: id=1; {attribute}\r\nLocation: {location}");
                (if has_cookie { 200 } else { 302 }, headers)
            });
            assert_eq!(result, expected);
        }
    }

    #[test]
    fn relative_references_are_resolved() {
        let resolved = [
            "",
            "?y",
            "d",
            "d/",
            "./d?/",
            "../d",
            "../../../d",
            "..",
            ".",
        ];
        assert_eq!(
            resolved.map(|it| join("/a/b/c?x", it)).join(" "),
            "/a/b/c?x /a/b/c?y /a/b/d /a/b/d/ /a/b/d?/ /a/d /d /a/ /a/b/"
        );
    }
}
