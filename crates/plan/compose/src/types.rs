//! Checks the types of values, which are all text in the document.

use crate::yaml::{Node, Value};
use crate::{Converter, Problem};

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
pub(crate) const PAIRS: [&str; 7] = [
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
    let is_nested = |value: &&Node| matches!(value.value, Value::List(_) | Value::Map(_));
    if let ("services" | "volumes" | "networks" | "secrets" | "configs", Value::Map(named)) =
        (key, &mut node.value)
    {
        // a service or a volume may be called `init` or `args`
        return named
            .iter_mut()
            .flat_map(|(_, definition)| check(definition))
            .collect();
    }
    match &node.value {
        Value::Null => Vec::new(),
        Value::List(_) | Value::Map(_) if PAIRS.contains(&key) => {
            let nested = node.descendants().into_iter().skip(1).filter(is_nested);
            Vec::from_iter(
                nested.map(|value| expected(value, "names with plain values; add quotes")),
            )
        }
        Value::Map(_) => check(node),
        _ if BOOLEANS.contains(&key) => {
            let is_false =
                ["false", "no", "n", "off"].contains(&node.text().to_lowercase().as_str());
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

/// What Compose makes of a number or a boolean without quotes, if that differs from the text.
///
/// For example, `0x10` becomes `16`, `1.50` becomes `1.5`, and `TRUE` becomes `true`.
pub(crate) fn resolved(node: &Node) -> Option<String> {
    let text = node.is_plain.then(|| node.text())?;
    let value = if ["True", "TRUE", "False", "FALSE"].contains(&text) {
        text.to_lowercase()
    } else if let Some(number) = integer(text) {
        number.to_string()
    } else {
        // beyond these, Compose loses digits or prints an exponent, which no author intends
        let is_usual = |number: &f64| *number == 0.0 || (1e-4..1e6).contains(&number.abs());
        text.parse().ok().filter(is_usual)?.to_string()
    };
    (value != text).then_some(value)
}

fn integer(text: &str) -> Option<i64> {
    let digits = (!text.starts_with('_')).then(|| text.replace('_', ""))?;
    // `from_str_radix` would take the range `0-3` for the octal number -3
    if digits
        .rfind(['-', '+'])
        .is_some_and(|position| position > 0)
    {
        return None;
    }
    let prefixes = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)];
    prefixes
        .iter()
        .find_map(|(prefix, radix)| i64::from_str_radix(digits.strip_prefix(prefix)?, *radix).ok())
}

impl Converter<'_> {
    /// Removes the key `mode`, and returns it in octal. A number without a leading zero is decimal.
    pub(crate) fn take_mode(&mut self, parent: &mut Node) -> Option<String> {
        let mode = parent.take("mode").filter(|mode| !mode.text().is_empty())?;
        let text = mode.text();
        let Some(number) = integer(text).filter(|_| mode.is_plain) else {
            return Some(text.replace("0o", "0"));
        };
        // the author of `644` most likely means `0644`
        if !text.starts_with('0') && !text.contains(['8', '9']) {
            self.note(
                &mode,
                format!(
                    "the mode {text} is decimal, and means 0{number:o}; an octal mode begins with 0"
                ),
            );
        }
        Some(format!("0{number:o}"))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_range_is_no_number() {
        let numbers = ["0-3", "0x+1", "-3", "010"].map(super::integer);
        assert_eq!(numbers, [None, None, Some(-3), Some(8)]);
    }
}
