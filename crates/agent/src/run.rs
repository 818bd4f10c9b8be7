//! The entry points of an agent: it starts units without the cluster, runs, and leaves.

use std::collections::BTreeSet;
use std::sync::Arc;

use fleet::MachineId;
use registry::Membership;
use systemd::Systemd;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use unitfile::UnitName;

use crate::agent::{Agent, AgentError};
use crate::file_batch::{FileBatch, FileChange};
use crate::isolation;
use crate::last_schedule::keep_last_schedule;
use crate::leave::{Departure, LeaveLimits};
use crate::reconciler::Reconciler;
use crate::task_result::TaskResult;

impl<S: Systemd> Agent<S> {
    /// Starts the units of the last schedule that can run on no other machine than this one, apart from
    /// those that fleetd has started since the machine booted. Call this before [`Agent::run`], which
    /// adopts them.
    ///
    /// # Errors
    /// The notes about unit files cannot be read.
    pub async fn start_isolated(&self, machine: &MachineId) -> Result<(), AgentError> {
        let batch = isolation::batch(&self.files, machine)?;
        if batch.is_empty() {
            return Ok(());
        }
        let units: Vec<UnitName> = batch.starts.keys().cloned().collect();
        tracing::warn!(
            ?units,
            "cannot reach the cluster's store: starting the units that can run on no other machine"
        );
        let prepared = Box::pin(batch.apply(self)).await;
        isolation::start(&self.jobs(), units, prepared).await;
        Ok(())
    }

    /// Runs the units of this machine until the future is dropped, which stops no unit.
    ///
    /// `memberships` holds the machine's current membership. While its lease is lost, units run on
    /// and changes wait for the next membership.
    ///
    /// # Errors
    /// The notes of an earlier agent cannot be read. Without them, its units would run unattended.
    pub async fn run(
        self: &Arc<Self>,
        memberships: watch::Receiver<Membership>,
    ) -> Result<(), AgentError> {
        self.fence.set_membership(memberships.borrow().clone());
        let mut reconciler = Reconciler::adopt(self, memberships.clone()).await?;
        self.liveness.set_reconciler(reconciler.result_sender());
        let read_files = || self.files.read_all();
        let machine = memberships.borrow().machine.id.clone();
        let last_schedule =
            keep_last_schedule(&self.files, machine.clone(), reconciler.assigned_units());
        let publisher = self.publisher.run(memberships.clone(), read_files);
        let mut fences = JoinSet::new();
        fences.spawn(Arc::clone(self).keep_fences(memberships.clone(), reconciler.result_sender()));
        tokio::join!(
            Box::pin(reconciler.run()),
            Box::pin(publisher),
            fences.join_all(),
            Box::pin(last_schedule),
            Box::pin(self.run_writer.run(&machine, self.systemd())),
            self.revision_file.keep_saved(&self.registry, memberships),
            self.own_units.release_names()
        );
        Ok(())
    }

    /// Stops all units within `limits`, and removes their files. Call this after [`Agent::run`] has
    /// ended.
    ///
    /// Running jobs may end, and units with `MoveOrder=start-first` run on until another machine has
    /// started them. The latter needs the id of this machine; it is none if the machine is not a member
    /// of the cluster. `on_stopped` is called for each unit as soon as it is down.
    ///
    /// Returns the units that did not stop in time. Their files stay, and the next agent deals with
    /// them.
    ///
    /// # Errors
    /// The notes about unit files cannot be read.
    pub async fn leave(
        &self,
        machine: Option<&MachineId>,
        limits: LeaveLimits,
        mut on_stopped: impl FnMut(&UnitName),
    ) -> Result<BTreeSet<UnitName>, AgentError> {
        let files = self.files.scan()?.into_keys();
        // the files of templates are removed with those of the units
        let (templates, units): (BTreeSet<UnitName>, BTreeSet<UnitName>) =
            files.partition(UnitName::is_template);
        let mut batch = FileBatch {
            removals: Vec::from_iter(templates),
            ..FileBatch::default()
        };
        let departure = Departure {
            jobs: self.jobs(),
            registry: &self.registry,
            fence: &self.fence,
            addresses: &self.addresses,
            run_writer: &self.run_writer,
        };
        let on_stopped = |name: &UnitName| {
            on_stopped(name);
            batch.removals.push(name.clone());
        };
        Box::pin(departure.stop(machine, units.clone(), limits, on_stopped)).await;
        let changes = Box::pin(batch.apply(self)).await.changes;
        let is_removed =
            |name: &UnitName| matches!(changes.get(name), Some(Ok(FileChange::Removed)));
        Ok(units.into_iter().filter(|name| !is_removed(name)).collect())
    }

    /// Extends the time of fenced units and addresses with the lease. It needs a task of its own,
    /// because the reconciler's task waits for the disk.
    async fn keep_fences(
        self: Arc<Self>,
        memberships: watch::Receiver<Membership>,
        results: mpsc::UnboundedSender<TaskResult>,
    ) {
        tokio::join!(
            Box::pin(
                self.fence
                    .keep_lease_timer_armed(memberships.clone(), results.clone())
            ),
            Box::pin(self.addresses.run(memberships, results)),
        );
    }
}
