//! Dates and times on the command line and in tables.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

const WEEKDAYS: [&str; 7] = ["Mon ", "Tue ", "Wed ", "Thu ", "Fri ", "Sat ", "Sun "];

/// The present time in milliseconds since the Unix epoch.
pub(crate) fn now() -> u64 {
    u64::try_from(Timestamp::now().as_millisecond()).unwrap_or(0)
}

/// Formats a time in milliseconds since the Unix epoch in UTC, as `2026-11-27T04:08:23Z`.
/// `with_millis` adds the milliseconds.
pub(crate) fn format(millis: u64, with_millis: bool) -> String {
    let timestamp = i64::try_from(millis)
        .ok()
        .and_then(|millis| Timestamp::from_millisecond(millis).ok())
        .unwrap_or(Timestamp::MAX);
    let pattern = if with_millis {
        "%Y-%m-%dT%H:%M:%S%.3fZ"
    } else {
        "%Y-%m-%dT%H:%M:%SZ"
    };
    timestamp.strftime(pattern).to_string()
}

/// As [`format`], for a time in seconds.
pub(crate) fn format_seconds(seconds: u64) -> String {
    format(seconds.saturating_mul(1000), false)
}

/// Formats the time of some data, in seconds since the Unix epoch, together with its age.
pub(crate) fn format_with_age(seconds: u64) -> String {
    let age = model::text::age(seconds, os::time::unix_time().as_secs());
    format!("{}, {age}", format_seconds(seconds))
}

/// Parses a date with an optional time and time zone, such as `2026-11-28`, `2026-11-28 10:00` or
/// `2026-11-28T10:00:05.5+02:00`. Returns milliseconds since the Unix epoch.
pub(crate) fn parse(text: &str, default_zone: &TimeZone) -> Option<u64> {
    // jiff would also accept `20261128` and an hour without minutes
    if text.len() != "YYYY-MM-DD".len() && !text.contains(':') {
        return None;
    }
    let timestamp = match text.parse::<Timestamp>() {
        Ok(timestamp) => timestamp,
        Err(_) => {
            let datetime: DateTime = text.parse().ok()?;
            default_zone.to_timestamp(datetime).ok()?
        }
    };
    u64::try_from(timestamp.as_millisecond()).ok()
}

/// Parses the times of systemd.time(7) that depend on `now`: `2h`, `-2h`, `2 hours ago`, `now`,
/// `yesterday`, `today 10:00` or `10:00`, and also `@SECONDS` and `Tue 2027-01-05 1:00 UTC`. All times are in milliseconds since the
/// Unix epoch.
pub(crate) fn parse_relative(text: &str, now: u64, zone: &TimeZone) -> Option<u64> {
    if let Some(text) = text.strip_suffix(" UTC") {
        return parse_relative(text, now, &TimeZone::UTC);
    }
    let text = WEEKDAYS
        .iter()
        .find_map(|day| text.strip_prefix(day))
        .unwrap_or(text);
    let span = text.strip_suffix(" ago").or(text.strip_prefix('-'));
    if let Some(seconds) = model::parse_time_span(span.unwrap_or(text)) {
        return Some(now.saturating_sub(seconds.saturating_mul(1_000)));
    }
    if let Some(seconds) = text.strip_prefix('@') {
        return seconds.parse::<u64>().ok()?.checked_mul(1_000);
    }
    let present = Timestamp::from_millisecond(now.try_into().ok()?).ok()?;
    let today = zone.to_datetime(present).date();
    let (day, time) = match text.split_once(' ').unwrap_or((text, "00:00")) {
        ("now", _) => return (text == "now").then_some(now),
        ("yesterday", time) => (today.yesterday().ok()?, time),
        ("today", time) => (today, time),
        ("tomorrow", time) => (today.tomorrow().ok()?, time),
        (day, time) if day.len() == "YYYY-MM-DD".len() && day.contains('-') => {
            (day.parse().ok()?, time)
        }
        _ => (today, text),
    };
    let padding = if time.find(':') == Some(1) { "0" } else { "" };
    parse(&format!("{day} {padding}{time}"), zone)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use jiff::tz::TimeZone;

    use super::format;

    fn parse(text: &str) -> Option<u64> {
        super::parse(text, &TimeZone::UTC)
    }

    #[test]
    fn timestamps_are_formatted_and_parsed() {
        for (millis, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_399_999, "2000-02-28T23:59:59.999Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (951_868_800_000, "2000-03-01T00:00:00.000Z"),
            (1_709_164_800_000, "2024-02-29T00:00:00.000Z"),
            (1_795_752_503_123, "2026-11-27T04:08:23.123Z"),
            (4_102_444_799_000, "2099-12-31T23:59:59.000Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
        ] {
            assert_eq!(format(millis, true), text);
            assert_eq!(parse(text), Some(millis), "{text}");
        }
        assert_eq!(format(1_795_752_503_123, false), "2026-11-27T04:08:23Z");
    }

    #[test]
    fn relative_times_follow_the_local_day() {
        let (now, zone) = (
            parse("2026-11-28 23:30").unwrap(),
            TimeZone::fixed(jiff::tz::offset(2)),
        );
        for (text, time) in [
            ("now", Some("2026-11-28 23:30")),
            ("90min", Some("2026-11-28 22:00")),
            ("-2h", Some("2026-11-28 21:30")),
            ("2 days ago", Some("2026-11-26 23:30")),
            ("1 hour 30 minutes ago", Some("2026-11-28 22:00")),
            ("today", Some("2026-11-28 22:00")),
            ("yesterday", Some("2026-11-27 22:00")),
            ("yesterday 9:15", Some("2026-11-28 07:15")),
            ("01:00", Some("2026-11-28 23:00")),
            ("@86400", Some("1970-01-02")),
            ("soon", None),
            ("today 25:00", None),
            ("2026-11-28 10:00", Some("2026-11-28 08:00")),
            ("Sat 2026-11-28 9:00:05 UTC", Some("2026-11-28 09:00:05")),
        ] {
            assert_eq!(
                super::parse_relative(text, now, &zone),
                time.and_then(parse),
                "{text}"
            );
        }
    }

    #[test]
    fn accepted_and_rejected_dates() {
        for (text, timestamp) in [
            ("2026-11-28", "2026-11-28T00:00:00.000Z"),
            ("2026-11-28 10:00", "2026-11-28T10:00:00.000Z"),
            ("2026-11-28 10:00:05", "2026-11-28T10:00:05.000Z"),
            ("2026-11-28T10:00Z", "2026-11-28T10:00:00.000Z"),
            ("2026-11-28t10:00:05.25z", "2026-11-28T10:00:05.250Z"),
            (
                "2026-11-28T10:00:05.123456+02:00",
                "2026-11-28T08:00:05.123Z",
            ),
            ("2026-11-28T23:30:00-01:30", "2026-11-29T01:00:00.000Z"),
        ] {
            let parsed = parse(text).map(|millis| format(millis, true));
            assert_eq!(parsed.as_deref(), Some(timestamp), "{text}");
        }
        for text in [
            "",
            "yesterday",
            "2026-11",
            "2026-11-31",
            "2026-13-01",
            "2026-02-29",
            "26-11-28",
            "1969-12-31",
            "1970-01-01T00:00:00+01:00",
            "2026-11-28 ",
            "2026-11-28 10",
            "2026-11-28 24:00",
            "2026-11-28 10:60",
            "2026-11-28 10:00:05.",
            "2026-11-28 10:00+2",
            "2026-11-28 10:00 tomorrow",
            "+026-11-28",
            "2026-11-28 10:00:05.é",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
