//! Rewrites the relative mounts of a Quadlet, such as `./data`, for a machine.
//!
//! A path without shipped files becomes a directory in the unit's data. Shipped files must never
//! change, so they are mounted read-only. A writable shipped directory is *layered* instead: an
//! overlay has the files as its lower layer, and keeps the writes in the unit's data. If a mount
//! changes the owner (`:U`), the files are copied first.

use model::files;
use unitfile::{UnitName, expand_specifiers};

use crate::{DATA_DIRECTORY, Mount, MountSource, Quadlet};

/// Where the layers of an overlay are also mounted in the container, only to change their owner.
const PARTS: &str = "/dev/.fleet";

/// The directory for the copies of shipped files. They are not data, so it is outside of the
/// volume.
const COPIES: &str = "/var/cache/fleet/mounts/%N";

/// The relative mounts of one unit.
pub(crate) struct MovedMounts<'a> {
    unit: &'a UnitName,
    quadlet: &'a Quadlet,
    /// The further options that they need, each with its section.
    pub(crate) options: Vec<(&'static str, &'static str, String)>,
    copies: usize,
}

impl<'a> MovedMounts<'a> {
    pub(crate) fn new(unit: &'a UnitName, quadlet: &'a Quadlet) -> Self {
        MovedMounts {
            unit,
            quadlet,
            options: Vec::new(),
            copies: 0,
        }
    }

    /// Returns the value for the generator; none unless the mount is relative.
    pub(crate) fn adapt(&mut self, mut mount: Mount) -> Option<String> {
        let MountSource::Relative(path) = mount.source.clone() else {
            return None;
        };
        let data = format!("{DATA_DIRECTORY}/%N/{path}");
        let own_path = expand_specifiers(&path, self.unit);
        if !self.quadlet.has_file(&own_path) {
            self.prepare(format!("mkdir -p \"{data}\""));
            return Some(mount.with_source(&data).to_value());
        }
        let is_layered =
            mount.is_writable && mount.can_be_layered() && self.quadlet.has_directory(&own_path);
        let copy = mount.changes_owner().then(|| self.copy(&path));
        if let Some(copy) = &copy {
            mount = mount.with_source(copy);
        }
        if !is_layered {
            return Some(mount.as_shared());
        }
        let work = format!("{DATA_DIRECTORY}/%N/.work/{path}");
        self.prepare(format!("mkdir -p \"{data}\""));
        self.prepare(format!("mkdir -p \"{work}\""));
        // Only podman knows the container's user, but it refuses `U` on a persistent overlay. So
        // each layer is also mounted by itself with `U`, which makes podman change its owner.
        if let Some(copy) = &copy {
            for (name, layer) in [("lower", copy), ("upper", &data)] {
                let volume = format!("{layer}:{PARTS}/{name}{}:ro,U", self.copies);
                let section = self.quadlet.kind().section();
                self.options.push((section, "Volume", volume));
            }
        }
        Some(mount.as_layered(&data, &work))
    }

    /// Returns the path of a copy that lasts while the unit runs.
    fn copy(&mut self, path: &str) -> String {
        if self.copies == 0 {
            let remove = format!("rm -rf \"{COPIES}\"");
            self.prepare(remove.clone());
            self.prepare(format!("mkdir -p \"{COPIES}\""));
            self.options.push(("Service", "ExecStopPost", remove));
        }
        self.copies += 1;
        let copy = format!("{COPIES}/{}", self.copies);
        let source = format!("{}/%N/{path}", files::DIRECTORY);
        self.prepare(format!("cp -aH \"{source}\" \"{copy}\""));
        copy
    }

    fn prepare(&mut self, command: String) {
        self.options.push(("Service", "ExecStartPre", command));
    }
}
