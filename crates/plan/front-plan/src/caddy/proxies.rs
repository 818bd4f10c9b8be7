//! The proxies that pass the requests of one domain to its instances.
//!
//! A request goes through up to three stages:
//!
//! | stage | instances | connections | gets a request |
//! |---|---|---|---|
//! | `local` | those of this machine | kept | first, with `DomainBalance=local` |
//! | `all` | all | kept | if the local instances are busy; first with other values |
//! | `last` | all | new | if no instance was reached, or the connection of a safe request broke |
//!
//! A *safe* request is a GET, HEAD or OPTIONS. Each stage finds its instances in the SRV records of
//! a DNS name for the domain. The stages `local` and `last` add labels to that name. With
//! `DomainBalance=strict-local`, a further label keeps all stages on this machine.
//!
//! Only the last stage tries again, and only until it has a connection. It must not keep connections:
//! if a kept connection ends, Go's HTTP client connects again and reports only the refusal. A request
//! that crashes its server would then go on to each instance.

use api_types::v2::FrontSettings;
use model::names;
use model::routing::Balance;
use serde_json::{Value, json};

use super::{Edition, either, resolver};
use crate::routes::{LOCAL, STRICT};
use crate::sites::SitePath;

/// A local instance is busy while it has this many requests, and for a while after a slow response.
/// The number is high because Caddy needs a quarter more time for a request that passes two stages.
const MAX_LOCAL_REQUESTS: u32 = 32;
const SLOW_RESPONSE: &str = "100ms";
const BUSY_TIME: &str = "2s";

/// A limit of requests that is never reached, and serves as a marker. When Caddy selects an
/// instance, it copies the limit into a placeholder. `retry_match` reads that to tell "no instance
/// yet", which is retried, from a request that the last stage has already sent.
const LAST_STAGE_MARK: u32 = 1_000_000;

/// A `try_duration` that is too short for a retry. It is set at all because Caddy 2.11.2 and
/// later then keep the body of a request, which the next stage needs.
const ONE_ATTEMPT: &str = "1ns";

const SAFE_METHODS: [&str; 3] = ["GET", "HEAD", "OPTIONS"];

const ERROR: &str = "{http.error.message}";

pub(super) struct Proxies<'a> {
    pub(super) path: &'a SitePath,
    pub(super) settings: &'a FrontSettings,
    pub(super) edition: Edition,
}

impl Proxies<'_> {
    /// Returns Caddy's handler for the domain. Streams of events and requests with an idempotency
    /// key go straight to the last stage.
    pub(super) fn handler(&self) -> Value {
        let probed = json!({"enabled": false, "probe_interval": "1s"});
        // Streams of events get no keep-alive probes. That is how the module `connections`
        // recognizes these endless requests, to close them when their instance is to stop.
        let unprobed = json!({"enabled": false, "probe_interval": -1});
        let wants_events = json!({"header": {"Accept": ["text/event-stream"]}, "method": ["GET"]});
        // on a kept connection, Go's client repeats requests with these headers whatever their method
        let has_idempotency_key = ["Idempotency-Key", "X-Idempotency-Key"].map(has_header);
        let last = self.last_stage(&probed);
        // Read a small body into a placeholder, so that it is still there for a retry. Before
        // 2.11.2, Caddy closes the body when an instance refuses the connection.
        let is_small = json!({"header_regexp": {"Content-Length": {"pattern": r"^[1-9]\d{0,4}$"}}});
        let read_body = json!({"handler": "vars", "body": "{http.request.body}"});
        // the placeholder hides errors, so that a body beyond a site's limit gets 502 instead of 413
        let keep_body = (self.edition < Edition::KeepingBodies)
            .then(|| json!({"match": [is_small], "handle": [read_body]}));
        let routes = [
            json!({"match": [wants_events], "handle": [self.last_stage(&unprobed)]}),
            json!({"match": has_idempotency_key, "handle": [last]}),
            json!({"handle": [self.first_stages(&last)]}),
        ];
        let routes = Vec::from_iter(keep_body.into_iter().chain(routes));
        json!({"handler": "subroute", "routes": routes})
    }

    /// Returns the stages `local` and `all`, which fall back to the handler `last`.
    fn first_stages(&self, last: &Value) -> Value {
        // Repeat a safe request whose connection was reset, or closed without a response, as by a
        // process that ends. Do not repeat it if it has a body, which has been used up.
        let mut has_broken = matches(ERROR, "(read|write) tcp|EOF$|closed idle connection$");
        has_broken["method"] = json!(SAFE_METHODS);
        has_broken["not"] = json!([
            has_header("Content-Length"),
            has_header("Transfer-Encoding")
        ]);
        let is_unsent = matches(ERROR, "^(dial |no upstreams)");
        // A program that ends may close its port a moment after its connections, so the last stage
        // avoids this instance. A sticky visitor would lose the instance for good.
        let avoid =
            json!({"handler": "vars", "fleet_failed": "{http.reverse_proxy.upstream.host}"});
        let to_last = Vec::from_iter(
            (self.path.routing.balance != Balance::Sticky)
                .then(|| json!({"match": [has_broken], "handle": [avoid]}))
                .into_iter()
                .chain([json!({"match": [is_unsent, has_broken], "handle": [last]})]),
        );
        let (no_prefix, no_health_checks) = ("", Value::Null);
        let all = self.with_kept_connections(no_prefix, &no_health_checks, to_last.clone());
        if self.path.routing.balance != Balance::Local {
            return all;
        }
        let busy_limits = json!({"passive": {
            "unhealthy_request_count": MAX_LOCAL_REQUESTS,
            "unhealthy_latency": SLOW_RESPONSE,
            "fail_duration": BUSY_TIME,
            "max_fails": 1,
        }});
        let to_all = json!({"match": [matches(ERROR, "^no upstreams")], "handle": [all]});
        self.with_kept_connections(
            &format!("{LOCAL}."),
            &busy_limits,
            [vec![to_all], to_last].concat(),
        )
    }

    /// Returns a stage that makes one attempt. After an error, the first matching route of
    /// `next_stages` continues.
    fn with_kept_connections(
        &self,
        dns_prefix: &str,
        health_checks: &Value,
        mut next_stages: Vec<Value>,
    ) -> Value {
        // A server with one thread serves no other front while a connection is open. So an idle
        // connection is closed soon. To make connections idle even under steady load, two equal
        // proxies take turns of two or three seconds.
        let idle_timeout = if self.path.routing.is_grpc {
            "1s"
        } else {
            "100ms"
        };
        // by the last digit of the Unix time: 0-1 and 4-6 for the first proxy, 2-3 and 7-9 for the
        // second
        let is_first_turn = matches("{time.now.unix}", "[01456]$");
        let kept = json!({"probe_interval": "1s", "idle_timeout": idle_timeout, "max_idle_conns_per_host": 256});
        let mut proxy = self.proxy(dns_prefix, &kept);
        proxy["load_balancing"]["try_duration"] = json!(ONE_ATTEMPT);
        proxy["health_checks"] = health_checks.clone();
        let mut stage = either(&is_first_turn, std::slice::from_ref(&proxy), &proxy);
        let cause = match self.edition {
            Edition::Early => "an instance has got the request, and has sent no valid response",
            Edition::Recent | Edition::KeepingBodies => ERROR,
        };
        let failure =
            json!({"handler": "error", "status_code": "{http.error.status_code}", "error": cause});
        next_stages.push(json!({"handle": [failure]}));
        stage["errors"] = json!({"routes": next_stages});
        stage
    }

    fn last_stage(&self, keep_alive: &Value) -> Value {
        // Caddy stores the limit with the cached answer for a name, so this stage has its own name.
        // It counts failures by address, and those of the local stage must not count here.
        let mut proxy = self.proxy("last.{http.vars.fleet_failed}", keep_alive);
        proxy["health_checks"] = json!({"passive": {"unhealthy_request_count": LAST_STAGE_MARK, "max_fails": LAST_STAGE_MARK}});
        let has_tried = matches(
            "{http.reverse_proxy.upstream.max_requests}",
            &format!("^{LAST_STAGE_MARK}$"),
        );
        // Retry for long enough that the cluster can notice a failure. Caddy always repeats a failed
        // connection attempt; the condition lets a request also wait for a first instance.
        proxy["load_balancing"]["try_duration"] = json!("7s");
        proxy["load_balancing"]["retry_match"] = json!([{"not": [has_tried]}]);
        proxy
    }

    fn proxy(&self, dns_prefix: &str, keep_alive: &Value) -> Value {
        let SitePath {
            dns_name, routing, ..
        } = self.path;
        let in_turn = json!({"policy": "round_robin"});
        let (label, policy) = match routing.balance {
            Balance::Local | Balance::Spread => (String::new(), in_turn),
            Balance::StrictLocal => (format!("{STRICT}."), in_turn),
            // give each domain its own cookie, because the paths of a host name share its cookies
            Balance::Sticky => (
                String::new(),
                json!({"policy": "cookie", "name": format!("fleet-{dns_name:.8}")}),
            ),
        };
        let mut proxy = json!({
            "handler": "reverse_proxy",
            "dynamic_upstreams": {
                "source": "srv",
                "name": format!("{label}{dns_prefix}{dns_name}.{}.", names::DOMAIN),
                "refresh": "500ms",
                "resolver": resolver(),
            },
            "load_balancing": {"selection_policy": policy},
            "trusted_proxies": self.settings.trusted_proxies,
            "transport": {
                "protocol": "http",
                "versions": routing.is_grpc.then_some(["h2c", "2"]),
                "resolver": resolver(),
                // long enough for one lost packet
                "dial_timeout": "1500ms",
                "keep_alive": keep_alive,
            },
        });
        self.edition.keep_streams(&mut proxy);
        proxy
    }
}

fn matches(placeholder: &str, pattern: &str) -> Value {
    json!({"vars_regexp": {placeholder: {"pattern": pattern}}})
}

fn has_header(name: &str) -> Value {
    json!({"header": {name: ["*"]}})
}

/// Completes the proxies in an administrator's directives, including those of `forward_auth`. They
/// resolve the cluster's DNS names, trust its load balancers, and keep WebSockets through a reload.
pub(super) fn complete_proxies(handler: &mut Value, settings: &FrontSettings, edition: Edition) {
    if handler
        .get("handler")
        .is_some_and(|name| name == "reverse_proxy")
    {
        complete_proxy(handler, settings, edition);
    }
    let complete = |part| complete_proxies(part, settings, edition);
    match handler {
        Value::Array(parts) => parts.iter_mut().for_each(complete),
        Value::Object(parts) => parts.values_mut().for_each(complete),
        _ => {}
    }
}

fn complete_proxy(handler: &mut Value, settings: &FrontSettings, edition: Edition) {
    let is_in_cluster = |name: &Value| {
        name.as_str()
            .is_some_and(|name| names::are_mentioned_in(name.as_bytes()))
    };
    edition.keep_streams(handler);
    if handler["trusted_proxies"].is_null() {
        handler["trusted_proxies"] = json!(settings.trusted_proxies);
    }
    let has_dynamic_name_in_cluster = handler
        .pointer("/dynamic_upstreams/name")
        .is_some_and(is_in_cluster);
    if has_dynamic_name_in_cluster {
        handler["dynamic_upstreams"]["resolver"] = resolver();
    }
    // use the cluster's name server only if all upstreams are in the cluster, because it
    // refuses other names
    let upstreams = handler.get("upstreams").and_then(Value::as_array);
    let are_all_in_cluster = upstreams.map_or(has_dynamic_name_in_cluster, |all| {
        all.iter().all(|upstream| is_in_cluster(&upstream["dial"]))
    });
    let uses_http = handler
        .pointer("/transport/protocol")
        .is_none_or(|protocol| protocol == "http");
    if are_all_in_cluster && uses_http {
        handler["transport"]["protocol"] = json!("http");
        handler["transport"]["resolver"] = resolver();
    }
}
