//! Summarizes large batches of events.

use std::collections::BTreeMap;

use super::{Event, EventKind};
use crate::MachineId;

/// Batches of more events than this are summarized.
pub const MAX_UNSUMMARIZED: usize = 300;

/// How many summaries keep their reason. Further events are only grouped by kind.
const MAX_SUMMARIES: usize = 100;

/// What the events behind one summary have in common.
type GroupKey = (EventKind, Option<MachineId>, String);

/// Replaces events of the same kind, from the same machine and with the same reason by one event
/// that counts them. The result is short, however many events there are.
pub fn summarize(events: Vec<Event>) -> Vec<Event> {
    let mut index_by_group: BTreeMap<GroupKey, usize> = BTreeMap::new();
    let mut summaries: Vec<Event> = Vec::new();
    for mut event in events {
        let mut group = (event.kind, event.from_machine.clone(), event.reason.clone());
        if summaries.len() >= MAX_SUMMARIES && !index_by_group.contains_key(&group) {
            event.reason = "for several reasons".to_owned();
            group = (event.kind, None, String::new());
        }
        match index_by_group.get(&group) {
            Some(&index) => add(&mut summaries[index], &event),
            None => {
                index_by_group.insert(group, summaries.len());
                summaries.push(event);
            }
        }
    }
    summaries
}

/// Counts an event in a summary, and clears the fields in which the two differ.
fn add(summary: &mut Event, event: &Event) {
    summary.count += event.count;
    summary.time = summary.time.max(event.time);
    clear_if_different(&mut summary.unit, &event.unit);
    clear_if_different(&mut summary.machine, &event.machine);
    clear_if_different(&mut summary.from_machine, &event.from_machine);
}

fn clear_if_different<T: PartialEq>(value: &mut Option<T>, other: &Option<T>) {
    if value != other {
        *value = None;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use unitfile::UnitName;

    use super::*;

    fn moved(unit: usize, machine: &str, reason: &str) -> Event {
        let unit = UnitName::parse(&format!("u{unit}.service")).unwrap();
        let machine = MachineId::parse(machine).unwrap();
        let event = Event::new(EventKind::Moved)
            .for_unit(&unit)
            .on_machine(&machine)
            .with_reason(reason);
        Event {
            from_machine: Some(MachineId::parse("lost").unwrap()),
            ..event
        }
    }

    #[test]
    fn events_with_the_same_reason_are_counted() {
        let mut events: Vec<Event> = (0..1_000)
            .map(|n| moved(n, &format!("m{}", n % 9), "machine lost"))
            .collect();
        events.push(moved(7, "m7", "not desired"));
        let summaries = summarize(events);
        assert_eq!(summaries.len(), 2);
        let (lost, not_desired) = (&summaries[0], &summaries[1]);
        assert_eq!(
            (lost.count, &lost.unit, &lost.machine),
            (1_000, &None, &None)
        );
        assert_eq!(lost.from_machine, Some(MachineId::parse("lost").unwrap()));
        assert_eq!(
            (not_desired.count, not_desired.reason.as_str()),
            (1, "not desired")
        );
        assert!(not_desired.unit.is_some(), "a single event keeps its unit");
    }

    #[test]
    fn number_of_summaries_is_bounded() {
        let events = (0..5_000).map(|n| moved(n, "m1", &format!("reason {n}")));
        let summaries = summarize(events.collect());
        assert_eq!(summaries.len(), MAX_SUMMARIES + 1);
        let count: usize = summaries.iter().map(|event| event.count).sum();
        assert_eq!(count, 5_000);
        assert_eq!(summaries[MAX_SUMMARIES].reason, "for several reasons");
    }
}
