//! Turns a schedule of crontab(5) into calendar times of systemd.time(7).

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

const MONTHS: [&str; 12] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
];
const DAYS: [&str; 7] = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"];

/// Returns the values of `OnCalendar=`; none if the schedule is invalid.
///
/// If a schedule restricts both kinds of days, cron runs it on either, and systemd only on both. So
/// `0 3 1 * mon` becomes two times: `*-*-01 03:00` and `Mon *-*-* 03:00`.
pub(crate) fn calendar_times(schedule: &str) -> Option<Vec<String>> {
    let schedule = match schedule.trim() {
        "@hourly" => "0 * * * *",
        "@daily" | "@midnight" => "0 0 * * *",
        "@weekly" => "0 0 * * 0",
        "@monthly" => "0 0 1 * *",
        "@yearly" | "@annually" => "0 0 1 1 *",
        other => other,
    }
    .replace('?', "*");
    let [minute, hour, day, month, weekday] = Vec::from_iter(schedule.split_whitespace())[..]
    else {
        return None;
    };
    let time = format!(
        "{}:{} UTC",
        numbers(hour, 0..=23, &[])?,
        numbers(minute, 0..=59, &[])?
    );
    let (months, days) = (numbers(month, 1..=12, &MONTHS)?, numbers(day, 1..=31, &[])?);
    let weekdays = BTreeSet::from_iter(
        values(weekday, 0..=7, &DAYS)?
            .into_iter()
            .map(|day| day % 7),
    );
    let weekdays = match weekdays.len() {
        7 => String::new(),
        _ => Vec::from_iter(weekdays.into_iter().map(|day| DAYS[day])).join(",") + " ",
    };
    Some(if day.starts_with('*') || weekday.starts_with('*') {
        vec![format!("{weekdays}*-{months}-{days} {time}")]
    } else {
        vec![
            format!("*-{months}-{days} {time}"),
            format!("{weekdays}*-{months}-* {time}"),
        ]
    })
}

/// Writes a field as systemd does.
fn numbers(field: &str, range: RangeInclusive<usize>, names: &[&str]) -> Option<String> {
    let values = values(field, range.clone(), names)?;
    if values.len() == range.count() {
        return Some("*".to_owned());
    }
    Some(Vec::from_iter(values.iter().map(|value| format!("{value:02}"))).join(","))
}

/// Expands a field such as `1-5,10-50/20`. `names` stand for the values from the start of `range` on.
fn values(field: &str, range: RangeInclusive<usize>, names: &[&str]) -> Option<BTreeSet<usize>> {
    let value = |text: &str| {
        let named = names
            .iter()
            .position(|name| name.eq_ignore_ascii_case(text));
        let number = named
            .map(|index| index + range.start())
            .or(text.parse().ok());
        number.filter(|number| range.contains(number))
    };
    let mut values = BTreeSet::new();
    for item in field.split(',') {
        let (span, step) = item.split_once('/').unwrap_or((item, "1"));
        let span = match span.split_once('-') {
            Some((first, last)) => value(first)?..=value(last)?,
            None if span == "*" => range.clone(),
            None if item.contains('/') => value(span)?..=*range.end(),
            None => value(span)?..=value(span)?,
        };
        let step = step
            .parse()
            .ok()
            .filter(|step| *step > 0 && !span.is_empty())?;
        values.extend(span.step_by(step));
    }
    Some(values)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_schedule_keeps_its_meaning() {
        let times = |schedule| super::calendar_times(schedule).map(|times| times.join("; "));
        for (schedule, expected) in [
            ("@weekly", "Sun *-*-* 00:00 UTC"),
            (
                "*/20 8-10 * jan 5-7",
                "Sun,Fri,Sat *-01-* 08,09,10:00,20,40 UTC",
            ),
            ("0 3 1 * mon", "*-*-01 03:00 UTC; Mon *-*-* 03:00 UTC"),
            ("0 0 */15 * 1", "Mon *-*-01,16,31 00:00 UTC"),
        ] {
            assert_eq!(times(schedule).as_deref(), Some(expected));
        }
        for invalid in [
            "@reboot",
            "* * * *",
            "60 * * * *",
            "*/0 * * * *",
            "5-1 * * * *",
        ] {
            assert_eq!(times(invalid), None, "{invalid}");
        }
    }
}
