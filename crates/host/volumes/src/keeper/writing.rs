//! Opens a volume for writing, and closes it.

use anyhow::{Result, ensure};
use volume_plan::Stamp;

use super::Keeper;
use crate::images;
use crate::machine::Shared;
use crate::task::{Report, Task};

impl Keeper {
    /// See [`Situation::is_open`](volume_plan::Situation::is_open). The permit is removed before a
    /// directory is closed, so an existing permit shows that an earlier fleetd has left the
    /// directory open.
    pub(super) fn is_open(&self) -> bool {
        self.volumes.fence.guards_volume(&self.name)
            && (self.has_opened || Shared::is_permitted(&self.name))
    }

    /// Puts the directory under the guard. It first asks the store who the holder is, because the
    /// watch may not have delivered a failover since the previous lease.
    pub(super) async fn put_under_guard(&mut self) -> Result<()> {
        self.has_opened = false;
        let (volumes, name) = (&self.volumes, &self.name);
        let membership = volumes.membership()?;
        let records = volumes.read_volume(name).await?.volumes;
        let own = records
            .managed(name)
            .filter(|record| record.machine == volumes.machine);
        ensure!(
            own.map(Stamp::of) == volumes.ledger.get(name).custody.held,
            "another machine has taken it"
        );
        let directory = images::root(name).join(images::LIVE);
        Ok(volumes
            .fence
            .guard_volume(name, &directory, &membership)
            .await?)
    }

    /// Ends all that still writes to the directory after its units have stopped.
    pub(super) async fn close(&mut self) -> Result<()> {
        self.has_opened = false;
        let (volumes, name) = (&self.volumes, &self.name);
        volumes.fence.end_commands_in(name).await;
        let mut task = Task::Close(volumes.ledger.volume(name)).start().await?;
        while let Some(Report::Progress(action)) = task.next_report().await? {
            tracing::warn!(volume = %name, action, "processes outside of its units write to a volume");
        }
        volumes.fence.forget_volume(name);
        Ok(())
    }
}
