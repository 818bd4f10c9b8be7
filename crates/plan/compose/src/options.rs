//! The keys of a service that map directly to an option, and remedies for keys without one.

use crate::PRINT_COMMAND;
use crate::unit::Unit;
use crate::yaml::{Node, Value};

/// What a value becomes.
enum Target {
    /// An option of `[Container]`.
    Single(&'static str),
    /// The same, for an option that podman splits into words.
    Word(&'static str),
    /// An option of `podman run`.
    Argument(&'static str),
}

use Target::{Argument, Single, Word};

/// Each key of Compose with what it becomes. A list gives one line for each item, and a map one for
/// each `KEY=VALUE`. Options that the Quadlets of podman 4.9 lack are passed as arguments.
const KEYS: &[(&str, Target)] = &[
    ("container_name", Single("ContainerName")),
    ("hostname", Single("HostName")),
    ("user", Single("User")),
    ("working_dir", Single("WorkingDir")),
    ("init", Single("RunInit")),
    ("read_only", Single("ReadOnly")),
    ("shm_size", Single("ShmSize")),
    ("pids_limit", Single("PidsLimit")),
    ("dns", Single("DNS")),
    ("dns_search", Single("DNSSearch")),
    ("dns_opt", Single("DNSOption")),
    ("expose", Single("ExposeHostPort")),
    ("userns_mode", Single("UserNS")),
    ("cap_add", Word("AddCapability")),
    ("cap_drop", Word("DropCapability")),
    ("sysctls", Word("Sysctl")),
    ("labels", Word("Label")),
    ("annotations", Word("Annotation")),
    ("privileged", Argument("privileged")),
    ("security_opt", Argument("security-opt")),
    ("group_add", Argument("group-add")),
    ("stop_signal", Argument("stop-signal")),
    ("stdin_open", Argument("interactive")),
    ("tty", Argument("tty")),
    ("platform", Argument("platform")),
    ("pid", Argument("pid")),
    ("ipc", Argument("ipc")),
    ("uts", Argument("uts")),
    ("cgroup", Argument("cgroupns")),
    ("mac_address", Argument("mac-address")),
    ("mem_limit", Argument("memory")),
    ("mem_reservation", Argument("memory-reservation")),
    ("memswap_limit", Argument("memory-swap")),
    ("cpus", Argument("cpus")),
    ("cpu_shares", Argument("cpu-shares")),
    ("cpu_period", Argument("cpu-period")),
    ("cpu_quota", Argument("cpu-quota")),
    ("cpuset", Argument("cpuset-cpus")),
    ("oom_score_adj", Argument("oom-score-adj")),
    ("device_cgroup_rules", Argument("device-cgroup-rule")),
];

/// Converts the keys of [`KEYS`]. One with nested values stays in the service.
pub(crate) fn convert(service: &mut Node, unit: &mut Unit) {
    for (key, target) in KEYS {
        let Some(values) = service.get(key).and_then(values) else {
            continue;
        };
        // podman needs the name of a container, which depends on the namespace
        if ["ipc", "pid"].contains(key) && values.iter().any(|it| it.starts_with("service:")) {
            continue;
        }
        service.take(key);
        for value in values.iter().filter(|it| !it.is_empty()) {
            match target {
                Single(option) => unit.add(option, value),
                Word(option) => unit.add_words(option, &[value]),
                Argument(name) if value == "true" => unit.add_argument(&format!("--{name}")),
                Argument(name) => unit.add_argument(&format!("--{name}={value}")),
            }
        }
    }
    for (name, limit) in service.take_entries("ulimits") {
        let limit = match (limit.get("soft"), limit.get("hard")) {
            (Some(soft), Some(hard)) => format!("{}:{}", soft.text(), hard.text()),
            _ => limit.text().to_owned(),
        };
        unit.add("Ulimit", &format!("{name}={limit}"));
    }
    for (host, addresses) in service.take_entries("extra_hosts") {
        let addresses = values(&addresses).unwrap_or_default();
        for address in addresses {
            let entry = if address.is_empty() {
                host.clone()
            } else {
                format!("{host}:{address}")
            };
            unit.add_argument(&format!("--add-host={}", entry.replace(['[', ']'], "")));
        }
    }
}

fn values(node: &Node) -> Option<Vec<String>> {
    let scalar = |node: &Node| match node.value {
        Value::Null | Value::Text(_) => Some(node.text().to_owned()),
        Value::List(_) | Value::Map(_) => None,
    };
    match &node.value {
        Value::List(items) => items.iter().map(scalar).collect(),
        Value::Map(entries) => {
            let pair = |(key, value): &(String, Node)| Some(format!("{key}={}", scalar(value)?));
            entries.iter().map(pair).collect()
        }
        Value::Null | Value::Text(_) => Some(Vec::from_iter(scalar(node))),
    }
}

/// What to do about a key that is not converted.
pub(crate) fn remedy(key: &str) -> String {
    let remedy = match key {
        "extends" | "include" => return format!("convert the output of \"{PRINT_COMMAND}\""),
        "ipc" | "pid" => "put both containers into a .pod",
        "jobs" => "write a .container with Type=oneshot, and a .timer",
        "logging" => "the output goes to the journal; remove the key, and forward the journal",
        "volumes_from" => "list the volumes in this service",
        "gpus" | "runtime" | "devices" => "name the device with AddDevice=",
        "preferences" | "max_replicas_per_node" => "use Spread= or Conflicts= in [X-Fleet]",
        _ => "find its option in podman-systemd.unit(5), or add PodmanArgs=",
    };
    remedy.to_owned()
}
