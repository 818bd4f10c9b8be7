//! Boots the disks of stopped clusters, which `integration/saved-clusters` keeps for some releases.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::{Backing, Cluster, Fleet, Lab, shell};

impl Cluster {
    /// Boots the three machines in an archive with other programs, as if all were upgraded while
    /// they were off. Does not wait for the cluster.
    ///
    /// # Errors
    /// The archive cannot be unpacked, or a machine does not boot.
    pub fn boot_saved(archive: &Path, fleet: Fleet) -> Result<Cluster> {
        // the machine IDs follow from this name, and the certificates name them
        let mut lab = Lab::unique("saved")?;
        let folder = lab.folder().to_owned();
        let unpack = |directory: &str| {
            let mut tar = Command::new("tar");
            tar.args(["--extract", "--numeric-owner", "--xattrs-include=*"]);
            tar.arg("--file").arg(archive);
            shell::read(tar.arg("--directory").arg(&folder).arg(directory)).map(drop)
        };
        unpack("shared_storage")?;
        let fleet = fleet.disabled();
        lab.boot_with(3, |machine| {
            // the saved configuration replaces that of the installation
            machine.install(&fleet)?;
            unpack(machine.name())
        })?;
        Ok(Cluster {
            lab,
            backing: Backing::EmbeddedStore,
        })
    }
}
