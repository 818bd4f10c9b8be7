//! Phrases that the command line and the web UI share.

use crate::format_time_span;

/// Number of names that a message lists; the others are counted.
const MAX_NAMES: usize = 3;

/// Formats names as `a`, `a and b`, or `a, b, c and 7 more`.
pub fn names(names: &[&str]) -> String {
    let (listed, others) = names.split_at(names.len().min(MAX_NAMES));
    match (listed, others.len()) {
        ([first @ .., last], 0) if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        (_, 0) => listed.join(", "),
        (_, count) => format!("{} and {count} more", listed.join(", ")),
    }
}

/// Formats a number of units as `1 unit` or `12 units`.
pub fn unit_count(count: usize) -> String {
    match count {
        1 => "1 unit".to_owned(),
        _ => format!("{count} units"),
    }
}

/// Formats milliseconds as `12ms`, `3.4s` or `5min 2s`.
pub fn duration(millis: u64) -> String {
    match millis {
        0..1000 => format!("{millis}ms"),
        1000..60_000 => format!("{}.{}s", millis / 1000, millis % 1000 / 100),
        _ => format_time_span(millis / 1000),
    }
}

/// How long ago a time was, in its largest unit: `3h ago`. Empty if the time is unknown.
pub fn age(since: u64, now: u64) -> String {
    if since == 0 {
        return String::new();
    }
    format!("{} ago", rough_span(now.saturating_sub(since)))
}

/// A number of seconds in its largest unit: `3h`.
pub fn rough_span(seconds: u64) -> String {
    let units = [86_400, 3_600, 60];
    let unit = units.into_iter().find(|unit| seconds >= *unit).unwrap_or(1);
    format_time_span(seconds - seconds % unit)
}

/// Quotes a word for a shell if necessary.
pub fn shell_word(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:@=,+%".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_has_one_unit() {
        let now = 2_000_000;
        for (seconds, text) in [
            (0, "0s ago"),
            (59, "59s ago"),
            (119, "1min ago"),
            (13_000, "3h ago"),
            (400_000, "4d ago"),
        ] {
            assert_eq!(age(now - seconds, now), text);
        }
        assert_eq!(age(now + 5, now), "0s ago", "the clocks differ");
        assert_eq!(age(0, now), "");
    }

    #[test]
    fn long_lists_of_names_are_cut() {
        assert_eq!(names(&["a"]), "a");
        assert_eq!(names(&["a", "b"]), "a and b");
        assert_eq!(names(&["a", "b", "c"]), "a, b and c");
        assert_eq!(names(&["a", "b", "c", "d", "e"]), "a, b, c and 2 more");
    }
}
