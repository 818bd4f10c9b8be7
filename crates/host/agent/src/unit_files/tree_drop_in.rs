//! Gives a unit its files (`Files=`): the link to their tree, and a drop-in that keeps even root from
//! changing them.

use agent_plan::Version;
use unitfile::UnitName;

use super::drop_in::DropIn;
use super::{FileError, UnitFiles, escape_specifiers};

const DROP_IN: DropIn = DropIn::Lasting("zz-fleet-files.conf");

impl UnitFiles {
    /// Switches a unit to the files of a version. Returns whether its drop-in has changed.
    pub(super) fn install_tree(&self, version: &Version) -> Result<bool, FileError> {
        let name = &version.spec.names.record;
        let Some(manifest) = version.spec.requirements.files else {
            return self.remove_tree(name);
        };
        let keeps_running = self.marked_phase(name).is_launched();
        self.trees.link(version, manifest, keeps_running)?;
        let root = escape_specifiers(&self.directories.files);
        let options = if name.is_template() && !version.spec.requirements.is_quadlet {
            // The instances that systemd creates have no link. One that the cluster has replaces this
            // drop-in with its own.
            let tree = escape_specifiers(&self.trees.tree(manifest).path);
            format!("TemporaryFileSystem={root}:ro\nBindReadOnlyPaths={tree}:{root}/%N\n")
        } else if shares_mounts(version) || version.spec.requirements.is_quadlet {
            // add no mount options: the commands of podman must see each other's mounts
            String::new()
        } else {
            // protect the directory, not the link itself: the unit must see when it is switched
            format!("ReadOnlyPaths=-{root}\n")
        };
        let drop_in = format!("# written by fleetd because of Files=\n[Service]\n{options}");
        self.write_drop_in(name, DROP_IN, &drop_in)
    }

    /// Takes a unit's files away. Returns whether its drop-in has changed.
    pub(super) fn remove_tree(&self, name: &UnitName) -> Result<bool, FileError> {
        self.trees.unlink(name)?;
        self.remove_drop_in(name, DROP_IN)
    }
}

/// Whether a unit says `PrivateMounts=no`. `ReadOnlyPaths=` would hide its mounts from the machine.
pub(super) fn shares_mounts(version: &Version) -> bool {
    let last = version.file.values("Service", "PrivateMounts").last();
    last.is_some_and(|value| !value.trim().is_empty())
        && !version.file.is_enabled("Service", "PrivateMounts")
}
