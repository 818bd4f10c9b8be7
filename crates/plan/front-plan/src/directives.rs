//! Turns an administrator's directives, as Caddy has adapted them, into a handler of one site.

use api_types::v2::FrontSettings;
use model::names::are_mentioned_in;
use serde_json::{Value, json};

use crate::caddy::{Edition, resolver, status};

/// Takes the handler out of an adapted Caddyfile with the one site `:80`. Nothing else of it is used, so
/// the directives affect no other site.
///
/// # Errors
/// The directives configure more than the handling of requests.
pub fn own_handler(adapted: &Value) -> Result<Value, String> {
    let server = &adapted["apps"]["http"]["servers"]["srv0"];
    let mut keys = server
        .as_object()
        .into_iter()
        .flat_map(|fields| fields.keys());
    if *adapted != json!({"apps": {"http": {"servers": {"srv0": server}}}})
        || server["listen"] != json!([":80"])
        || keys.any(|key| !["listen", "routes", "errors"].contains(&key.as_str()))
    {
        return Err(
            "only directives that handle requests can be used: no bind, log, tls or further site"
                .to_owned(),
        );
    }
    let mut errors = server["errors"].clone();
    if let Some(Value::Array(routes)) = errors.get_mut("routes") {
        // answer every unhandled error, or a request with a wrong password would go on to the unit
        routes.push(json!({"handle": [status("{http.error.status_code}")]}));
    }
    // without a list of routes, Caddy does not set up those for errors
    let routes = server["routes"].as_array().cloned().unwrap_or_default();
    Ok(json!({"handler": "subroute", "routes": routes, "errors": errors}))
}

/// Gives the proxies in a handler, including those of `forward_auth`, the cluster's names, its balancers
/// and lasting WebSockets.
pub(crate) fn complete_proxies(handler: &mut Value, settings: &FrontSettings, edition: Edition) {
    let is_in_cluster = |name: &Value| {
        name.as_str()
            .is_some_and(|name| are_mentioned_in(name.as_bytes()))
    };
    if handler
        .get("handler")
        .is_some_and(|name| name == "reverse_proxy")
    {
        edition.keep_streams(handler);
        if handler["trusted_proxies"].is_null() {
            handler["trusted_proxies"] = json!(settings.trusted_proxies);
        }
        let is_dynamic = handler
            .pointer("/dynamic_upstreams/name")
            .is_some_and(is_in_cluster);
        if is_dynamic {
            handler["dynamic_upstreams"]["resolver"] = resolver();
        }
        // use the cluster's name server only if all upstreams are in the cluster, because it
        // refuses other names
        let upstreams = handler.get("upstreams").and_then(Value::as_array);
        if upstreams.map_or(is_dynamic, |all| {
            all.iter().all(|upstream| is_in_cluster(&upstream["dial"]))
        }) && handler
            .pointer("/transport/protocol")
            .is_none_or(|protocol| protocol == "http")
        {
            handler["transport"]["protocol"] = json!("http");
            handler["transport"]["resolver"] = resolver();
        }
    }
    let complete = |part| complete_proxies(part, settings, edition);
    match handler {
        Value::Array(parts) => parts.iter_mut().for_each(complete),
        Value::Object(parts) => parts.values_mut().for_each(complete),
        _ => {}
    }
}
