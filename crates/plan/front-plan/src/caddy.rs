//! Caddy's configuration, in JSON: no value of a unit passes the parser of Caddyfiles.
//!
//! Caddy finds the instances by the cluster's names. So updates and failures of units need no reload,
//! which would close all WebSockets.

use std::collections::BTreeMap;

use model::domain::Domain;
use model::names;
use serde_json::{Value, json};

use crate::Front;

/// Where Caddy takes its configuration. At the default address, every user of the machine could change it.
pub const ADMIN: &str = "unix//run/fleet-front/admin.sock";

/// The handlers for the own directives of host names, or why Caddy refuses those.
pub type OwnHandlers = BTreeMap<String, Result<Value, String>>;

/// Takes the handler out of an adapted Caddyfile with the one site `:80`. Nothing else of it is used, so
/// the directives affect no other site.
///
/// # Errors
/// The directives configure more than the handling of requests.
pub fn own_handler(adapted: &Value) -> Result<Value, String> {
    let server = &adapted["apps"]["http"]["servers"]["srv0"];
    let mut keys = server.as_object().into_iter().flat_map(|it| it.keys());
    if *adapted != json!({"apps": {"http": {"servers": {"srv0": server}}}})
        || server["listen"] != json!([":80"])
        || keys.any(|it| !["listen", "routes", "errors"].contains(&it.as_str()))
    {
        return Err(
            "only directives that handle requests can be used: no bind, log, tls or further site"
                .to_owned(),
        );
    }
    let mut errors = server["errors"].clone();
    if let Some(Value::Array(routes)) = errors.get_mut("routes") {
        // a request whose error has no answer, such as a wrong password, would go on to the unit
        routes.push(json!({"handle": [status("{http.error.status_code}")]}));
    }
    Ok(json!({"handler": "subroute", "routes": server["routes"], "errors": errors}))
}

/// The whole configuration.
pub fn configuration(front: &Front, own: &OwnHandlers) -> Value {
    let (mut certificates, mut policies) = (Vec::new(), Vec::new());
    for host in front.hosts.keys() {
        if let Some(it) = front.certificate(host) {
            // A certificate may also name other hosts. Caddy 2.6 keeps one tag of those that are equal.
            let tags = [format!("{}-{}", it.begins, it.expires)];
            certificates.push(json!({"certificate": it.pem, "key": it.pem, "tags": tags}));
            policies.push(
                json!({"match": {"sni": [host]}, "certificate_selection": {"any_tag": tags}}),
            );
        }
    }
    policies.push(json!({}));
    let server = |port: &str, is_plain| {
        let sites = front
            .hosts
            .keys()
            .map(|host| site(front, host, own, is_plain));
        let routes = challenge(front)
            .into_iter()
            .chain(sites)
            .chain([json!({"handle": [status(404)]})]);
        json!({
            "listen": [port],
            "routes": Vec::from_iter(routes),
            "automatic_https": {"disable": true},
            "protocols": ["h1", "h2"],
            "read_header_timeout": "1m",
            "logs": front.settings.access_log.then(|| json!({})),
            "tls_connection_policies": (!is_plain).then_some(&policies),
        })
    };
    json!({
        "admin": {"listen": ADMIN, "config": {"persist": false}},
        "apps": {
            "http": {"servers": {"http": server(":80", true), "https": server(":443", false)}},
            // each reload would wait for the responders
            "tls": {"certificates": {"load_pem": certificates}, "disable_ocsp_stapling": true},
        },
    })
}

/// The answer to a challenge is its token and the account's thumbprint, so every machine knows it.
fn challenge(front: &Front) -> Option<Value> {
    let thumbprint = &front.records.account.as_ref()?.thumbprint;
    Some(json!({
        "match": [{"path_regexp": {"name": "acme", "pattern": r"^/\.well-known/acme-challenge/([\w-]+)$"}}],
        "handle": [{
            "handler": "static_response",
            "headers": {"Content-Type": ["text/plain"]},
            "body": format!("{{http.regexp.acme.1}}.{thumbprint}"),
        }],
    }))
}

fn site(front: &Front, host: &str, own: &OwnHandlers, is_plain: bool) -> Value {
    let directives = match own.get(host) {
        Some(Ok(handler)) => Some(handler.clone()),
        // they may be what keeps strangers out
        Some(Err(_)) => Some(status(503)),
        None => None,
    };
    let handlers = |is_secure: bool, last: Value| {
        if is_plain && is_secure {
            let location = "https://{http.request.host}{http.request.uri}";
            return vec![
                json!({"handler": "static_response", "status_code": 308, "headers": {"Location": [location]}}),
            ];
        }
        Vec::from_iter(directives.clone().into_iter().chain([last]))
    };
    // a path sorts after its prefixes
    let domains = front.hosts[host].iter().rev().map(|domain| {
        let path = domain.path();
        json!({
            "match": (!path.is_empty()).then(|| json!([{"path": [path, format!("{path}/*")]}])),
            "handle": handlers(!domain.is_plain(), proxy(front, domain)),
        })
    });
    let routes = domains.chain([json!({"handle": handlers(front.is_secure(host), status(404))})]);
    json!({"match": [{"host": [host]}], "handle": [{"handler": "subroute", "routes": Vec::from_iter(routes)}]})
}

fn proxy(front: &Front, domain: &Domain) -> Value {
    let resolver = json!({"addresses": [format!("{}:{}", names::ADDRESS, names::PORT)]});
    json!({
        "handler": "reverse_proxy",
        "dynamic_upstreams": {
            "source": "srv",
            "name": format!("{}.{}.", domain.dns_name(), names::DOMAIN),
            "refresh": "1s",
            "resolver": resolver,
        },
        // until the cluster has noticed a failure, another instance gets a request without a body
        "load_balancing": {"selection_policy": {"policy": "round_robin"}, "try_duration": "5s"},
        "trusted_proxies": front.settings.trusted_proxies,
        "transport": {
            "protocol": "http",
            "resolver": resolver,
            // long enough for one lost packet
            "dial_timeout": "1500ms",
            // on a kept connection to a machine without power, a request would wait for minutes
            "keep_alive": {"enabled": false, "probe_interval": "1s"},
        },
    })
}

fn status(code: impl serde::Serialize) -> Value {
    json!({"handler": "static_response", "status_code": code})
}
