//! What the keeper of a volume asks of the fence.
//!
//! A *keeper* is the task in the crate `volumes` that manages one volume on this machine. The
//! *holder* is the machine with the valid data. The *guard* pauses the writers of a volume when the
//! machine's lease ends.

use std::io;
use std::path::Path;

use fence_guard::Resource;
use model::volume::VolumeName;
use records::Membership;
use tokio::sync::MutexGuard;

use super::Fence;

impl Fence {
    /// Lets the guard watch over the subvolume `directory`, and ends its pause. The records must have
    /// named this machine as the holder during `membership`.
    ///
    /// # Errors
    /// The lease has ended, or the guard does not run.
    #[boxed::future]
    pub async fn guard_volume(
        &self,
        name: &VolumeName,
        directory: &Path,
        membership: &Membership,
    ) -> io::Result<()> {
        let volume = Resource::volume(name);
        let write = || {
            if self.guard.is_paused(&volume) {
                return self.confirm(&volume, membership);
            }
            self.guard
                .grant_volume(name, directory)
                .map_err(|error| self.write_failure(&error))
        };
        let granted = self.grant(volume.clone(), membership, write).await;
        granted.map_err(|failure| io::Error::other(failure.problem))
    }

    /// Keeps paused units from continuing, until the result is dropped.
    pub async fn hold_paused_units(&self) -> MutexGuard<'_, ()> {
        self.change.lock().await
    }

    /// Whether a volume is under the guard, and not paused.
    pub fn guards_volume(&self, name: &VolumeName) -> bool {
        self.is_open(&Resource::volume(name))
    }

    /// Whether the guard has paused the writers of a volume.
    pub fn is_volume_paused(&self, name: &VolumeName) -> bool {
        self.guard.is_paused(&Resource::volume(name))
    }

    /// Lets the guard kill the writers of a volume if they are paused. Returns whether they are.
    pub fn give_up_if_paused(&self, name: &VolumeName) -> bool {
        let is_paused = self.is_volume_paused(name);
        if is_paused {
            self.revoke(&Resource::volume(name));
        }
        is_paused
    }

    /// Ends the guard's watch over a volume that the machine no longer has open.
    pub fn forget_volume(&self, name: &VolumeName) {
        if !self.give_up_if_paused(name)
            && let Err(error) = self.guard.remove_grant(&Resource::volume(name))
        {
            tracing::warn!(volume = %name, %error, "cannot tell the guard that a volume has left");
        }
    }

    /// Ends the commands of `fleetctl exec` in the units of a volume.
    #[boxed::future]
    pub async fn end_commands_in(&self, name: &VolumeName) {
        self.commands
            .end(|spec| spec.requirements.volume_names().contains(name))
            .await;
    }
}
