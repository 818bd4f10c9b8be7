//! Gives a unit its files (`Files=`): the link to their tree, and a drop-in that keeps even root from
//! changing them.

use agent_plan::Version;
use model::UnitSpec;
use unitfile::UnitName;

use super::{Contents, Hook};
use crate::unit_files::drop_in::DropIn;
use crate::unit_files::{FileError, UnitFiles, escape_specifiers};

const DROP_IN: DropIn = DropIn::Lasting("zz-fleet-files.conf");

pub(super) struct ShippedFilesHook;

impl Hook for ShippedFilesHook {
    fn before_write(&self, files: &UnitFiles, contents: &Contents<'_>) -> Result<bool, FileError> {
        let (name, version) = (contents.unit(), contents.version);
        let Some(manifest) = version.spec.requirements.files else {
            return files.remove_tree(name);
        };
        let keeps_running = files.marked_phase(name).is_launched();
        files.trees.link(version, manifest, keeps_running)?;
        let root = escape_specifiers(&files.directories.files);
        let options = if name.is_template() && !version.spec.requirements.is_quadlet {
            // The instances that systemd creates have no link. One that the cluster has replaces this
            // drop-in with its own.
            let tree = escape_specifiers(&files.trees.tree(manifest).path);
            format!("TemporaryFileSystem={root}:ro\nBindReadOnlyPaths={tree}:{root}/%N\n")
        } else if shares_mounts(version) || version.spec.requirements.is_quadlet {
            // add no mount options: the commands of podman must see each other's mounts
            String::new()
        } else {
            // protect the directory, not the link itself: the unit must see when it is switched
            format!("ReadOnlyPaths=-{root}\n")
        };
        let drop_in = format!("# written by fleetd because of Files=\n[Service]\n{options}");
        files.write_drop_in(name, DROP_IN, &drop_in)
    }

    fn is_lacking(&self, files: &UnitFiles, spec: &UnitSpec) -> bool {
        files.trees.is_lacking(spec)
    }

    fn remove(&self, files: &UnitFiles, unit: &UnitName) -> Result<(), FileError> {
        files.remove_tree(unit).map(drop)
    }
}

impl UnitFiles {
    /// Takes a unit's files away. Returns whether its drop-in has changed.
    fn remove_tree(&self, name: &UnitName) -> Result<bool, FileError> {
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
