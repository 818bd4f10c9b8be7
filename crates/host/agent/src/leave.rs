//! Stops all units of a machine that leaves the cluster, and releases what they hold.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use agent_plan::{Intents, LeaveLimits};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use model::MachineId;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::time::{timeout, timeout_at};
use unitfile::UnitName;

use crate::agent::{Agent, AgentError};
use crate::driver::Driver;
use crate::unit_files::ProvisionalUnits;

/// Time for releasing the claims of a unit that is down. If they are not released, they end some time
/// after the lease.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for recording runs. A job whose success is not recorded runs again on its next machine.
const RECORD_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for removing files after the deadline for the units.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);

/// What a unit does not need any more.
enum Release {
    /// It is about to stop, and has started on another machine.
    Addresses(UnitName),
    /// It is down.
    All(UnitName),
}

impl Agent {
    /// Stops all units within `limits`, and removes their files. Call this after [`Agent::run`] has
    /// ended.
    ///
    /// Running jobs may end, and units with `MoveOrder=start-first` keep running until another machine
    /// has started them. The latter needs the id of this machine; it is none if the machine is not a
    /// member of the cluster. `on_stopped` is called for each unit as soon as it is down.
    ///
    /// Returns the units that did not stop in time. Their files stay, and the next agent removes them
    /// unless its schedule has them. With [`LeaveLimits::keeps_files`], the result is empty.
    ///
    /// # Errors
    /// The receipts, which say which unit files fleetd has written, cannot be read.
    pub async fn leave(
        self: &Arc<Self>,
        machine: Option<&MachineId>,
        limits: LeaveLimits,
        on_stopped: impl FnMut(&UnitName),
    ) -> Result<BTreeSet<UnitName>, AgentError> {
        let (releases, to_release) = mpsc::unbounded_channel();
        let stop = self.remove_all_units(machine, limits, releases);
        let release = Box::pin(self.release_units(machine, to_release, on_stopped));
        tokio::select! {
            (stopped, ()) = async { tokio::join!(stop, release) } => stopped?,
            // keep the addresses of the units that still run from expiring
            () = self.addresses.renew_granted() => {}
        }
        if limits.keeps_files {
            return Ok(BTreeSet::new());
        }
        let left = self.files.scan()?.into_keys();
        let left = BTreeSet::from_iter(left.filter(|name| !name.is_template()));
        // a machine that has left gets no removal orders, so note these units for the next agent
        ProvisionalUnits::read(&self.files.directories).add(&left, self.registry.epoch());
        Ok(left)
    }

    /// Runs the agent's planner with the intent to remove every unit, until it is done or its
    /// deadline has passed. Sends a [`Release`] as soon as a unit no longer needs its addresses,
    /// and another when it is down.
    #[boxed::future]
    async fn remove_all_units<'a>(
        self: &'a Arc<Self>,
        machine: Option<&'a MachineId>,
        limits: LeaveLimits,
        releases: UnboundedSender<Release>,
    ) -> Result<(), AgentError> {
        let Ok(driver) = timeout(limits.stop, Driver::adopt(self, machine.cloned())).await else {
            tracing::warn!("cannot stop units: systemd does not answer");
            return Ok(());
        };
        let mut driver = driver?;
        let units = driver.machine.versions().map(|(name, _)| name.clone());
        let intents = Intents::leaving(units, limits);
        let (mut stopped, mut had_addresses) = (BTreeSet::new(), driver.machine.address_users());
        loop {
            let is_final = driver.act(&intents);
            let has_addresses = driver.machine.address_users();
            // sending cannot fail: the receiver lives longer
            for name in had_addresses.difference(&has_addresses) {
                let _ = releases.send(Release::Addresses(name.clone()));
            }
            for name in driver.machine.stopped_units() {
                let is_newly_down = stopped.insert(name.clone());
                if is_newly_down {
                    let _ = releases.send(Release::All(name.clone()));
                }
            }
            had_addresses = has_addresses;
            let deadline = driver.machine.leave_deadline().unwrap_or_default();
            let deadline = driver.clock.instant(deadline) + REMOVAL_TIMEOUT;
            let next = async {
                let news = driver.wait().await;
                driver.observe_news(news).await
            };
            if is_final || timeout_at(deadline, next).await.is_err() {
                return Ok(());
            }
        }
    }

    /// Records the runs of each unit that is down, and then lets other machines have it.
    async fn release_units(
        &self,
        machine: Option<&MachineId>,
        mut to_release: UnboundedReceiver<Release>,
        mut on_stopped: impl FnMut(&UnitName),
    ) {
        // stop recording runs after a failure, so that an outage delays only the first unit
        let mut are_records_reachable = true;
        let mut in_progress = FuturesUnordered::new();
        loop {
            let release = tokio::select! {
                Some(release) = to_release.recv() => release,
                Some(_) = in_progress.next() => continue,
                else => break,
            };
            if let Release::All(name) = &release {
                if are_records_reachable && let Some(id) = machine {
                    let flushed = timeout(RECORD_TIMEOUT, self.run_writer.flush(id)).await;
                    are_records_reachable = matches!(flushed, Ok(Ok(())));
                }
                on_stopped(name);
            }
            in_progress.push(timeout(RELEASE_TIMEOUT, self.release(release)));
        }
        if are_records_reachable && let Some(machine) = machine {
            let flush = self.run_writer.flush_with_lines(machine, self.systemd());
            let _ = timeout(RECORD_TIMEOUT, Box::pin(flush)).await;
        }
    }

    async fn release(&self, release: Release) {
        match release {
            Release::Addresses(name) => self.addresses.release_of(&name).await,
            Release::All(name) => {
                tokio::join!(self.fence.release(&name), self.addresses.release_of(&name));
            }
        }
    }
}
