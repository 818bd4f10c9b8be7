//! Finds settings that fleetd accepts, but that their author cannot have meant.
//!
//! Existing files may have these settings, so they keep their effect and get a warning.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use super::syntax::Setting;

/// Warns if a comment cuts a value short, or if a line replaces an earlier list. The message never
/// has the value, which may be a password.
pub(super) fn setting(setting: &Setting) -> Option<String> {
    if setting.has_adjacent_comment {
        return Some(
            "the value ends at its first # or ;, which begins a comment; put it in quotes to keep the rest"
                .to_owned(),
        );
    }
    let is_list = ["metadata", "backup_recipients"].contains(&setting.option.as_str());
    let line = setting.replaced_line.filter(|_| is_list)?;
    Some(format!(
        "this line replaces line {line}; write all items on one line, separated by commas"
    ))
}

/// Warns of items that are probably mistyped, such as `a=1 b=2`, which gives `a` the value `1 b=2`.
pub(super) fn metadata(text: &str) -> Vec<String> {
    let mut keys = BTreeSet::new();
    let items = text.split(',').map(str::trim).filter(|it| !it.is_empty());
    let problem = |item: &str| {
        let Some((key, value)) = item.split_once('=') else {
            return Some(format!("ignoring {item:?}: expected key=value"));
        };
        let (key, value) = (key.trim(), value.trim());
        let is_separator = |c: char| c.is_whitespace() || c == ';';
        let remedy = if !keys.insert(key.to_owned()) {
            "a key has one value, so this one replaces the earlier"
        } else if value
            .split(is_separator)
            .skip(1)
            .any(|word| word.contains('='))
        {
            "separate items with commas"
        } else if key.is_empty() || key.contains(is_separator) {
            "expected a key of one word"
        } else if [key, value].iter().any(|it| it.starts_with(['"', '\''])) {
            "quotes are removed only around the whole option, without a comment after it"
        } else {
            return None;
        };
        Some(format!("the key {key:?} has the value {value:?}; {remedy}"))
    };
    items.filter_map(problem).collect()
}

/// Warns of a value that other machines cannot connect to, such as `0.0.0.0` or `10.0.0.1/24`.
pub(super) fn public_ip(text: &str) -> Vec<String> {
    let without_zone = text.split_once('%').map_or(text, |(address, _)| address);
    let has_port = |(host, port): (&str, &str)| is_host_name(host) && port.parse::<u16>().is_ok();
    let remedy = match without_zone.parse::<IpAddr>() {
        Ok(address) if address.is_unspecified() => "leave the option empty to find the address",
        Ok(_) => return Vec::new(),
        Err(_) if text.is_empty() || is_host_name(text) => return Vec::new(),
        Err(_)
            if text.parse::<SocketAddr>().is_ok() || text.split_once(':').is_some_and(has_port) =>
        {
            "remove the port, which is the option cluster_port"
        }
        Err(_)
            if text
                .split_once('/')
                .is_some_and(|(address, _)| address.parse::<IpAddr>().is_ok()) =>
        {
            "remove the prefix length"
        }
        Err(_) => "expected one IP address or DNS name",
    };
    vec![format!(
        "other machines cannot connect to {text:?}; {remedy}"
    )]
}

/// Whether a text can be a DNS name. One that ends in a number is a mistyped IPv4 address.
fn is_host_name(text: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty()
            && label
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
    };
    let mut labels = text.strip_suffix('.').unwrap_or(text).rsplit('.');
    let last = labels.next().unwrap_or_default();
    is_label(last) && !last.bytes().all(|it| it.is_ascii_digit()) && labels.all(is_label)
}
