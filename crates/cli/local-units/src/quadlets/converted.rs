//! Keeps a project that is converted again from starting without its data.
//!
//! `fleetctl convert` turns a directory such as `./data` into a named volume when two containers
//! mount it; 1.3.0 did that in fewer cases. A unit that has written to `./data` would then start on
//! an empty volume. `convert` does not know the cluster, so it names the directory in the first
//! line of the `.volume` file, and this module compares that with the cluster's units.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use api_types::v2::FileProblem;
use quadlet::{MountSource, Quadlet};
use unit_directory::{PresentUnit, SourceFile};
use unitfile::UnitName;

/// A `.volume` that stands for a directory of a Compose project.
pub(super) struct Volume {
    file: PathBuf,
    directory: String,
}

impl Volume {
    pub(super) fn of(file: &SourceFile) -> Option<Self> {
        let rest = file.content.strip_prefix(compose::STANDS_FOR.as_bytes())?;
        Some(Volume {
            file: file.path.clone(),
            directory: str::from_utf8(rest).ok()?.lines().next()?.to_owned(),
        })
    }

    /// Returns an error if a unit among `files` gets the volume in place of a directory that it writes to.
    pub(super) fn hidden_data(
        &self,
        files: &[SourceFile],
        present: &BTreeMap<UnitName, PresentUnit>,
    ) -> Option<FileProblem> {
        let (unit, _) = files
            .iter()
            .filter_map(super::quadlet_of)
            .find(|(unit, next)| {
                let before = present
                    .get(unit)
                    .and_then(|stored| Quadlet::of(&stored.file));
                self.is_mounted_by(next)
                    && before
                        .is_some_and(|old| self.is_directory_of(&old) && !self.is_mounted_by(&old))
            })?;
        let directory = &self.directory;
        Some(FileProblem {
            path: self.file.display().to_string(),
            line: 1,
            error: true,
            message: format!(
                "{unit} has its data in ./{directory}, and would start without it; keep its Volume= \
                 lines as \"fleetctl cat\" shows them, or copy the data to this volume and delete \
                 this line"
            ),
        })
    }

    fn is_mounted_by(&self, quadlet: &Quadlet) -> bool {
        let own = self.file.file_name().unwrap_or_default().to_string_lossy();
        quadlet.mounts().iter().any(|mount| match &mount.source {
            // the cluster's unit may have the prefix of a namespace
            MountSource::Quadlet(name) => format!("--{name}").ends_with(&format!("--{own}")),
            _ => false,
        })
    }

    fn is_directory_of(&self, quadlet: &Quadlet) -> bool {
        quadlet.mounts().iter().any(|mount| match &mount.source {
            MountSource::Relative(path) => {
                mount.is_writable && Path::new(&self.directory).starts_with(path)
            }
            _ => false,
        })
    }
}
