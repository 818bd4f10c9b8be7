//! A unit on one machine, or on none: the element of lists and of the map.

use api_types::v2::{MachineUnitState, UnitStatus};
use maud::Markup;
use model::{Activity, DesiredState};

use crate::links::unit_link;
use crate::machine_index::MachineIndex;
use crate::widgets::{self, Health, ago, excerpt};

/// How many seconds a unit counts as a problem after it was restarted.
const RECENT_RESTART: u64 = 300;

#[derive(Debug, Clone, Copy)]
pub(crate) struct UnitRow<'a> {
    pub(crate) name: &'a str,
    /// The ID of the machine; empty if there is none.
    pub(crate) machine: &'a str,
    pub(crate) is_global: bool,
    pub(crate) health: Health,
    pub(crate) state: &'static str,
    /// Why the unit is not running; empty if it is, or if the reason is unknown.
    pub(crate) reason: &'a str,
    /// Since when the unit has this state, in seconds since the Unix epoch; 0 if that is unknown.
    pub(crate) since: u64,
}

/// Returns at least one row for each unit: problems first, then by name.
pub(crate) fn rows<'a>(
    units: impl IntoIterator<Item = &'a UnitStatus>,
    now: u64,
) -> Vec<UnitRow<'a>> {
    let mut rows = Vec::new();
    for unit in units {
        rows.extend(
            unit.states
                .iter()
                .map(|state| UnitRow::reported(unit, state, now)),
        );
        if unit.states.is_empty() || !unit.pending_reason.is_empty() {
            rows.push(UnitRow::unreported(unit));
        }
    }
    rows.sort_by_cached_key(|row| (row.health.min(Health::Good), natural_order(row.name)));
    rows
}

/// A key that sorts `web@2` before `web@10`.
pub(crate) fn natural_order(name: &str) -> (&str, usize, &str) {
    let (text, rest) = name.split_at(
        name.find(|char: char| char.is_ascii_digit())
            .unwrap_or(name.len()),
    );
    (
        text,
        rest.bytes().take_while(u8::is_ascii_digit).count(),
        rest,
    )
}

pub(crate) fn is_template(name: &str) -> bool {
    unitfile::UnitName::parse(name).is_ok_and(|name| name.is_template())
}

impl<'a> UnitRow<'a> {
    fn reported(unit: &'a UnitStatus, state: &'a MachineUnitState, now: u64) -> Self {
        let (activity, reason) = (state.activity(), state.reason());
        let was_restarted =
            state.all_restarts() > 0 && now.saturating_sub(state.since) < RECENT_RESTART;
        let (health, name, reason) = match activity {
            _ if is_template(&unit.name) && reason.is_empty() => (Health::Idle, "template", ""),
            _ if activity.needs_attention(reason) => (Health::Bad, activity.as_str(), reason),
            Activity::Starting if unit.job => (Health::Busy, "running", reason),
            _ if activity.is_transitional() => (Health::Busy, activity.as_str(), reason),
            Activity::Running if was_restarted => (Health::Warning, "restarted", &*state.crash),
            Activity::Running => match state.failed_checks().filter(|it| it.are_frequent()) {
                Some(failed) => (Health::Warning, "failing checks", &*failed.output),
                None => (Health::Good, activity.as_str(), reason),
            },
            _ => (Health::Idle, activity.as_str(), reason),
        };
        UnitRow {
            name: &unit.name,
            machine: &state.machine_id,
            is_global: unit.global,
            health,
            state: name,
            reason,
            since: state.activity_since(),
        }
    }

    fn unreported(unit: &'a UnitStatus) -> Self {
        let (health, state) = match unit.desired_state.known() {
            _ if is_template(&unit.name) => (Health::Idle, "template"),
            Some(DesiredState::Inactive) => (Health::Idle, "inactive"),
            _ if unit.skipped => (Health::Warning, "skipped"),
            _ if unit.pending_reason.is_empty() => (Health::Busy, "scheduling"),
            _ => (Health::Bad, "pending"),
        };
        UnitRow {
            name: &unit.name,
            machine: &unit.machine_id,
            is_global: unit.global,
            health,
            state,
            reason: &unit.pending_reason,
            since: 0,
        }
    }

    pub(crate) fn badge(&self) -> Markup {
        self.health.badge(self.state)
    }
}

/// The rows as a table, or the text `empty`.
pub(crate) fn table(
    rows: &[UnitRow<'_>],
    machines: &MachineIndex,
    now: u64,
    empty: &str,
) -> Markup {
    let cells = rows.iter().map(|row| {
        [
            unit_link(row.name),
            row.badge(),
            machines.link(row.machine),
            ago(row.since, now),
            excerpt(&machines.reason(row.reason)),
        ]
    });
    widgets::table(
        ["Unit", "State", "Machine", "Since", "Reason"],
        cells,
        empty,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unit(name: &str, activity: Activity, restarts: u64) -> UnitStatus {
        let state = MachineUnitState {
            activity: activity.into(),
            restarts,
            since: 1000,
            ..MachineUnitState::default()
        };
        UnitStatus {
            name: name.to_owned(),
            states: vec![state],
            ..UnitStatus::default()
        }
    }

    #[test]
    fn problems_come_first_and_a_restart_is_one_for_a_while() {
        let units = [
            unit("a@10.service", Activity::Running, 0),
            unit("a@2.service", Activity::Finished, 0),
            unit("b.service", Activity::Running, 3),
            unit("c.service", Activity::Stopped, 0),
        ];
        let states = |now| Vec::from_iter(rows(&units, now).iter().map(|row| row.state));
        assert_eq!(
            states(1010),
            ["stopped", "restarted", "finished", "running"]
        );
        assert_eq!(states(2000), ["stopped", "finished", "running", "running"]);
    }
}
