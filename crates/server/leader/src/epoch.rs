//! Begins a new epoch of the schedule after records were lost or rolled back.
//!
//! The machines notice a rollback by themselves: they keep their units running, ignore the
//! schedule, and register with the epoch that they require. The leader waits until all machines
//! have reported their units, restores the records from these reports, and decides the schedule
//! again.

use std::time::Duration;

use model::rollout::RolloutStep;
use model::{Cluster, Machine, UnitRecord};
use operations::cancel_deployment;
use records::{Leadership, Mirror, Precondition, Registry, UnitWrite, WriteOutcome};
use scheduler::{Noticed, Recovery, recover};
use tokio::time::{Instant, timeout_at};
use unitfile::UnitName;

use crate::clock::Clock;
use crate::end_reason::EndReason;

/// After a restore, each fleetd must find the new store, restart and copy it, however short its lease is.
pub(crate) const MIN_SETTLE_TIME: Duration = Duration::from_secs(9);

/// The epoch that must begin; none if all machines follow their schedules.
///
/// The epoch can be the current one: a machine also ignores its schedule if the record of the
/// schedule's epoch was overwritten.
pub(crate) fn required(cluster: &Cluster, current_epoch: u64) -> Option<u64> {
    let machines = || cluster.machines.values();
    let required_epoch = machines().map(|machine| machine.min_epoch).max()?;
    let ignores_schedule = |machine: &Machine| {
        let scheduled_epoch = cluster.scheduled_epochs.get(&machine.id);
        scheduled_epoch.is_some_and(|epoch| *epoch < machine.min_epoch)
    };
    let is_required = required_epoch > current_epoch || machines().any(ignores_schedule);
    is_required.then_some(required_epoch.max(current_epoch))
}

/// Begins an epoch. `settle_time` is how long the machines may take to register again and to report
/// their units.
pub(crate) async fn begin(
    registry: &Registry,
    leadership: &mut Leadership,
    mirror: &mut Mirror,
    epoch: u64,
    settle_time: Duration,
) -> Result<(), EndReason> {
    tracing::warn!(
        epoch,
        ?settle_time,
        "the cluster's store was lost or rolled back; units keep running while machines report them"
    );
    let noticed = Noticed::of(mirror.cluster());
    let noticed_at = noticed.revision;
    let settled = Instant::now() + settle_time;
    while timeout_at(settled, mirror.changed()).await.is_ok() {}
    let Recovery { units, changes } = recover(mirror.cluster(), &noticed);
    for (unit, record) in &units {
        restore_unit(registry, mirror.cluster(), unit, record, noticed_at).await?;
    }
    cancel_deployments(leadership, mirror.cluster(), noticed_at).await?;
    cancel_rollouts(leadership, mirror.cluster(), noticed_at).await?;
    leadership.commit(&changes).await?;
    leadership.begin_epoch(epoch).await?;
    for (unit, machine, _) in mirror.cluster().orphans() {
        tracing::warn!(
            %unit,
            %machine,
            "unit runs without a record; \"fleetctl import --from-machines\" restores the record, \
             \"fleetctl destroy\" removes the unit"
        );
    }
    tracing::info!(epoch, restored = units.len(), "new epoch has begun");
    Ok(())
}

/// Ends the unfinished deployments of the restored records: they may have ended long ago, and would
/// undo later ones.
async fn cancel_deployments(
    leadership: &Leadership,
    cluster: &Cluster,
    noticed_at: i64,
) -> Result<(), EndReason> {
    let (reason, now) = ("the cluster's store was restored", Clock::start().now());
    let restored = cluster
        .sets
        .iter()
        .filter(|(_, record)| record.revision <= noticed_at);
    for step in restored.filter_map(|(set, record)| cancel_deployment(set, record, reason, now)) {
        leadership.advance_deployment(&step).await?;
        tracing::warn!(set = %step.set, "cancelled a deployment of the restored store");
    }
    Ok(())
}

/// Deletes the unfinished rollouts of the restored records: they may have ended long ago, and would
/// restart units.
async fn cancel_rollouts(
    leadership: &Leadership,
    cluster: &Cluster,
    noticed_at: i64,
) -> Result<(), EndReason> {
    for (service, rollout) in &cluster.rollouts {
        if rollout.is_active() && rollout.revision <= noticed_at {
            let deletion = RolloutStep::deletion(service, rollout.revision);
            leadership.advance_rollout(&deletion, cluster).await?;
            tracing::warn!(%service, "cancelled a rollout of the restored store");
        }
    }
    Ok(())
}

/// Writes the record of a unit as its machine has reported it, unless a client has written the unit
/// after the rollback was noticed.
async fn restore_unit(
    registry: &Registry,
    cluster: &Cluster,
    unit: &UnitName,
    record: &UnitRecord,
    noticed_at: i64,
) -> Result<(), EndReason> {
    let stored = registry.unit_snapshot(std::slice::from_ref(unit)).await?;
    let revision = match stored.revisions.get(unit) {
        Some(&revision) if revision <= noticed_at => revision,
        _ => return Ok(()),
    };
    let write = UnitWrite {
        name: unit.clone(),
        record: record.clone(),
        file: cluster.files.get(&record.hash).map(|record| &*record.file),
        precondition: Precondition::Revision(revision),
        machine: None,
    };
    let outcomes = registry.put_units(&[write]).await?;
    if let [WriteOutcome::Written(_)] = outcomes.as_slice() {
        tracing::info!(%unit, desired = %record.desired, "restored unit from its machine");
    }
    Ok(())
}
