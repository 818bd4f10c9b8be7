//! Builds Caddy's configuration. It is JSON, so that no value from a unit file goes through the
//! parser of Caddyfiles.
//!
//! Caddy reads the [routes](crate::routes) as DNS names. So updates and failures of units need no reload,
//! with which Caddy 2.6 closes all WebSockets.
//!
//! *Directives* are lines of a Caddyfile that an administrator has added to a host name. They
//! arrive here already converted to JSON.

mod proxies;
mod reporting;

use std::collections::BTreeMap;

use model::content::Digest;
use model::names;
use model::routing::Balance;
use serde_json::{Value, json};

use self::proxies::{Proxies, complete_proxies};
pub use self::reporting::access_log_mark;
use crate::routes::HEALTH_NAME;
use crate::{Site, Sites};

/// Where Caddy takes its configuration. At the default address, every user of the machine could change it.
pub const ADMIN: &str = "unix//run/fleet-front/admin.sock";

/// The path of the health check for load balancers, and the header with which the front passes that
/// request to itself.
const HEALTH_PATH: &str = "/healthz";
const OWN_REQUEST: &str = "Fleet-Front";

/// Which features the installed Caddy has. Caddy refuses a configuration with a field that it does
/// not know.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Edition {
    /// Caddy 2.6 and 2.7, and one whose version is unknown.
    Early,
    /// From 2.8 on, it keeps WebSockets through a reload, and finds the client behind a balancer.
    Recent,
    /// From 2.11.2 on, it also keeps the body of a request that an instance has refused.
    KeepingBodies,
}

/// What a site gives Caddy to parse, and Caddy may refuse.
#[derive(Debug, Clone, PartialEq)]
pub enum Part {
    /// The site's certificate.
    Certificate,
    /// The handler of its directives.
    Directives(Value),
}

impl Edition {
    /// Determines the edition from the output of `caddy version`.
    pub fn of(version: &str) -> Edition {
        let numbers = version
            .trim_start_matches('v')
            .split(|c: char| !c.is_ascii_digit());
        match Vec::from_iter(
            numbers
                .take(3)
                .map_while(|number| number.parse::<u32>().ok()),
        ) {
            numbers if numbers[..] >= [2, 11, 2][..] => Edition::KeepingBodies,
            numbers if numbers[..] >= [2, 8][..] => Edition::Recent,
            _ => Edition::Early,
        }
    }

    /// Lets the WebSockets of a proxy outlast a reload, if this Caddy can do that.
    pub(crate) fn keep_streams(self, proxy: &mut Value) {
        if self >= Edition::Recent && proxy["stream_close_delay"].is_null() {
            proxy["stream_close_delay"] = json!("168h");
        }
    }
}

/// Builds the whole configuration. `parts` lists the certificates and directives to include, each
/// with its host name. A site whose directives are left out answers with 503.
pub fn configuration(sites: &Sites, parts: &[(&str, Part)], edition: Edition) -> Value {
    let (mut certificates, mut policies, mut directives) =
        (Vec::new(), Vec::new(), BTreeMap::new());
    for (host, part) in parts {
        if let Part::Directives(handler) = part {
            let handler = directives.entry(*host).or_insert(handler.clone());
            complete_proxies(handler, &sites.settings, edition);
        } else if let Some(certificate) = &sites.hosts[*host].certificate {
            // select the certificate by a tag, because the certificate of another site may name
            // this host too
            let tags = [tag(&certificate.pem)];
            certificates.push(
                json!({"certificate": certificate.pem, "key": certificate.pem, "tags": tags}),
            );
            policies.push(
                json!({"match": {"sni": [host]}, "certificate_selection": {"any_tag": tags}}),
            );
        }
    }
    // the last policy has no condition, and takes the connections for all other names
    policies.push(json!({}));
    let server = |port, tls| {
        Server {
            sites,
            directives: &directives,
            edition,
            tls,
        }
        .listening_on(port)
    };
    let [http, https] = sites.settings.ports();
    json!({
        "admin": {"listen": ADMIN, "config": {"persist": false}},
        "logging": reporting::logging(sites),
        "apps": {
            "http": {
                "http_port": http,
                "https_port": https,
                "servers": {"http": server(http, None), "https": server(https, Some(&policies[..]))},
            },
            // turn off OCSP stapling, or each reload would wait for the responders
            "tls": {"certificates": {"load_pem": certificates}, "disable_ocsp_stapling": true},
        },
    })
}

/// Returns the tag of a chain: a digest of its first certificate. Equal chains must get equal tags,
/// because Caddy 2.6 keeps only one of their tags.
fn tag(pem: &str) -> String {
    let encoded = pem.split("CERTIFICATE-----").nth(1).unwrap_or_default();
    Digest::of(String::from_iter(encoded.split_whitespace()).as_bytes()).to_string()
}

/// Caddy's server for either the HTTP or the HTTPS port.
struct Server<'a> {
    sites: &'a Sites,
    directives: &'a BTreeMap<&'a str, Value>,
    edition: Edition,
    /// The TLS connection policies on the HTTPS port; `None` on the HTTP port.
    tls: Option<&'a [Value]>,
}

impl Server<'_> {
    fn listening_on(&self, port: u16) -> Value {
        let settings = &self.sites.settings;
        let routes = reporting::access_log_routes(self.sites)
            .into_iter()
            .chain([crate::request_log::mark_streams()])
            .chain(challenge(self.sites))
            .chain(self.hosts())
            .chain([health_check(settings.ports()[0])])
            .chain([json!({"handle": [status(404)]})]);
        let has_plain_grpc =
            self.tls.is_none() && self.sites.paths().any(|path| path.routing.is_grpc);
        let mut server = json!({
            "listen": [format!(":{port}")],
            "routes": Vec::from_iter(routes),
            "automatic_https": {"disable": true},
            "protocols": Vec::from_iter(["h1", "h2"].into_iter().chain(has_plain_grpc.then_some("h2c"))),
            "read_header_timeout": "1m",
            "logs": reporting::access_logs(self.sites),
            "errors": reporting::error_pages(self.sites),
            "tls_connection_policies": self.tls,
        });
        if self.edition >= Edition::Recent && !settings.trusted_proxies.is_empty() {
            server["trusted_proxies"] =
                json!({"source": "static", "ranges": settings.trusted_proxies});
            // read X-Forwarded-For from its end, because a client can forge the beginning
            server["trusted_proxies_strict"] = json!(1);
        }
        server
    }

    /// Returns the routes of all host names.
    ///
    /// Each reload sets up every proxy again, so ordinary sites share their proxies. The route of
    /// `shop.example.com` then only sets two variables: `fleet_domain` to the DNS name of its
    /// instances, and `fleet_kind` to whether it needs HTTPS and gRPC. A later route for each kind
    /// proxies to `fleet_domain`.
    ///
    /// Only sites with `Balance::Local` can share. Caddy keeps the instances and connections of
    /// each DNS name apart, but a proxy has only one position in the round robin.
    fn hosts(&self) -> Vec<Value> {
        let (mut routes, mut shared) = (Vec::new(), BTreeMap::new());
        for (host, site) in &self.sites.hosts {
            let handler = match &site.paths[..] {
                [path]
                    if site.directives.is_empty()
                        && path.prefix.is_empty()
                        && path.routing.balance == Balance::Local =>
                {
                    let kind = format!("{}-{}", path.is_secure, path.routing.is_grpc);
                    shared.entry(kind.clone()).or_insert_with(|| {
                        let mut generic_site = site.clone();
                        generic_site.paths[0].dns_name = "{http.vars.fleet_domain}".to_owned();
                        self.site(host, &generic_site)
                    });
                    json!({"handler": "vars", "fleet_domain": path.dns_name, "fleet_kind": kind})
                }
                _ => self.site(host, site),
            };
            routes.push(json!({"match": [{"host": [host]}], "handle": [handler]}));
        }
        for (kind, handler) in shared {
            routes.push(json!({"match": [{"vars": {"fleet_kind": [kind]}}], "handle": [handler]}));
        }
        routes
    }

    /// The handler that answers all requests for a host name.
    fn site(&self, host: &str, site: &Site) -> Value {
        // answer 503 if Caddy has refused the directives, because they may be the site's access
        // control
        let directives = (!site.directives.is_empty())
            .then(|| self.directives.get(host).cloned().unwrap_or(status(503)));
        // runs the directives and then `last`; on the HTTP port, a secure path requires HTTPS first
        let handlers = |is_secure: bool, last: Value| {
            let handlers = Vec::from_iter(directives.clone().into_iter().chain([last]));
            if is_secure && self.tls.is_none() {
                vec![self.require_https(&handlers)]
            } else {
                handlers
            }
        };
        // reverse the sorted paths, so that a path is matched before its prefixes
        let paths = site.paths.iter().rev().map(|path| {
            let prefix = &path.prefix;
            let proxies = Proxies {
                path,
                settings: &self.sites.settings,
                edition: self.edition,
            };
            json!({
                "match": (!prefix.is_empty()).then(|| json!([{"path": [prefix, format!("{prefix}/*")]}])),
                "handle": handlers(path.is_secure, proxies.handler()),
            })
        });
        let routes = paths.chain([json!({"handle": handlers(site.is_secure, status(404))})]);
        json!({"handler": "subroute", "routes": Vec::from_iter(routes)})
    }

    /// Redirects a plain request, unless a trusted balancer has received it with HTTPS.
    fn require_https(&self, handlers: &[Value]) -> Value {
        let location = "https://{http.request.host}{http.request.uri}";
        let redirect = json!({"handler": "static_response", "status_code": 308, "headers": {"Location": [location]}});
        let balancers = &self.sites.settings.trusted_proxies;
        if balancers.is_empty() {
            return redirect;
        }
        // also accept "wss", which Traefik sends for WebSockets, and a list to which a second
        // balancer has added
        let scheme = json!({"pattern": r"(?i)^(https|wss)\s*(,|$)"});
        let was_secure = json!({"remote_ip": {"ranges": balancers}, "header_regexp": {"X-Forwarded-Proto": scheme}});
        either(&was_secure, handlers, &redirect)
    }
}

/// Returns the route for the health checks of load balancers, which send no domain. The front passes
/// the request to itself, under a name that resolves only while it reaches an instance. So the answer
/// depends on the name server and the routes, as that of a site does.
fn health_check(http_port: u16) -> Value {
    let to_itself = json!({
        "handler": "reverse_proxy",
        "headers": {"request": {"set": {OWN_REQUEST: ["1"]}}},
        "dynamic_upstreams": {
            "source": "a",
            "name": format!("{HEALTH_NAME}.{}.", names::DOMAIN),
            "port": http_port.to_string(),
            "refresh": "500ms",
            "resolver": resolver(),
        },
    });
    let is_own = json!({"header": {OWN_REQUEST: ["1"]}});
    json!({"match": [{"path": [HEALTH_PATH]}], "handle": [either(&is_own, &[status(200)], &to_itself)]})
}

/// Returns the route that answers ACME challenges. The answer is the token and the account's
/// thumbprint, so every machine can give it.
fn challenge(sites: &Sites) -> Option<Value> {
    let thumbprint = sites.thumbprint.as_ref()?;
    Some(json!({
        "match": [{"path_regexp": {"name": "acme", "pattern": r"^/\.well-known/acme-challenge/([\w-]+)$"}}],
        "handle": [{
            "handler": "static_response",
            "headers": {"Content-Type": ["text/plain"]},
            "body": format!("{{http.regexp.acme.1}}.{thumbprint}"),
        }],
    }))
}

fn either(condition: &Value, matching: &[Value], otherwise: &Value) -> Value {
    json!({"handler": "subroute", "routes": [{"match": [condition], "handle": matching}, {"handle": [otherwise]}]})
}

fn resolver() -> Value {
    json!({"addresses": [format!("{}:{}", names::ADDRESS, names::PORT)]})
}

pub(crate) fn status(code: impl serde::Serialize) -> Value {
    json!({"handler": "static_response", "status_code": code})
}
