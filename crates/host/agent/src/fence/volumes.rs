//! What the keeper of a volume asks of the fence.

use std::io;
use std::path::Path;

use guard::Resource;
use model::volume::VolumeName;
use records::Membership;

use super::Fence;

impl Fence {
    /// Lets the guard close the subvolume `directory` when the lease ends. The records must have named
    /// this machine as the holder during `membership`.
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
        let write = || {
            self.guard
                .grant_volume(name, directory)
                .map_err(|error| self.write_failure(&error))
        };
        let granted = self.grant(Resource::volume(name), membership, write).await;
        granted.map_err(|failure| io::Error::other(failure.problem))
    }

    /// Whether the lease has lasted since [`guard_volume`](Self::guard_volume).
    pub fn guards_volume(&self, name: &VolumeName) -> bool {
        self.guard.is_granted(&Resource::volume(name))
    }

    /// Ends the guard's watch over a volume that the machine no longer has open.
    pub fn forget_volume(&self, name: &VolumeName) {
        if let Err(error) = self.guard.remove_grant(&Resource::volume(name)) {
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
