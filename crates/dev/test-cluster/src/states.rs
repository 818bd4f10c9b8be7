//! The lines by which machines report the states of units.

use model::{DesiredState, Ending, RecordChange, UnitState};
use unitfile::Hash;

use crate::{TestCluster, machine_id, unit};

impl TestCluster {
    /// A machine reports that it runs a unit.
    pub(crate) fn runs(&mut self, machine: &str, name: &str) {
        let state = self.running(name);
        self.apply(RecordChange::UnitState(
            unit(name),
            machine_id(machine),
            Some(state),
        ));
    }

    /// A machine reports a running job (`Type=oneshot`).
    pub(crate) fn runs_job(&mut self, machine: &str, name: &str) {
        let state = UnitState {
            active: "activating".into(),
            sub: "start".into(),
            starting: true,
            ..self.running(name)
        };
        self.apply(RecordChange::UnitState(
            unit(name),
            machine_id(machine),
            Some(state),
        ));
    }

    /// A machine reports that a unit has become active just now.
    pub(crate) fn starts(&mut self, machine: &str, name: &str) {
        let state = UnitState {
            since: self.context.now.as_secs(),
            ..self.running(name)
        };
        self.apply(RecordChange::UnitState(
            unit(name),
            machine_id(machine),
            Some(state),
        ));
    }

    /// A machine reports that systemd keeps restarting a unit, whose health check has no verdict.
    pub(crate) fn crashes(&mut self, machine: &str, name: &str) {
        let state = UnitState {
            active: "activating".into(),
            sub: "auto-restart".into(),
            health: Some(model::Health {
                status: model::HealthStatus::Starting,
                ..model::Health::default()
            }),
            ..self.running(name)
        };
        let (name, machine) = (unit(name), machine_id(machine));
        self.apply(RecordChange::UnitState(name, machine, Some(state)));
    }

    /// A machine reports that systemd has skipped a unit.
    pub(crate) fn skips(&mut self, machine: &str, name: &str, condition: &str) {
        let state = UnitState {
            active: "inactive".into(),
            sub: "dead".into(),
            ending: Some(Ending::Skipped(condition.into())),
            ..self.running(name)
        };
        self.apply(RecordChange::UnitState(
            unit(name),
            machine_id(machine),
            Some(state),
        ));
    }

    /// A machine reports that it has stopped a unit, and has not started it again yet.
    pub(crate) fn between_runs(&mut self, machine: &str, name: &str) {
        let state = UnitState {
            active: "inactive".into(),
            sub: "dead".into(),
            current_state: DesiredState::Loaded,
            ..self.running(name)
        };
        let (name, machine) = (unit(name), machine_id(machine));
        self.apply(RecordChange::UnitState(name, machine, Some(state)));
    }

    /// A machine reports that it cannot start a unit before another machine has stopped it.
    pub(crate) fn waits_to_start(&mut self, machine: &str, name: &str) {
        let state = UnitState {
            active: "inactive".into(),
            sub: "dead".into(),
            current_state: DesiredState::Loaded,
            starting: true,
            problem: "another machine has not stopped it yet".into(),
            ..self.running(name)
        };
        self.apply(RecordChange::UnitState(
            unit(name),
            machine_id(machine),
            Some(state),
        ));
    }

    /// A machine reports that it cannot write a unit's file.
    pub(crate) fn unwritable(&mut self, machine: &str, name: &str) {
        let state = UnitState {
            load: "not-found".into(),
            active: "inactive".into(),
            sub: "dead".into(),
            current_state: DesiredState::Inactive,
            problem: "No space left on device".into(),
            unwritable: true,
            ..self.running(name)
        };
        self.apply(RecordChange::UnitState(
            unit(name),
            machine_id(machine),
            Some(state),
        ));
    }

    /// A machine reports that it cannot fetch the files of a unit that it does not have yet.
    pub(crate) fn cannot_fetch(&mut self, machine: &str, name: &str) {
        let state = UnitState {
            active: "inactive".into(),
            current_state: DesiredState::Inactive,
            problem: "No space left on device".into(),
            fetch_failed: true,
            ..self.running(name)
        };
        self.apply(RecordChange::UnitState(
            unit(name),
            machine_id(machine),
            Some(state),
        ));
    }

    pub(crate) fn running(&self, name: &str) -> UnitState {
        let unit = self.cluster.units.get(name);
        UnitState::running(unit.map_or(Hash::of(""), |unit| unit.hash))
    }
}
