//! Turns an administrator's directives, as Caddy has adapted them, into a handler of one site.

use serde_json::{Value, json};

use crate::caddy::status;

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
