//! Runs an agent for as long as its machine is a member of the cluster.

use std::sync::Arc;

use records::Membership;
use tokio::sync::watch;

use crate::agent::{Agent, AgentError};
use crate::last_schedule::keep_last_schedule;
use crate::reconciler::Reconciler;

impl Agent {
    /// Runs the units of this machine until the future is dropped, which stops no unit.
    ///
    /// `memberships` holds the machine's current membership. While its lease is lost, units keep running
    /// and changes wait for the next membership.
    ///
    /// # Errors
    /// The receipts of an earlier agent cannot be read. Without them, its units would run unattended.
    #[boxed::future]
    pub async fn run(
        self: Arc<Self>,
        memberships: watch::Receiver<Membership>,
    ) -> Result<(), AgentError> {
        self.claims.follow(memberships.clone());
        self.fence.follow_lease(memberships.clone());
        let mut reconciler = Reconciler::adopt(&self, memberships.clone()).await?;
        self.liveness.set_reconciler(reconciler.result_sender());
        let read_files = || self.files.read_all();
        let machine = memberships.borrow().machine.id.clone();
        let last_schedule =
            keep_last_schedule(&self.files, machine.clone(), reconciler.units_to_save());
        let publisher = self.publisher.run(memberships.clone(), read_files);
        tokio::join!(
            Box::pin(reconciler.run()),
            Box::pin(publisher),
            Box::pin(last_schedule),
            Box::pin(self.run_writer.run(&machine, self.systemd())),
            self.revision_file.keep_saved(&self.registry, memberships),
            Box::pin(self.follow_podman()),
            Box::pin(self.restore_credentials()),
            self.own_units.release_names()
        );
        Ok(())
    }
}
