//! Parsers for the values of options.

use std::time::Duration;

use api_types::warning::WarningKind;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use jiff::tz::TimeZone;
use model::{Cordon, format_time_span, parse_time_span};

use crate::timestamp;

/// Parses a number of lines, or `all`, as journalctl does.
pub(crate) fn line_count(text: &str) -> Result<String, String> {
    if text == "all" {
        return Ok(text.to_owned());
    }
    match text.parse::<u64>() {
        Ok(lines) => Ok(lines.to_string()),
        Err(_) => Err("expected a number of lines, or all".to_owned()),
    }
}

/// Parses a positive number of seconds of at most one day.
pub(crate) fn seconds(text: &str) -> Result<f64, String> {
    let Ok(seconds) = text.parse::<f64>() else {
        return Err("expected a number of seconds".to_owned());
    };
    if seconds > 0.0 && seconds <= 86_400.0 {
        Ok(seconds)
    } else {
        Err("expected more than 0 and at most 86400 seconds".to_owned())
    }
}

/// Parses a time span such as `90`, `10min` or `2h` into seconds.
pub(crate) fn time_span_seconds(text: &str) -> Result<u64, String> {
    parse_time_span(text).ok_or_else(|| "expected a time span such as 90, 10min or 2h".to_owned())
}

/// Parses a time span.
pub(crate) fn time_span(text: &str) -> Result<Duration, String> {
    time_span_seconds(text).map(Duration::from_secs)
}

/// Parses the grace period of a cordon.
pub(crate) fn grace_period(text: &str) -> Result<Duration, String> {
    let grace = time_span(text)?;
    if grace <= Cordon::MAX_GRACE {
        Ok(grace)
    } else {
        Err(format!(
            "expected at most {}",
            format_time_span(Cordon::MAX_GRACE.as_secs())
        ))
    }
}

/// Parses the name of a warning, and offers the names for completion.
pub(crate) fn warning() -> impl TypedValueParser<Value = WarningKind> {
    let names = PossibleValuesParser::new(WarningKind::ALL.iter().map(|kind| kind.name()));
    names.try_map(|name| WarningKind::named(&name).ok_or("unknown warning"))
}

/// Parses a [`point_in_time`]. A date without a time zone is in UTC.
pub(crate) fn utc_time(text: &str) -> Result<u64, &'static str> {
    point_in_time(text, &TimeZone::UTC)
}

/// Parses a [`point_in_time`]. A date without a time zone is in local time.
pub(crate) fn local_time(text: &str) -> Result<u64, &'static str> {
    point_in_time(text, &TimeZone::system())
}

/// Parses a date, or a time before now, into milliseconds since the Unix epoch.
fn point_in_time(text: &str, zone: &TimeZone) -> Result<u64, &'static str> {
    let relative = timestamp::parse_relative(text, timestamp::now(), zone);
    relative.or_else(|| timestamp::parse(text, zone)).ok_or(
        "expected a time span such as 90, 10min or 2h, or a date such as 2026-11-28, \
         '2026-11-28 10:00' or 2026-11-28T10:00:00Z",
    )
}
