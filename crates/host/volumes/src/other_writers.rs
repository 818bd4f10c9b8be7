//! Names the processes outside of a volume's units that a planned operation affects.

use anyhow::{Context, Result};
use model::MachineId;
use model::volume::{Closing, OtherWriter, VolumeName};

use crate::keeper::events;
use crate::task::{Report, Task};
use crate::{Session, Volumes};

const MAX_ANSWER_BYTES: usize = 1 << 20;

impl Volumes {
    /// Asks a machine which processes would write to a volume after its units have stopped.
    ///
    /// # Errors
    /// The machine does not answer.
    #[boxed::future]
    pub async fn other_writers(
        &self,
        machine: &MachineId,
        name: &VolumeName,
    ) -> Result<Vec<OtherWriter>> {
        if *machine == self.machine {
            return self.find_other_writers(name).await;
        }
        let cluster = self
            .cluster
            .as_ref()
            .context("the cluster has no certificates")?;
        let request = Session::Writers(name.clone()).request()?;
        let response = cluster.request(machine, request, Vec::new()).await?;
        Ok(response.json(MAX_ANSWER_BYTES).await?)
    }

    pub(crate) async fn find_other_writers(&self, name: &VolumeName) -> Result<Vec<OtherWriter>> {
        let users = self.link.users.borrow().clone().unwrap_or_default();
        // the units that `MachineOf=` ties to the volume leave with it
        let units = users.iter().filter(|user| {
            crate::machine::uses(user, name) || !user.version.spec.requirements.peers.is_empty()
        });
        let units = units.map(|user| user.version.spec.names.systemd.clone());
        let task = Task::ListWriters(self.ledger.volume(name), units.collect());
        match task.run().await?.pop() {
            Some(Report::Writers(writers)) => Ok(writers),
            _ => Ok(Vec::new()),
        }
    }

    /// Records what the closing of a volume does to its other writers.
    pub(crate) async fn record_other_writers(
        &self,
        name: &VolumeName,
        writers: &[OtherWriter],
        closing: Closing,
    ) {
        let ended = closing.describe_ended(name, writers);
        for reason in ended
            .into_iter()
            .chain(closing.describe_surviving(name, writers))
        {
            tracing::warn!(volume = %name, reason, "processes outside of its units write to a volume");
            let event = events::of_other_writers(self, name, reason);
            // ignore a failure: without a majority, the warning in the log has to do
            let _ = self.registry.record_event(&self.machine, event).await;
        }
    }
}
