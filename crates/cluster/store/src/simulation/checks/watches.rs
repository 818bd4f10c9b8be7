//! Checks the events of a watch against the history that all members agree on.

use std::fmt;

/// A change to a key, as a watch reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in super::super) struct WatchedChange {
    pub(in super::super) revision: i64,
    pub(in super::super) key: String,
    /// `None` if the key was deleted.
    pub(in super::super) value: Option<String>,
}

impl fmt::Display for WatchedChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.value.as_deref().unwrap_or("nothing");
        write!(f, "{}: {} = {value}", self.revision, self.key)
    }
}

/// Compares the events of a watch with the expected ones.
///
/// # Errors
/// The first difference: a duplicate, a wrong order, a gap, or an event that never happened.
pub(in super::super) fn check_watch(
    expected: &[WatchedChange],
    received: &[WatchedChange],
) -> Result<(), String> {
    for (position, change) in received.iter().enumerate() {
        if expected.get(position) == Some(change) {
            continue;
        }
        let before = &received[..position];
        let problem = match expected.get(position) {
            _ if before.contains(change) => "duplicate event",
            _ if !expected.contains(change) => "event that never happened",
            Some(missed) if received.contains(missed) => "wrong order",
            _ => "gap",
        };
        let previous = before.last().map(ToString::to_string);
        return Err(format!(
            "{problem} in a watch: {change}, after {}, expected {}",
            previous.as_deref().unwrap_or("its start"),
            expected
                .get(position)
                .map_or("nothing".to_owned(), ToString::to_string),
        ));
    }
    match expected.get(received.len()) {
        Some(missed) => Err(format!("gap at the end of a watch: {missed}")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(revisions: &[i64]) -> Vec<WatchedChange> {
        let change = |revision: &i64| WatchedChange {
            revision: *revision,
            key: "key".to_owned(),
            value: Some(revision.to_string()),
        };
        revisions.iter().map(change).collect()
    }

    /// Checks these revisions if 1 to 4 are expected.
    fn check(received: &[i64]) -> String {
        match check_watch(&changes(&[1, 2, 3, 4]), &changes(received)) {
            Ok(()) => "complete".to_owned(),
            Err(problem) => problem.split(" in a").next().unwrap_or_default().to_owned(),
        }
    }

    #[test]
    fn only_the_complete_history_in_order_is_accepted() {
        assert_eq!(check(&[1, 2, 3, 4]), "complete");
        assert_eq!(check(&[1, 3, 4]), "gap");
        assert_eq!(check(&[1, 2, 2, 3, 4]), "duplicate event");
        assert_eq!(check(&[1, 3, 2, 4]), "wrong order");
        assert_eq!(check(&[1, 2, 3, 4, 5]), "event that never happened");
        assert!(check(&[1, 2, 3]).starts_with("gap at the end"));
    }
}
