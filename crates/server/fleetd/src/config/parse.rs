//! Parses the values of options. The errors say what is expected.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use backup::Recipient;

/// The units of Go's durations, in nanoseconds.
const UNITS: [(&str, f64); 8] = [
    ("ns", 1.0),
    ("us", 1e3),
    ("µs", 1e3),
    ("μs", 1e3),
    ("ms", 1e6),
    ("s", 1e9),
    ("m", 60e9),
    ("h", 3600e9),
];

/// A duration in Go's syntax, such as `1m30s`.
fn duration(text: &str) -> Option<Duration> {
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    if rest == "0" {
        return Some(Duration::ZERO);
    }
    if rest.is_empty() {
        return None;
    }
    let mut nanoseconds = 0.0;
    while !rest.is_empty() {
        let (number, after_number) = split_at_match(rest, |c| !c.is_ascii_digit() && c != '.');
        let (unit, after_unit) = split_at_match(after_number, |c| c.is_ascii_digit() || c == '.');
        let (_, unit_length) = UNITS.iter().find(|(name, _)| *name == unit)?;
        nanoseconds += number.parse::<f64>().ok()? * unit_length;
        rest = after_unit;
    }
    (nanoseconds < i64::MAX as f64).then(|| Duration::from_nanos(nanoseconds as u64))
}

fn split_at_match(text: &str, matches: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(matches).unwrap_or(text.len()))
}

/// The time to live of a lease, which etcd counts in whole seconds; none for `auto`.
pub(super) fn ttl(text: &str) -> Result<Option<Duration>, String> {
    if text == "auto" {
        return Ok(None);
    }
    let ttl = duration(text).ok_or_else(|| {
        "expected a duration with a unit, such as 30s or 1m30s, or auto".to_owned()
    })?;
    if ttl < Duration::from_secs(1) {
        return Err("must be at least 1s".into());
    }
    Ok(Some(ttl))
}

/// A time limit of a second or more.
pub(super) fn time_limit(text: &str) -> Result<Duration, String> {
    let limit = duration(text).filter(|limit| *limit >= Duration::from_secs(1));
    limit.ok_or_else(|| "expected a duration of at least 1s, such as 90s or 5m".to_owned())
}

/// How long a history is kept; 0 for no limit.
pub(super) fn retention(text: &str) -> Result<Duration, String> {
    const MIN: Duration = Duration::from_secs(60);
    match duration(text) {
        Some(retention) if retention.is_zero() || retention >= MIN => Ok(retention),
        _ => Err("expected 0, or a duration of at least 1m, such as 1h".into()),
    }
}

/// A boolean in Go's syntax. `yes` and `on` are refused, because fleet 1.0 reads them as false.
pub(super) fn boolean(text: &str) -> Result<bool, String> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err("expected true or false".into()),
    }
}

/// A decimal integer, or a hexadecimal one after `0x`.
pub(super) fn integer(text: &str) -> Result<i64, String> {
    let parsed = match text.strip_prefix("0x") {
        Some(digits) => i64::from_str_radix(digits, 16),
        None => text.parse(),
    };
    parsed.map_err(|_| "expected an integer".into())
}

/// The number of items on a page. Page tokens contain it in 16 bits.
pub(super) fn page_size(text: &str) -> Result<u16, String> {
    let size = integer(text)?;
    match u16::try_from(size) {
        Ok(size) if size > 0 => Ok(size),
        _ => Err(format!("must be between 1 and {}", u16::MAX)),
    }
}

/// Maximum number of seconds, 30 years: adding longer times to a clock can overflow.
const MAX_SECONDS: f64 = 1e9;

/// A number of seconds, which may have decimals.
pub(super) fn seconds(text: &str) -> Result<Duration, String> {
    let seconds: f64 = text
        .parse()
        .map_err(|_| "expected a number of seconds, such as 1.5".to_owned())?;
    if seconds > MAX_SECONDS {
        return Err(format!("must be at most {MAX_SECONDS}"));
    }
    Duration::try_from_secs_f64(seconds).map_err(|_| "must not be negative".into())
}

/// A number of seconds above 0.
pub(super) fn interval(text: &str) -> Result<Duration, String> {
    let interval = seconds(text)?;
    if interval.is_zero() {
        return Err("must be greater than 0".into());
    }
    Ok(interval)
}

/// A percentage.
pub(super) fn percent(text: &str) -> Result<u32, String> {
    let percent = text.parse().ok().filter(|percent| *percent <= 100);
    percent.ok_or_else(|| "expected a number from 0 to 100".to_owned())
}

/// A list in the form `a,b` or `["a", "b"]`.
fn list(text: &str) -> Vec<String> {
    text.split(',')
        .map(|item| {
            item.trim_start_matches([' ', '[', '"'])
                .trim_end_matches([' ', '"', ']'])
        })
        .map(str::to_owned)
        .collect()
}

/// Public keys of age, separated by commas or spaces.
pub(super) fn recipients(text: &str) -> Result<Vec<Recipient>, String> {
    let keys = text.split([',', ' ', '\t']).filter(|key| !key.is_empty());
    let parse =
        |(number, key): (usize, &str)| key.parse().map_err(|it| format!("key {number}: {it}"));
    (1..).zip(keys).map(parse).collect()
}

/// A list of [`url`]s.
pub(super) fn urls(text: &str) -> Result<Vec<String>, String> {
    list(text).iter().map(|item| url(item)).collect()
}

/// A URL in the form `http://host:port` or `https://host:port`.
fn url(text: &str) -> Result<String, String> {
    let host = text
        .strip_prefix("http://")
        .or_else(|| text.strip_prefix("https://"))
        .ok_or_else(|| {
            format!("{text:?} is not a URL: expected http://host:port or https://host:port")
        })?;
    if host.is_empty() {
        return Err(format!(
            "{text:?} has no host: expected http://host:port or https://host:port"
        ));
    }
    Ok(text.to_owned())
}

/// A TCP port.
pub(super) fn port(text: &str) -> Result<u16, String> {
    let port = text.parse().ok().filter(|port| *port > 0);
    port.ok_or_else(|| "expected a number from 1 to 65535".to_owned())
}

/// A list of IP addresses with optional ports. `0.0.0.0` and `::` are refused, because such a
/// socket might reply from another address than the one that the client has asked.
pub(super) fn dns_addresses(text: &str) -> Result<Vec<SocketAddr>, String> {
    let parse = |item: &str| {
        let with_default_port = |_| item.parse().map(|ip: IpAddr| (ip, 53).into());
        let address: Option<SocketAddr> = item.parse().or_else(with_default_port).ok();
        let is_usable = |address: &SocketAddr| {
            !address.ip().is_unspecified()
                && address.port() > 0
                && address.ip() != dns::SERVER_ADDRESS.ip()
        };
        address.filter(is_usable).ok_or_else(|| {
            "expected addresses of this machine, such as 10.0.0.1 or [fd00::1]:5353".to_owned()
        })
    };
    let items = text.split([',', ' ']).filter(|item| !item.is_empty());
    let addresses: BTreeSet<SocketAddr> = items.map(parse).collect::<Result<_, _>>()?;
    Ok(Vec::from_iter(addresses))
}

/// An address to listen on; none if the text is empty.
pub(super) fn socket_address(text: &str) -> Result<Option<SocketAddr>, String> {
    let address = (!text.is_empty()).then(|| text.parse()).transpose();
    address.map_err(|_| {
        "expected an address and a port, such as 127.0.0.1:7444 or [::]:7444".to_owned()
    })
}

/// One address of this machine; none if the text is empty.
pub(super) fn own_address(text: &str) -> Result<Option<IpAddr>, String> {
    match (!text.is_empty())
        .then(|| text.parse::<IpAddr>())
        .transpose()
    {
        Ok(address) if !address.is_some_and(|ip| ip.is_unspecified() || ip.is_multicast()) => {
            Ok(address)
        }
        _ => {
            Err("expected one address of this machine without a port, such as 10.0.0.1".to_owned())
        }
    }
}

/// The address of a site, as browsers write it in `Origin`; none if the text is empty.
pub(super) fn origin(text: &str) -> Result<Option<String>, String> {
    let parse = |url: String| {
        let (scheme, host) = url.split_once("://")?;
        let default_port = match scheme {
            "https" => ":443",
            "http" => ":80",
            _ => return None,
        };
        let host = host.strip_suffix('/').unwrap_or(host);
        let host = host.strip_suffix(default_port).unwrap_or(host);
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-_.:[]".contains(it);
        (!host.is_empty() && host.chars().all(is_allowed)).then(|| format!("{scheme}://{host}"))
    };
    let expected = || "expected a URL without a path, such as https://fleet.example.com".to_owned();
    (!text.is_empty())
        .then(|| parse(text.to_ascii_lowercase()).ok_or_else(expected))
        .transpose()
}

/// Minimum quota of the embedded store, which must exceed its largest request.
const MIN_QUOTA_BYTES: usize = 16 << 20;

/// The quota of the embedded store in bytes.
pub(super) fn quota(text: &str) -> Result<usize, String> {
    let bytes = usize::try_from(integer(text)?).unwrap_or(0);
    if bytes < MIN_QUOTA_BYTES {
        return Err(format!("must be at least {MIN_QUOTA_BYTES}"));
    }
    Ok(bytes)
}

/// A number of bytes, which may have a suffix as in systemd.
pub(super) fn size(text: &str) -> Result<u64, String> {
    let bytes = model::resources::parse_memory(text).filter(|bytes| *bytes > 0);
    bytes.ok_or_else(|| "expected a number of bytes above 0, such as 1073741824 or 20G".to_owned())
}

/// The maximum number of voters. An even number would survive no more failures than one less.
pub(super) fn voters(text: &str) -> Result<usize, String> {
    match text {
        "3" => Ok(3),
        "5" => Ok(5),
        _ => Err("expected 3 or 5".into()),
    }
}

/// Metadata in the form `key=value,key=value`. Items without `=` are ignored; of repeated keys, the
/// last counts.
pub(super) fn metadata(text: &str) -> Result<BTreeMap<String, String>, String> {
    let items = text.split(',').filter_map(|item| item.split_once('='));
    Ok(items
        .map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned()))
        .collect())
}

/// The path of a file; empty means none.
pub(super) fn file(text: &str) -> Result<Option<PathBuf>, String> {
    Ok((!text.is_empty()).then(|| PathBuf::from(text)))
}

/// Any text.
pub(super) fn text(text: &str) -> Result<String, String> {
    Ok(text.to_owned())
}

/// An absolute path.
pub(super) fn directory(text: &str) -> Result<PathBuf, String> {
    let path = PathBuf::from(text);
    if path.is_absolute() {
        Ok(path)
    } else {
        Err("expected an absolute path".into())
    }
}

/// The absolute path of a fence agent, or nothing. Arguments are refused, because every user could
/// read them in the list of processes.
pub(super) fn program(text: &str) -> Result<Option<PathBuf>, String> {
    if text.contains(char::is_whitespace) {
        return Err("expected a program without arguments; put its parameters into a file in fence_directory".into());
    }
    (!text.is_empty()).then(|| directory(text)).transpose()
}

/// A key prefix. Adds missing slashes at both ends.
pub(super) fn key_prefix(text: &str) -> Result<String, String> {
    Ok(match text.trim_matches('/') {
        "" => "/".to_owned(),
        path => format!("/{path}/"),
    })
}
