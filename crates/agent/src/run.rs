//! Runs the tasks of an agent: the reconciler, the publisher, and the lease timer.

use std::sync::Arc;

use registry::Membership;
use systemd::Systemd;
use tokio::sync::watch;

use crate::agent::{Agent, AgentError};
use crate::reconciler::Reconciler;

impl<S: Systemd> Agent<S> {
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
        let mut reconciler = Reconciler::adopt(self, memberships.clone()).await?;
        self.liveness.set_reconciler(reconciler.result_sender());
        let read_files = || self.files.read_all();
        let machine = memberships.borrow().machine.id.clone();
        let last_schedule = self.keep_last_schedule(machine.clone(), reconciler.assigned_units());
        let publisher = self.publisher.run(memberships.clone(), read_files);
        let addresses = self.keep_addresses(memberships.clone(), reconciler.result_sender());
        let lease_timer = self.keep_lease_timer_armed(memberships, reconciler.result_sender());
        tokio::join!(
            Box::pin(reconciler.run()),
            Box::pin(publisher),
            Box::pin(lease_timer),
            Box::pin(addresses),
            Box::pin(last_schedule),
            Box::pin(self.run_writer.run(&machine, &self.systemd)),
            self.release_names()
        );
        Ok(())
    }
}
