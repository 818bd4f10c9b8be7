//! Moves without interruption: with `MoveOrder=start-first`, a unit keeps running on its old
//! machine until it is ready on the new one.
//!
//! The schedule only has the new machine. The old machine keeps the unit running although it is no
//! longer assigned there, and watches the state on the new machine.
//!
//! A unit with files stays on its old machine in the same way, until the new one has fetched them.

use crate::{Activity, Cluster, DesiredState, MachineId, UnitState};

/// How far the handover of a unit to another machine has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HandoverState {
    /// The unit is still scheduled to the old machine.
    NotReassigned,
    /// The unit is scheduled to another machine, and is not active there yet.
    Starting,
    /// The unit is active on the new machine, or is not to run at all. The old machine can stop it.
    Complete,
}

/// How far the handover of a unit from `old_machine` has come.
pub fn handover_state(cluster: &Cluster, unit: &str, old_machine: &MachineId) -> HandoverState {
    let record = cluster.units.get(unit);
    let Some(record) = record.filter(|record| record.desired == DesiredState::Launched) else {
        return HandoverState::Complete;
    };
    let Some(target) = cluster.targets.get(unit) else {
        return HandoverState::Complete;
    };
    if target == old_machine {
        return HandoverState::NotReassigned;
    }
    if record
        .requirements
        .as_ref()
        .is_some_and(|requirements| !requirements.start_first)
    {
        // a new version without the option waits until the old machine has stopped the unit
        return HandoverState::Complete;
    }
    let states = cluster.unit_states.get(unit);
    match states.and_then(|states| states.get(target)) {
        Some(state) if state.hash == record.hash && has_started(state) => HandoverState::Complete,
        _ => HandoverState::Starting,
    }
}

/// Whether a unit that leaves `old_machine` must wait for its new machine to fetch its files or
/// copy its volumes. A machine writes the unit file last, so a state with the unit's hash proves
/// that the fetch is complete.
pub fn awaits_fetch(cluster: &Cluster, unit: &str, old_machine: &MachineId) -> bool {
    let (Some(record), Some(target)) = (cluster.units.get(unit), cluster.targets.get(unit)) else {
        return false;
    };
    let needs_fetch = record
        .requirements
        .iter()
        .any(|requirements| requirements.needs_fetch());
    let state = cluster
        .unit_states
        .get(unit)
        .and_then(|states| states.get(target));
    let has_fetched = state.is_some_and(|state| {
        state.hash == record.hash && state.current_state != DesiredState::Inactive
    });
    let managed = record
        .requirements
        .iter()
        .filter_map(|requirements| requirements.managed_volumes());
    let mut volumes = managed.flat_map(|volumes| &volumes.names);
    let awaits_copy = volumes.any(|name| {
        let record = cluster.volumes.managed(name);
        record
            .is_some_and(|record| record.machine == *old_machine && !record.is_prepared_on(target))
    });
    let is_launched = record.desired == DesiredState::Launched;
    target != old_machine && ((needs_fetch && !has_fetched) || (awaits_copy && is_launched))
}

/// Whether the unit was started successfully. A unit that has already ended without an error counts
/// as well.
fn has_started(state: &UnitState) -> bool {
    let ended = matches!(state.activity(), Activity::Finished | Activity::Exited);
    let is_launched = state.current_state == DesiredState::Launched;
    is_launched && (ended || state.is_ready())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use unitfile::{UnitFile, UnitName};

    use super::*;
    use crate::{RecordChange, UnitRecord};

    const OLD: &str = "old";
    const NEW: &str = "new";

    fn machine(id: &str) -> MachineId {
        MachineId::parse(id).unwrap()
    }

    fn state(active: &str, starting: bool) -> UnitState {
        UnitState {
            active: active.to_owned(),
            sub: String::new(),
            starting,
            ..UnitState::running(UnitFile::default().hash())
        }
    }

    /// The state of a handover from `OLD`, where the unit is active, with the given records.
    fn handover(
        desired: DesiredState,
        target: Option<&str>,
        state_on_new: Option<UnitState>,
    ) -> HandoverState {
        let name = UnitName::parse("web.service").unwrap();
        let hash = UnitFile::default().hash();
        let state_on_old = Some(state("active", false));
        let mut cluster = Cluster::default();
        for change in [
            RecordChange::Unit(name.clone(), Some(UnitRecord::new(hash, desired))),
            RecordChange::Target(name.clone(), target.map(machine)),
            RecordChange::UnitState(name.clone(), machine(OLD), state_on_old),
            RecordChange::UnitState(name.clone(), machine(NEW), state_on_new),
        ] {
            cluster.apply(change);
        }
        handover_state(&cluster, "web.service", &machine(OLD))
    }

    fn handover_to_new(state_on_new: Option<UnitState>) -> HandoverState {
        handover(DesiredState::Launched, Some(NEW), state_on_new)
    }

    #[test]
    fn handover_is_complete_once_the_unit_has_started_on_the_new_machine() {
        let exited = state("inactive", false);
        for state_on_new in [state("active", false), exited] {
            assert_eq!(handover_to_new(Some(state_on_new)), HandoverState::Complete);
        }
    }

    #[test]
    fn handover_waits_while_the_unit_has_not_started_on_the_new_machine() {
        let only_loaded = UnitState {
            current_state: DesiredState::Loaded,
            ..state("inactive", false)
        };
        let other_file = UnitFile::parse(b"[Service]\nExecStart=/bin/true\n").unwrap();
        let with_previous_file = UnitState {
            hash: other_file.hash(),
            ..state("active", false)
        };
        for state_on_new in [
            None,
            Some(state("activating", true)),
            Some(state("inactive", true)),
            Some(state("failed", false)),
            Some(only_loaded),
            Some(with_previous_file),
        ] {
            assert_eq!(handover_to_new(state_on_new), HandoverState::Starting);
        }
    }

    #[test]
    fn handover_of_a_unit_that_is_not_to_run_is_complete() {
        for (desired, target) in [
            (DesiredState::Launched, None),
            (DesiredState::Inactive, None),
            (DesiredState::Loaded, Some(NEW)),
        ] {
            assert_eq!(handover(desired, target, None), HandoverState::Complete);
        }
        assert_eq!(
            handover_state(&Cluster::default(), "web.service", &machine(OLD)),
            HandoverState::Complete
        );
    }

    #[test]
    fn unit_that_is_still_scheduled_to_the_old_machine_is_not_reassigned() {
        let state = handover(DesiredState::Launched, Some(OLD), None);
        assert_eq!(state, HandoverState::NotReassigned);
    }
}
