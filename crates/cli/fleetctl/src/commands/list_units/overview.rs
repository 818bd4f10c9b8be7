//! The list of units for people.

use std::time::{SystemTime, UNIX_EPOCH};

use model::text::age;
use model::{ActiveState, Activity};
use terminal::color::Color;
use terminal::format::{machine_id, or_dash, with_names};
use terminal::terminal_table;

use super::row::{PENDING, Row};
use super::usage;

/// Prints the rows, first those that need attention.
pub(super) fn print(mut rows: Vec<Row>, full: bool) {
    rows.sort_by_cached_key(|row| {
        let state = &row.state;
        (severity(row), state.name.clone(), state.machine_id.clone())
    });
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs();
    let rows = rows.into_iter().map(|row| terminal_table::Row {
        color: match severity(&row) {
            Severity::Failed => Some(Color::Red),
            Severity::Pending => Some(Color::Yellow),
            Severity::Good => None,
        },
        cells: vec![
            row.state.name.clone(),
            state(&row),
            age(row.since, now),
            match row.state.machine_id.as_str() {
                "" => or_dash(""),
                id => machine_id(id, full),
            },
            match row.restarts {
                0 => String::new(),
                restarts => restarts.to_string(),
            },
            row.addresses.join(","),
            usage::memory(&row),
            usage::cpu(&row),
            with_names(&row.reason, full),
        ],
    });
    terminal_table::print(
        &[
            "UNIT", "STATE", "SINCE", "MACHINE", "RESTARTS", "ADDRESS", "MEMORY", "CPU", "REASON",
        ],
        rows.collect(),
    );
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    Failed,
    Pending,
    Good,
}

fn severity(row: &Row) -> Severity {
    match row.activity {
        None => Severity::Pending,
        Some(activity) if activity.needs_attention(&row.reason) => Severity::Failed,
        Some(activity) if activity.is_transitional() => Severity::Pending,
        Some(_) => Severity::Good,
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
        .filter(|it| row.has_check && *it != Activity::Running);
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
