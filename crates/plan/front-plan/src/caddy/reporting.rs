//! What Caddy tells visitors and operators about requests: error pages and logs.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::{Sites, request_log};

const DEFAULT_PAGE: &str = include_str!("unavailable.html");

/// The logger of the requests that are counted, and stay out of the journal. No host has this name.
const ONLY_COUNTED: &str = "_counted";

/// The text by which the lines of a host name's access log differ from all other lines of Caddy. A
/// visitor cannot forge it, because Caddy escapes the quotes in a request.
pub fn access_log_mark(host: &str) -> String {
    format!(r#""logger":"http.log.access.{host}""#)
}

/// The host names with an access log of their own.
fn logged_hosts(sites: &Sites) -> impl Iterator<Item = &String> {
    let logged = sites
        .hosts
        .iter()
        .filter(|(_, site)| site.options.access_log);
    logged.map(|(host, _)| host)
}

/// A server's `logs`. Each site with a log of its own gets a logger with its name.
pub(super) fn access_logs(sites: &Sites) -> Value {
    let names = BTreeMap::from_iter(logged_hosts(sites).map(|host| (host, host)));
    let others = (!sites.settings.access_log).then_some(ONLY_COUNTED);
    json!({"logger_names": names, "default_logger_name": others})
}

/// A server's first routes, which write the host names with a log in lower case. Caddy chooses the
/// logger by the literal header `Host`, so a visitor could avoid the log with a capital letter.
pub(super) fn access_log_routes(sites: &Sites) -> Vec<Value> {
    let has_capital = json!({"Host": {"name": "host", "pattern": r"[A-Z][^:]*(:\d*)?$"}});
    Vec::from_iter(logged_hosts(sites).map(|host| {
        let with_port = format!("{host}{{http.regexp.host.1}}");
        json!({
            "match": [{"host": [host], "header_regexp": has_capital}],
            "handle": [{"handler": "headers", "request": {"set": {"Host": [with_port]}}}],
        })
    }))
}

/// Caddy's `logging`.
pub(super) fn logging(sites: &Sites) -> Value {
    let (errors, proxies) = ("http.log.error", "http.handlers.reverse_proxy");
    // viewers read these logs, and a link to the web UI may be unused after a preview has fetched it
    let encoder = json!({"format": "filter", "wrap": {"format": "json"}, "fields": {
        "request>uri": {"filter": "regexp", "regexp": "^/sign-in/[0-9a-f]{32}", "value": "/sign-in/REDACTED"},
    }});
    json!({"logs": {
        "default": {"exclude": [errors, proxies, format!("http.log.access.{ONLY_COUNTED}")], "encoder": encoder},
        "requests": request_log::configuration(sites),
        // Caddy logs an error that has got a page only at this level
        "errors": {"include": [errors], "level": "DEBUG", "encoder": encoder},
        // A request that waits for an instance logs four failed lookups a second. The visitors of
        // one stopped site would exceed journald's rate limit, which drops the logs of all sites.
        // Each second, Caddy keeps the first line of a kind and every thousandth after it.
        "proxies": {"include": [proxies], "sampling": {"first": 1, "thereafter": 1000}, "encoder": encoder},
    }})
}

/// A server's `errors`: the pages for requests that no instance has answered. The responses of
/// programs are no errors of Caddy, and stay as they are.
pub(super) fn error_pages(sites: &Sites) -> Value {
    let route = |host: Option<&String>, page: &str| {
        let mut condition =
            json!({"vars_regexp": {"{http.error.status_code}": {"pattern": "^50[234]$"}}});
        if let Some(host) = host {
            condition["host"] = json!([host]);
        }
        json!({"match": [condition], "handle": [{
            "handler": "static_response",
            "status_code": "{http.error.status_code}",
            "headers": {"Content-Type": ["text/html; charset=utf-8"], "Cache-Control": ["no-store"]},
            // braces would be placeholders
            "body": page.replace('{', r"\{").replace('}', r"\}"),
        }]})
    };
    let own = sites
        .hosts
        .iter()
        .filter(|(_, site)| !site.options.error_page.is_empty());
    let own = own.map(|(host, site)| route(Some(host), &site.options.error_page));
    json!({"routes": Vec::from_iter(own.chain([route(None, DEFAULT_PAGE)]))})
}
