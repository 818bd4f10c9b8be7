//! Decides whether the units that the guard has paused continue.
//!
//! The keeper of each volume asks the records who holds it. A unit continues if all its volumes have
//! stayed on this machine, and no other machine has its claim.
//!
//! The guard (the crate `fence-guard`) pauses the writers of replicated volumes when the machine's
//! lease ends. fleetd later *confirms* a unit, which lets it continue, or *revokes* it, which kills
//! it.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

use agent_plan::Failure;
use fence_guard::Resource;
use model::fence::{REPLICATED_STOP_TIME, stopped_after};
use model::volume::VolumeName;
use tokio::sync::watch;
use tokio::time::sleep;
use unitfile::UnitName;

use super::Fence;
use super::lease::time_left;
use crate::claims::unanswered;

/// The time between two looks at the guard's files: while nothing is paused, and otherwise.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
const SHORT_INTERVAL: Duration = Duration::from_millis(50);

/// For how long [`Fence::waive_lease`] has an effect.
const WAIVER_TIME: Duration = Duration::from_secs(10);

impl Fence {
    /// Returns what the guard has paused.
    pub fn paused(&self) -> watch::Receiver<BTreeSet<Resource>> {
        self.paused.subscribe()
    }

    /// Whether a unit is paused, or has continued a moment ago. A health check may have begun during the
    /// pause.
    pub(crate) fn was_paused(&self, name: &UnitName) -> bool {
        let unit = Resource::Unit(name.clone());
        self.guard.is_paused(&unit) || self.guard.is_confirmed(&unit, self.systemd.uptime())
    }

    /// Whether the processes of a unit must stand still.
    pub(crate) fn is_paused(&self, name: &UnitName) -> bool {
        self.guard.is_paused(&Resource::Unit(name.clone()))
    }

    /// Waits until a unit has continued or was killed.
    pub(crate) async fn await_end_of_pause(&self, name: &UnitName) {
        while self.is_paused(name) {
            sleep(SHORT_INTERVAL).await;
        }
    }

    /// Lets the guard kill all paused processes.
    pub fn give_up_paused(&self) {
        let paused = self.guard.paused();
        paused.keys().for_each(|resource| self.revoke(resource));
    }

    /// Lets volumes and their units do without the lease for some seconds. The caller must know that no
    /// other machine can take them over.
    pub fn waive_lease(&self, volumes: &[VolumeName]) {
        let volumes = Vec::from_iter(volumes.iter().map(Resource::volume));
        let is_open = |volume: &Resource| volumes.contains(volume) && self.is_open(volume);
        let until = self.systemd.uptime() + WAIVER_TIME;
        for resource in self.guard.resources() {
            let needed = self.guard.volumes_of(&resource);
            let uses_only_waived_volumes = || !needed.is_empty() && needed.iter().all(is_open);
            let is_waived = volumes.contains(&resource) || uses_only_waived_volumes();
            if is_waived && let Err(error) = self.guard.confirm(&resource, until) {
                tracing::warn!(%resource, %error, "cannot tell the guard that no lease is needed");
            }
        }
    }

    /// Whether the machine may write to a volume.
    pub(super) fn is_open(&self, volume: &Resource) -> bool {
        !self.guard.is_paused(volume) && self.guard.is_granted(volume)
    }

    /// Decides about a paused unit. It is revoked if this machine has lost one of its volumes, and
    /// stays paused while one of them is paused. With all volumes open, it is confirmed if this
    /// machine can claim it again, and revoked otherwise.
    async fn settle(&self, name: &UnitName) -> Result<(), Failure> {
        let unit = Resource::Unit(name.clone());
        let volumes = self.guard.volumes_of(&unit);
        if !volumes.iter().all(|volume| self.guard.is_granted(volume)) {
            self.revoke(&unit);
            return Ok(());
        }
        let membership = self.claims.membership()?;
        time_left(&membership)?;
        if !volumes.iter().all(|volume| self.is_open(volume)) {
            return Ok(());
        }
        let _change = self.change.lock().await;
        let limit = stopped_after(membership.ttl, REPLICATED_STOP_TIME);
        if membership.reclaim(name, limit).await.map_err(unanswered)? {
            self.claims.remember(name);
            self.confirm(&unit, &membership)
        } else {
            self.revoke(&unit);
            Ok(())
        }
    }
}

/// Follows the pauses for as long as the fence exists.
pub(super) async fn follow_pauses(fence: Weak<Fence>) {
    while let Some(fence) = fence.upgrade() {
        let mut paused = BTreeSet::new();
        if !fence.state.lock().resources.is_empty() {
            paused.extend(fence.guard.paused().into_keys());
        }
        fence
            .paused
            .send_if_modified(|known| std::mem::replace(known, paused.clone()) != paused);
        for resource in &paused {
            if let Resource::Unit(unit) = resource
                && !fence.guard.is_revoked(resource)
                && !fence.guard.is_confirmed(resource, fence.systemd.uptime())
                && let Err(failure) = fence.settle(unit).await
            {
                tracing::debug!(%unit, problem = failure.problem, "unit stays paused");
            }
        }
        drop(fence);
        let interval = if paused.is_empty() {
            IDLE_INTERVAL
        } else {
            SHORT_INTERVAL
        };
        sleep(interval).await;
    }
}
