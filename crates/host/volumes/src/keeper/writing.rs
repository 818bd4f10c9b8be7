//! Opens a volume for writing, and closes it.
//!
//! The *permit* is a file without which systemd does not start the volume's units. The *guard* (the
//! crate `fence-guard`) pauses their writes when the machine's lease ends.
//!
//! The guard notes a pause for the volume, and one for each of its units. With a new lease, they
//! end in this order:
//!
//! 1. The keeper confirms that this machine is still the holder, and the guard resumes the volume.
//! 2. The keeper writes the permit, because systemd may be restarting one of the units.
//! 3. The agent sees the open volume and lets the units continue (`agent/src/fence/pauses.rs`).
//!
//! The *ledger* has the machine's notes. A volume's *custody* in the ledger says which generation
//! the machine holds or claims.

use std::time::Duration;

use anyhow::{Result, ensure};
use model::volume::{Closing, OtherWriter};
use tokio::time::{sleep, timeout};
use volume_plan::{Stamp, Step};

use super::Keeper;
use crate::images;
use crate::machine::Shared;
use crate::task::{Report, Task};

/// How long the guard may take to end the pause of a volume, and the time between two looks.
const RESUME_TIMEOUT: Duration = Duration::from_secs(2);
const RESUME_INTERVAL: Duration = Duration::from_millis(20);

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
        let fence = &volumes.fence;
        if !fence.is_volume_paused(name) {
            return Ok(fence.guard_volume(name, &directory, &membership).await?);
        }
        // this lock delays step 3 until the function returns
        let _units_stay_paused = fence.hold_paused_units().await;
        fence.guard_volume(name, &directory, &membership).await?;
        let resumed = async {
            while fence.is_volume_paused(name) {
                sleep(RESUME_INTERVAL).await;
            }
        };
        // A timeout is not an error: the guard may need disk space to resume the volume, and the
        // caller frees space next.
        if timeout(RESUME_TIMEOUT, resumed).await.is_ok() && fence.guards_volume(name) {
            Shared::set_permit(name, true);
        }
        Ok(())
    }

    /// Ends the processes that still write to the directory after its units have stopped, names
    /// them in events, and takes the volume from the guard. A process that only appends to a plain
    /// directory keeps running.
    pub(super) async fn close(&mut self, step: &Step) -> Result<()> {
        self.has_opened = false;
        let (volumes, name) = (&self.volumes, &self.name);
        volumes.fence.end_commands_in(name).await;
        let has_image = volumes.ledger.get(name).custody.has_image();
        let gets_image = matches!(step, Step::Pack(_));
        let closing = if has_image || gets_image {
            Closing::Image
        } else {
            Closing::Directory
        };
        let mut task = Task::Close(volumes.ledger.volume(name), closing)
            .start()
            .await?;
        while let Some(Report::Writers(mut writers)) = task.next_report().await? {
            let may_keep_running = |writer: &OtherWriter| writer.may_keep_running(closing);
            let has_survivors = writers.iter().any(may_keep_running);
            // a move closes the directory twice; report the surviving writers only the first time
            if self.has_surviving_writers {
                writers.retain(|writer| !may_keep_running(writer));
            }
            self.has_surviving_writers |= has_survivors;
            volumes.record_other_writers(name, &writers, closing).await;
        }
        volumes.fence.forget_volume(name);
        Ok(())
    }
}
