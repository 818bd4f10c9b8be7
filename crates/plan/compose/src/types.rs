//! Checks the types of values, which are all text in the document.

use crate::Problem;
use crate::yaml::{Node, Value};

const BOOLEANS: [&str; 12] = [
    "attachable",
    "disable",
    "enable_ipv6",
    "external",
    "init",
    "internal",
    "nocopy",
    "privileged",
    "read_only",
    "required",
    "stdin_open",
    "tty",
];

const COUNTS: [&str; 6] = [
    "cpu_shares",
    "max_attempts",
    "parallelism",
    "replicas",
    "retries",
    "scale",
];

/// The keys whose own keys are names that the author has chosen.
const PAIRS: [&str; 7] = [
    "annotations",
    "args",
    "driver_opts",
    "environment",
    "labels",
    "options",
    "sysctls",
];

/// Returns the values of a wrong type. Each boolean becomes `true` or `false`, as podman needs it.
pub(crate) fn check(node: &mut Node) -> Vec<Problem> {
    match &mut node.value {
        Value::List(items) => items.iter_mut().flat_map(check).collect(),
        Value::Map(entries) => {
            let entries = entries.iter_mut();
            entries
                .flat_map(|(key, value)| check_entry(key, value))
                .collect()
        }
        Value::Null | Value::Text(_) => Vec::new(),
    }
}

fn check_entry(key: &str, node: &mut Node) -> Vec<Problem> {
    let expected = |node: &Node, what: &str| node.problem(format!("{key} must be {what}"));
    let is_nested = |it: &&Node| matches!(it.value, Value::List(_) | Value::Map(_));
    // a service may be called `init` or `args`
    let is_service = node.get("image").is_some() || node.get("build").is_some();
    match &node.value {
        Value::Null => Vec::new(),
        Value::List(_) | Value::Map(_) if PAIRS.contains(&key) && !is_service => {
            let nested = node.descendants().into_iter().skip(1).filter(is_nested);
            Vec::from_iter(nested.map(|it| expected(it, "names with plain values; add quotes")))
        }
        Value::Map(_) => check(node),
        _ if BOOLEANS.contains(&key) => {
            let is_false = ["false", "no", "off"].contains(&node.text().to_lowercase().as_str());
            if !is_false && !node.is_true() {
                return vec![expected(node, "true or false")];
            }
            node.value = Value::Text(node.is_true().to_string());
            Vec::new()
        }
        _ if COUNTS.contains(&key) && node.text().parse::<u32>().is_err() => {
            vec![expected(node, "a whole number")]
        }
        _ => check(node),
    }
}
