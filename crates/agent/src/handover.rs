//! Follows units that another machine must start before they are stopped here
//! (`MoveOrder=start-first`).

use std::collections::BTreeMap;
use std::time::Duration;

use fleet::MachineId;
use fleet::handover::{HandoverState, handover_state};
use registry::{RecordKind, Registry};
use unitfile::UnitName;

use crate::failure::with_causes;

/// Pause between two checks of the other machines.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Returns how far other machines are with units that run on `machine`, which is this one. The
/// result is empty if etcd does not answer.
pub(crate) async fn handover_states(
    registry: &Registry,
    machine: &MachineId,
    units: Vec<UnitName>,
) -> BTreeMap<UnitName, HandoverState> {
    let cluster = match registry.unit_snapshot(&units).await {
        Ok(snapshot) => snapshot.cluster,
        Err(error) => {
            tracing::debug!(error = %with_causes(&error), "cannot check handovers");
            return BTreeMap::new();
        }
    };
    let state = |unit: UnitName| {
        let state = handover_state(&cluster, unit.as_str(), machine);
        (unit, state)
    };
    units.into_iter().map(state).collect()
}

/// Whether another machine leads, and has not recorded that `machine` leaves. It may be dead, and then
/// leads until its lease ends.
pub(crate) async fn is_leader_unaware(registry: &Registry, machine: &MachineId) -> bool {
    let kinds = [RecordKind::Leader, RecordKind::LostMachines];
    registry.snapshot(&kinds).await.is_ok_and(|cluster| {
        !cluster.lost_machines.contains_key(machine)
            && cluster.leader.is_some_and(|leader| leader != *machine)
    })
}
