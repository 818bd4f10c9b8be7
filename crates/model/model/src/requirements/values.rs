//! The types of the values of [options](super::options).

use std::time::Duration;

use super::option::Syntax;
use super::port;
use crate::address::{self, UnitAddress};
use crate::credentials::split_version;
use crate::resources::{parse_cpu, parse_memory};
use crate::time_span::{parse_duration, parse_time_span};
use crate::volume::VolumeName;
use crate::{content, domain, limits, namespace, quadlet};

/// The weight of a preference that does not state one.
pub const DEFAULT_WEIGHT: i32 = 50;

pub(super) const REPLICATE: &str = "replicate";

/// The value of `VolumeBackup=` that is no calendar time.
pub(super) const BEFORE_DEPLOYMENT: &str = "deployment";

/// The smallest `VolumeSize=`: btrfs needs a part of it for itself.
pub(super) const MIN_SIZE: u64 = 256 << 20;

/// The highest value of `Instances=`.
pub const MAX_INSTANCES: u32 = limits::INSTANCES.max as u32;

/// The maximum of `UpdateSettleSec=`. Agents observe units for as long after each start.
pub const MAX_SETTLE_TIME: Duration = Duration::from_secs(600);

const DAY: Duration = Duration::from_secs(86_400);

/// A type in the table of options.
pub(super) trait ValueType {
    type Parsed;
    const SYNTAX: Syntax;
    fn parse(text: &str) -> Option<Self::Parsed>;
}

/// A row is `Type -> Parsed: "what is expected", [examples], parser;`.
macro_rules! types {
    ($($name:ident -> $parsed:ty: $expected:expr, $examples:expr, $parse:expr;)+) => {$(
        pub(super) enum $name {}

        impl ValueType for $name {
            type Parsed = $parsed;
            const SYNTAX: Syntax = Syntax {
                expected: $expected,
                examples: &$examples,
                accepts: |text| Self::parse(text).is_some(),
            };
            fn parse(text: &str) -> Option<$parsed> {
                let parse: fn(&str) -> Option<$parsed> = $parse;
                parse(text)
            }
        }
    )+};
}

types! {
    Boolean -> bool: "yes or no", ["yes", "no"], parse_boolean;
    Count -> u32: "a positive number", ["1", "3"], |text| text.parse().ok().filter(|count| *count > 0);
    Instances -> u32: "a number from 0 to 10000", ["2", "0"],
        |text| text.trim().parse().ok().filter(|count| *count <= MAX_INSTANCES);
    Size -> u64: "a size such as 512M", ["64M", "0.5G"], parse_memory;
    VolumeSize -> u64: "a size of 256M or more", ["256M"],
        |text| parse_memory(text).filter(|size| *size >= MIN_SIZE);
    Percentage -> u64: "a percentage such as 50%", ["10%"], parse_cpu;

    Seconds -> u64: "a time span such as 90 or 5min", ["90", "1.5min"], parse_time_span;
    TimeLimit -> Duration: "a time span, or infinity", ["5min", "infinity"], parse_limit;
    SettleTime -> Duration: "a time span of up to 10min", ["0", "2s"],
        |text| parse_duration(text).filter(|time| *time <= MAX_SETTLE_TIME);
    Period -> Duration: "a time span from 100ms to 1d", ["500ms", "1min"],
        |text| parse_duration(text).filter(|time| (Duration::from_millis(100)..=DAY).contains(time));
    StartPeriod -> Duration: "a time span of up to 1d", ["5min"],
        |text| parse_duration(text).filter(|time| *time <= DAY);
    CalendarTime -> (): "a calendar time such as weekly", ["weekly"],
        |text| looks_like_calendar_time(text).then_some(());
    BackupTime -> (): "a calendar time such as daily or 03:30, or deployment", ["daily", "Sun 03:30"],
        |text| (text == BEFORE_DEPLOYMENT || looks_like_calendar_time(text)).then_some(());

    StartsFirst -> bool: "stop-first or start-first", ["start-first"],
        |text| either(text, "stop-first", "start-first");
    UpdateOrder -> super::UpdateOrder: "stop-first, start-first or blue-green", ["start-first"],
        super::UpdateOrder::parse;
    UpdateMode -> bool: "restart or reload", ["reload"], |text| either(text, "restart", "reload");
    Balance -> crate::routing::Balance: "local, strict-local, spread or sticky", ["spread", "sticky"], crate::routing::Balance::parse;
    SpeaksGrpc -> bool: "http or grpc", ["grpc"], |text| either(text, "http", "grpc");
    OnlyReports -> bool: "restart or report", ["report"], |text| either(text, "restart", "report");
    VolumeMode -> (): "local, scratch, follow or replicate", ["follow", "scratch"],
        |text| ["local", "scratch", "follow", REPLICATE].contains(&text).then_some(());

    Engine -> bool: "podman or docker", ["podman"], |text| either(text, "podman", "docker");
    Digest -> content::Digest: "a SHA-256", [], |text| text.parse().ok();
    Domains -> Vec<domain::Domain>: domain::EXPECTED, ["shop.example.com", "example.com/api"],
        |text| text.split_whitespace().map(domain::Domain::parse).collect();
    HostName -> String: "a host name", ["example.com"],
        |text| domain::Domain::parse(text).filter(|domain| domain.host() == text).map(|_| text.to_owned());
    HttpStatus -> u16: "a status from 200 to 599", ["499"], |text| text.parse().ok().filter(|status| (200..600).contains(status));
    Owner -> String: "the name of a set or a service", ["site"],
        |text| (!text.is_empty() && !text.contains(char::is_whitespace)).then(|| text.to_owned());
    Directory -> (): "a relative path such as ../..", ["../.."], |text| (!text.starts_with('/')).then_some(());
    KeyValue -> (): "key=value", ["disk=ssd"], |text| split_key_value(text).map(drop);
    Weighted -> (): "[WEIGHT] VALUE with a weight from 1 to 100", ["zone", "80 zone"],
        |text| matches!(split_weight(text), (1..=100, text) if !text.is_empty()).then_some(());
    Address -> UnitAddress: address::EXPECTED, ["10.0.0.50/24", "fd00::50/64 eth1"], |text| text.parse().ok();
    Port -> (): port::EXPECTED, ["8080", "metrics:9100", "http:auto"],
        |text| (port::Port::parse(text).is_some() || port::parse_auto(text).is_some()).then_some(());
    DataDirectory -> VolumeName: "a directory that holds only the unit's data, such as /srv/db",
        ["/srv/%N"], VolumeName::path;
    PodmanVersion -> quadlet::PodmanVersion: "a version such as 5.4", ["5.4"], quadlet::PodmanVersion::parse;
    Quadlet -> quadlet::QuadletName: "a name such as web.container, in a service", [], quadlet::QuadletName::parse;
    Unit -> (): "the name of a unit, such as db.service", ["db.service"], |text| unitfile::UnitName::parse(text).ok().map(drop);
    Namespace -> namespace::Namespace: namespace::EXPECTED, [], |text| text.parse().ok();
    CredentialVersion -> (): "NAME:VERSION", [], |text| split_version(text).map(drop);

    // Any text is valid, or a rule in `validate` says what exactly is wrong.
    Machine -> (): "the ID of a machine", ["1f8dd964"], |_| Some(());
    Units -> (): "the name of a unit, or a pattern", ["db.service", "web@*.service"], |_| Some(());
    Expression -> (): "an expression over metadata", ["disk in (ssd, nvme)", "!spot"], |_| Some(());
    PublicPorts -> (): "numbers of ports, or names from Port=; networks may follow, as in 5432@203.0.113.0/24,10.8.0.1", ["80 443", "8000-8010", "5432@10.8.0.0/24"], |_| Some(());
    Paths -> (): "relative paths", ["web.toml static/"], |_| Some(());
    Probe -> (): "a URL or a command", ["http://localhost:8080/health", "test -d /run"], |_| Some(());
    NamedProbe -> (): "a name, and a URL or a command", ["db http://localhost:8008/primary"], |_| Some(());
    Command -> (): "a shell command", ["pg_dumpall"], |_| Some(());
    Text -> (): "any text", [], |_| Some(());
}

/// Parses a choice of two words: the word `no` gives false, and the word `yes` gives true.
fn either(text: &str, no: &str, yes: &str) -> Option<bool> {
    [no, yes].contains(&text).then_some(text == yes)
}

/// Parses what systemd.syntax(7) lists, and `t` and `f`, which fleet 1.0 accepts too.
///
/// `y` is not among them: fleet 1.0 reads it as false.
pub(super) fn parse_boolean(text: &str) -> Option<bool> {
    match text.to_lowercase().as_str() {
        "true" | "yes" | "1" | "on" | "t" => Some(true),
        "false" | "no" | "0" | "off" | "f" => Some(false),
        _ => None,
    }
}

/// Splits `key=value`. None if there are several `=` or a side is empty.
pub(super) fn split_key_value(item: &str) -> Option<(&str, &str)> {
    let (key, value) = item.split_once('=')?;
    let is_valid = !key.is_empty() && !value.is_empty() && !value.contains('=');
    is_valid.then_some((key, value))
}

/// Splits the weight from a value such as `80 zone=a`. A value without a weight has the default.
pub(super) fn split_weight(value: &str) -> (i32, &str) {
    let weighted = value.split_once(char::is_whitespace);
    weighted
        .and_then(|(weight, text)| Some((weight.parse().ok()?, text.trim())))
        .unwrap_or((DEFAULT_WEIGHT, value))
}

/// Parses a time limit. As in systemd, zero and `infinity` mean that there is none; both are zero here.
pub(super) fn parse_limit(text: &str) -> Option<Duration> {
    match text {
        "infinity" => Some(Duration::ZERO),
        text => parse_duration(text),
    }
}

/// Whether the first word could begin a calendar time, such as `daily`, `Sun` or `03:30`.
/// Only systemd knows the whole syntax; see systemd.time(7).
fn looks_like_calendar_time(value: &str) -> bool {
    const WORDS: &str =
        "minutely hourly daily weekly monthly quarterly semiannually yearly annually";
    const DAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];
    let first = value.split(' ').next().unwrap_or(value).to_lowercase();
    let is_numeric = first.starts_with(|c: char| c.is_ascii_digit() || c == '*');
    WORDS.split(' ').any(|word| word == first)
        || DAYS.iter().any(|day| first.starts_with(day))
        || (is_numeric && first.contains([':', '-']))
}
