//! The event of a changed cordon.

use super::{Event, EventKind};
use crate::{Cordon, MachineId, format_time_span};

impl Event {
    /// A machine was cordoned, drained or, with `None`, uncordoned.
    pub fn of_cordon(machine: &MachineId, cordon: Option<&Cordon>, author: &str) -> Event {
        with_author(cordon_event(machine, cordon), author)
    }
}

/// Names the operator before the reason, whose end may be cut off.
fn with_author(event: Event, author: &str) -> Event {
    let reason = match (author, event.reason.as_str()) {
        ("", _) => return event,
        (author, "") => format!("by {author}"),
        (author, reason) => format!("by {author}; {reason}"),
    };
    event.with_reason(reason)
}

/// Describes a cordon, such as "2 units at a time, units retained for 10min: kernel update".
fn cordon_event(machine: &MachineId, cordon: Option<&Cordon>) -> Event {
    let Some(cordon) = cordon else {
        return Event::new(EventKind::Uncordoned).on_machine(machine);
    };
    let kind = match cordon.drain {
        None => EventKind::Cordoned,
        Some(_) => EventKind::Draining,
    };
    let mut terms = Vec::new();
    match cordon.drain {
        None => {}
        Some(u32::MAX) => terms.push("all units at once".to_owned()),
        Some(1) => terms.push("one unit at a time".to_owned()),
        Some(max) => terms.push(format!("{max} units at a time")),
    }
    if !cordon.grace.is_zero() {
        let grace = format_time_span(cordon.grace.as_secs());
        terms.push(format!("units retained for {grace} while it is lost"));
    }
    let reason = match (terms.is_empty(), cordon.reason.is_empty()) {
        (true, _) => cordon.reason.clone(),
        (false, true) => terms.join(", "),
        (false, false) => format!("{}: {}", terms.join(", "), cordon.reason),
    };
    Event::new(kind).on_machine(machine).with_reason(reason)
}
