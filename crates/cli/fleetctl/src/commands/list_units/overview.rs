//! The list of units for people.

use model::text::age;
use model::{ActiveState, Activity};
use terminal::color::Color;
use terminal::format::{machine_id, with_names};

use super::row::{PENDING, Row};
use super::usage;
use crate::args::TableOptions;
use crate::listing::{Column, Listing};
use crate::timestamp;

const COLUMNS: [Column<Row>; 9] = [
    ("unit", |row, _| row.state.name.clone()),
    ("state", |row, _| state(row)),
    ("since", |row, _| age(row.since, timestamp::now() / 1000)),
    ("machine", |row, full| {
        machine_id(&row.state.machine_id, full)
    }),
    ("restarts", |row, _| match row.restarts {
        0 => String::new(),
        restarts => restarts.to_string(),
    }),
    ("address", |row, _| row.addresses.join(",")),
    ("memory", |row, _| usage::memory(row)),
    ("cpu", |row, _| usage::cpu(row)),
    ("reason", |row, full| with_names(&row.reason, full)),
];

/// Prints the rows, first those that need attention.
pub(super) fn print(mut rows: Vec<Row>, options: &TableOptions) {
    rows.sort_by_cached_key(|row| {
        let (state, color) = (&row.state, color(row));
        // red rows first, then yellow ones, then the rest
        let urgency = (color.is_none(), color != Some(Color::Red));
        (urgency, state.name.clone(), state.machine_id.clone())
    });
    Listing::new(&COLUMNS, options).show(&rows, color);
}

fn color(row: &Row) -> Option<Color> {
    match row.activity {
        Some(activity) if activity.needs_attention(&row.reason) => Some(Color::Red),
        Some(activity) if !activity.is_transitional() => None,
        _ => Some(Color::Yellow),
    }
}

/// The state as `systemctl status` shows it. An active unit that does not answer has its activity in
/// place of the sub state.
fn state(row: &Row) -> String {
    let (active, sub) = (
        &row.state.systemd_active_state,
        &row.state.systemd_sub_state,
    );
    let unready = row
        .activity
        .filter(|activity| row.has_check && *activity != Activity::Running);
    if let Some(activity) =
        unready.filter(|_| ActiveState::parse(active, sub) == ActiveState::Active)
    {
        format!("{active} ({activity})")
    } else if active == sub || active == PENDING {
        active.clone()
    } else {
        format!("{active} ({sub})")
    }
}
