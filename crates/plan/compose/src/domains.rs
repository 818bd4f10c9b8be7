//! Turns the labels of Traefik and caddy-docker-proxy into `Domain=`.
//!
//! A service with an unknown label of these proxies gets no domain. The label might restrict
//! access, and the service must not become public without it.

use std::collections::BTreeSet;

use model::domain::Domain;

use crate::Converter;
use crate::unit::Unit;
use crate::variables::{CLOSE, OPEN};
use crate::yaml::{Node, Value};

/// The usual names of ports 80 and 443 in Traefik. Another one may be private.
const PUBLIC_ENTRIES: [&str; 5] = ["web", "websecure", "web-secure", "http", "https"];

/// What a label asks of its proxy.
enum Label<'a> {
    Domains(Vec<String>),
    Port(&'a str),
    /// The front does it anyway, or the label is for another program.
    Nothing,
}

impl Converter<'_> {
    pub(crate) fn convert_domains(&mut self, name: &str, service: &mut Node, unit: &mut Unit) {
        let places = [Some(&*service), service.get("deploy")]
            .into_iter()
            .flatten();
        let labels = Vec::from_iter(
            places
                .filter_map(|place| place.get("labels").cloned())
                .flat_map(Node::into_entries),
        );
        let is_off = labels
            .iter()
            .any(|(key, value)| key == "traefik.enable" && !value.is_true());
        if is_off {
            return;
        }
        // messages about the whole service point to the first label that names a domain
        let Some((_, first)) = labels.iter().find(|(key, _)| names_domains(key)) else {
            return;
        };
        if !self.project.uses_front() {
            return self.note(first, "with --front, this label becomes Domain=, and the service needs no proxy of its own");
        }
        let (mut domains, mut ports) = (BTreeSet::new(), BTreeSet::new());
        let is_domain = |text: &String| Domain::parse(text).is_some();
        for (key, value) in &labels {
            match read(&key.to_lowercase(), value.text()) {
                Some(Label::Domains(named)) if named.iter().all(is_domain) => domains.extend(named),
                Some(Label::Port(port)) if port.parse::<u16>().is_ok() => {
                    ports.insert(port);
                }
                Some(Label::Nothing) => {}
                _ => {
                    let message = format!(
                        "the label {key} is not converted, so {name} has no Domain=; remove it, \
                         and give the host name directives with \"fleetctl cluster front set\""
                    );
                    return self.report(value, message);
                }
            }
        }
        if ports.is_empty() {
            ports.extend(
                service
                    .get("expose")
                    .into_iter()
                    .flat_map(Node::children)
                    .map(Node::text),
            );
        }
        let [port] = Vec::from_iter(ports)[..] else {
            return self.report(first, format!("{name} has no Domain=, which needs exactly one port; name it in a label or in \"expose\""));
        };
        match service.get("network_mode").map_or("", Node::text) {
            "host" => unit.add_to("X-Fleet", "Port", &format!("http:{port}")),
            "" | "bridge" | "default" => {
                unit.add("PublishPort", &format!("{OPEN}PORT_HTTP{CLOSE}:{port}"));
                unit.add_to("X-Fleet", "Port", "http:auto");
            }
            _ => {
                let message = format!(
                    "{name} has no Domain=, as its network_mode publishes no port; move the \
                     labels to the service that has the network"
                );
                return self.report(first, message);
            }
        }
        unit.add_to("X-Fleet", "Domain", &Vec::from_iter(domains).join(" "));
        remove_labels(service);
        service
            .get_mut("deploy")
            .into_iter()
            .for_each(remove_labels);
    }
}

/// Removes the labels of both proxies. `apply` would take Caddy's `{{upstreams}}` for a variable.
fn remove_labels(place: &mut Node) {
    let stays =
        |key: &str| !["caddy", "traefik"].contains(&words(key.split('=').next().unwrap_or(key))[0]);
    match place.get_mut("labels").map(|labels| &mut labels.value) {
        Some(Value::Map(entries)) => entries.retain(|(key, _)| stays(key)),
        Some(Value::List(items)) => items.retain(|label| stays(label.text())),
        _ => {}
    }
}

fn names_domains(key: &str) -> bool {
    matches!(
        words(key)[..],
        ["caddy"] | ["traefik", _, "routers", _, "rule"]
    )
}

/// The parts of a key, without the number in `caddy_1`.
fn words(key: &str) -> Vec<&str> {
    key.split('.')
        .map(|word| {
            if word.starts_with("caddy_") {
                "caddy"
            } else {
                word
            }
        })
        .collect()
}

/// Interprets one label. `None` if it is meant for one of the proxies and cannot be converted.
fn read<'a>(key: &str, value: &'a str) -> Option<Label<'a>> {
    Some(match words(key)[..] {
        ["traefik", "http", "routers", _, "rule"] => Label::Domains(rule(value)?),
        [
            "traefik",
            "http",
            "services",
            _,
            "loadbalancer",
            "server",
            "port",
        ] => Label::Port(value),
        ["traefik", "http", "routers", _, "service"] if !value.contains('@') => Label::Nothing,
        ["traefik", "http", "routers", _, "entrypoints"]
            if value
                .split(',')
                .all(|entry| PUBLIC_ENTRIES.contains(&entry.trim())) =>
        {
            Label::Nothing
        }
        ["traefik", "enable" | "docker" | "swarm", ..]
        | ["traefik", "http", "routers", _, "priority" | "tls"]
        | ["traefik", "http", "routers", _, "tls", "certresolver"] => Label::Nothing,
        ["caddy"] => Label::Domains(
            value
                .replace(',', " ")
                .split_whitespace()
                .map(str::to_owned)
                .collect(),
        ),
        ["caddy", "reverse_proxy"] => Label::Port(upstream_port(value)?),
        ["traefik" | "caddy", ..] => return None,
        _ => Label::Nothing,
    })
}

/// Returns `8080` for `{{upstreams 8080}}`.
fn upstream_port(value: &str) -> Option<&str> {
    let call = value.strip_prefix("{{")?.strip_suffix("}}")?;
    match Vec::from_iter(call.split_whitespace())[..] {
        ["upstreams"] | ["upstreams", "http"] => Some("80"),
        ["upstreams", port] | ["upstreams", "http", port] => Some(port),
        _ => None,
    }
}

/// Reads alternatives of `Host(...)`, each with an optional `PathPrefix(...)`.
fn rule(text: &str) -> Option<Vec<String>> {
    let mut domains = Vec::new();
    for alternative in text.replace([' ', '\n', '`', '"'], "").split("||") {
        let bare = alternative
            .strip_prefix('(')
            .and_then(|rest| rest.strip_suffix(')'))
            .unwrap_or(alternative);
        let arguments = bare.strip_prefix("Host(")?.strip_suffix(')')?;
        let (hosts, path) = arguments
            .split_once(")&&PathPrefix(")
            .unwrap_or((arguments, ""));
        domains.extend(hosts.split(',').map(|host| format!("{host}{path}")));
    }
    Some(domains)
}
