//! Points in time on the command line: `--since 1h`, `--until '2026-11-28 10:00'`.

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::values::time_span_seconds;
use crate::timestamp;

/// A time, given as a date or as a time span before now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PointInTime {
    /// A number of seconds before now.
    SecondsAgo(u64),
    /// A time in milliseconds since the Unix epoch.
    Date(u64),
}

impl PointInTime {
    /// Parses a time. A date without a time zone is in UTC.
    pub(crate) fn parse_utc(text: &str) -> Result<Self, String> {
        Self::parse(text, &TimeZone::UTC)
    }

    /// Parses a time. A date without a time zone is in local time.
    pub(crate) fn parse_local(text: &str) -> Result<Self, String> {
        Self::parse(text, &TimeZone::system())
    }

    fn parse(text: &str, default_zone: &TimeZone) -> Result<Self, String> {
        if let Ok(seconds) = time_span_seconds(text) {
            return Ok(PointInTime::SecondsAgo(seconds));
        }
        let date = timestamp::parse(text, default_zone).map(PointInTime::Date);
        date.ok_or_else(|| {
            "expected a time span such as 90, 10min or 2h, or a date such as 2026-11-28, '2026-11-28 10:00' or 2026-11-28T10:00:00Z"
                .to_owned()
        })
    }

    /// The time in milliseconds since the Unix epoch.
    pub(crate) fn to_millis(self) -> u64 {
        match self {
            PointInTime::SecondsAgo(seconds) => {
                let now = u64::try_from(Timestamp::now().as_millisecond()).unwrap_or(0);
                now.saturating_sub(seconds.saturating_mul(1_000))
            }
            PointInTime::Date(millis) => millis,
        }
    }
}
