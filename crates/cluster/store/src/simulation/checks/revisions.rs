//! Checks the revisions that clients were told: each write has its own, and they follow real time.

use std::collections::BTreeMap;

use super::super::history::{Moment, Operation};

/// Checks the operations on all keys.
///
/// # Errors
/// A description of two operations that contradict each other.
pub(in super::super) fn check_revisions<'a>(
    history: impl Iterator<Item = &'a Operation>,
) -> Result<(), String> {
    let finished: Vec<(Moment, &Operation)> = history
        .filter_map(|operation| Some((operation.returned?, operation)))
        .collect();
    let calls = finished
        .iter()
        .map(|(_, operation)| (operation.called, *operation));
    let mut events: Vec<(Moment, &Operation)> = calls.chain(finished.iter().copied()).collect();
    events.sort_by_key(|(moment, _)| *moment);

    let mut writes: BTreeMap<i64, &Operation> = BTreeMap::new();
    // the operation with the highest revision that has returned, at each call and now
    let mut latest_at_call: BTreeMap<Moment, &Operation> = BTreeMap::new();
    let mut latest: Option<&Operation> = None;
    for (moment, operation) in events {
        if moment == operation.called {
            latest_at_call.extend(latest.map(|latest| (moment, latest)));
            continue;
        }
        let has_written = operation.has_written() == Some(true);
        if let Some(earlier) = latest_at_call.get(&operation.called) {
            let is_later = if has_written {
                operation.revision > earlier.revision
            } else {
                operation.revision >= earlier.revision
            };
            if !is_later {
                return Err(format!("the revision goes back\n{earlier}\n{operation}"));
            }
        }
        if has_written && let Some(other) = writes.insert(operation.revision, operation) {
            return Err(format!(
                "two writes have one revision\n{other}\n{operation}"
            ));
        }
        if latest.is_none_or(|latest| latest.revision < operation.revision) {
            latest = Some(operation);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::super::history::Effect;
    use super::*;

    fn operation(called: u64, returned: u64, effect: Effect, revision: i64) -> Operation {
        let moment = |number| Moment {
            number,
            time: Duration::from_secs(number),
        };
        Operation {
            client: 0,
            member: "m0".to_owned(),
            effect,
            found: None,
            revision,
            called: moment(called),
            returned: Some(moment(returned)),
        }
    }

    fn is_valid(history: &[Operation]) -> bool {
        check_revisions(history.iter()).is_ok()
    }

    #[test]
    fn revisions_follow_real_time() {
        let write = |called, returned, revision| {
            operation(
                called,
                returned,
                Effect::Set(Some(revision as u64)),
                revision,
            )
        };
        let read = |called, returned, revision| operation(called, returned, Effect::None, revision);
        assert!(is_valid(&[write(1, 4, 3), write(2, 3, 2), read(5, 6, 3)]));
        assert!(!is_valid(&[write(1, 2, 3), write(3, 4, 2)]), "goes back");
        assert!(!is_valid(&[write(1, 3, 2), write(2, 4, 2)]), "not unique");
        assert!(!is_valid(&[write(1, 2, 3), read(3, 4, 2)]), "stale read");
    }
}
