//! Time spans in the notation of systemd.time(7): `90`, `5min`, `1h 30min`, `1.5s`.

use std::time::Duration;

const MICROSECONDS_PER_SECOND: u64 = 1_000_000;

/// The units with their length in microseconds. `m` is a minute, `M` a month.
const UNITS: [(&[&str], u64); 9] = [
    (&["us", "usec", "µs", "μs"], 1),
    (&["ms", "msec"], 1_000),
    (
        &["", "s", "sec", "second", "seconds"],
        MICROSECONDS_PER_SECOND,
    ),
    (
        &["m", "min", "minute", "minutes"],
        60 * MICROSECONDS_PER_SECOND,
    ),
    (
        &["h", "hr", "hour", "hours"],
        3_600 * MICROSECONDS_PER_SECOND,
    ),
    (&["d", "day", "days"], 86_400 * MICROSECONDS_PER_SECOND),
    (
        &["w", "week", "weeks"],
        7 * 86_400 * MICROSECONDS_PER_SECOND,
    ),
    // 30.44 days, and 365.25 days
    (
        &["M", "month", "months"],
        2_629_800 * MICROSECONDS_PER_SECOND,
    ),
    (
        &["y", "year", "years"],
        31_557_600 * MICROSECONDS_PER_SECOND,
    ),
];

/// Parses a time span. A number without a unit is in seconds.
pub(crate) fn parse_duration(text: &str) -> Option<Duration> {
    let mut rest = text.trim();
    if rest.is_empty() {
        return None;
    }
    // a span of `u64::MAX` seconds is valid
    let mut microseconds: u128 = 0;
    while !rest.is_empty() {
        let (number, after_number) = split_prefix(rest, |c| c.is_ascii_digit() || c == '.');
        let (unit, after_unit) = split_prefix(after_number.trim_start(), char::is_alphabetic);
        let (_, length) = UNITS.iter().find(|(names, _)| names.contains(&unit))?;
        microseconds = microseconds.checked_add(multiply(number, *length)?)?;
        rest = after_unit.trim_start();
    }
    let per_second = u128::from(MICROSECONDS_PER_SECOND);
    let seconds = u64::try_from(microseconds / per_second).ok()?;
    let rest = u64::try_from(microseconds % per_second).ok()?;
    Some(Duration::from_secs(seconds) + Duration::from_micros(rest))
}

/// Parses a time span into whole seconds. A part of a second counts as a whole one.
pub fn parse_time_span(text: &str) -> Option<u64> {
    let duration = parse_duration(text)?;
    let rounded_up = u64::from(duration.subsec_nanos() > 0);
    duration.as_secs().checked_add(rounded_up)
}

/// Multiplies a decimal number such as `1.5`, and rounds down.
fn multiply(number: &str, factor: u64) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let whole = if number.starts_with('.') { "0" } else { whole };
    let mut product = u128::from(whole.parse::<u64>().ok()?) * u128::from(factor);
    if fraction.is_empty() {
        return None;
    }
    let mut place = factor;
    for digit in fraction.chars() {
        place /= 10;
        product += u128::from(place * u64::from(digit.to_digit(10)?));
    }
    Some(product)
}

/// Formats whole seconds as a time span.
pub fn format_time_span(seconds: u64) -> String {
    let parts = [
        (seconds / 86_400, "d"),
        (seconds / 3_600 % 24, "h"),
        (seconds / 60 % 60, "min"),
        (seconds % 60, "s"),
    ];
    let parts: Vec<String> = parts
        .iter()
        .filter(|(number, _)| *number > 0)
        .map(|(number, unit)| format!("{number}{unit}"))
        .collect();
    if parts.is_empty() {
        return "0s".to_owned();
    }
    parts.join(" ")
}

/// Splits the text after the characters for which `belongs` holds.
fn split_prefix(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    let end = text.find(|c| !belongs(c)).unwrap_or(text.len());
    text.split_at(end)
}

#[cfg(test)]
mod tests {
    use super::{format_time_span, parse_duration, parse_time_span};

    #[test]
    fn formatted_time_spans_parse_to_the_same_seconds() {
        for (seconds, text) in [
            (0, "0s"),
            (90, "1min 30s"),
            (600, "10min"),
            (5_400, "1h 30min"),
            (2_592_000, "30d"),
            (90_061, "1d 1h 1min 1s"),
        ] {
            assert_eq!(format_time_span(seconds), text);
            assert_eq!(parse_time_span(text), Some(seconds));
        }
    }

    /// The values are those that `systemd-analyze timespan` prints.
    #[test]
    fn time_spans_have_the_units_of_systemd() {
        for (text, microseconds) in [
            ("2 h", 7_200_000_000),
            ("48hr", 172_800_000_000),
            ("1y 12month", 63_115_200_000_000),
            ("55s500ms", 55_500_000),
            ("300ms20s 5day", 432_020_300_000),
            ("1.5w", 907_200_000_000),
            (".25s", 250_000),
            ("10μs", 10),
            ("2M 2m", 5_259_720_000_000),
        ] {
            let duration = parse_duration(text).map(|duration| duration.as_micros());
            assert_eq!(duration, Some(microseconds), "{text}");
        }
        assert_eq!(parse_time_span("1ms"), Some(1));
        for text in [
            "",
            "ms",
            "1.",
            "1..5s",
            "1.5.5",
            "-1s",
            "5 parsecs",
            "infinity",
            "1 S",
        ] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }
}
