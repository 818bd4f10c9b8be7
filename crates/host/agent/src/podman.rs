//! Runs the podman of this machine.
//!
//! podman does not work in fleetd's sandbox, so each command is a transient service of systemd.
//!
//! | file | content |
//! |---|---|
//! | `generator` | turns Quadlets into services |
//! | `pull` | pulls images, and finds the digest behind a tag |
//! | `load` | loads images from the cluster's files |
//! | `images` | remembers the images that fleetd has pulled, and removes them |
//! | `transient` | runs a command outside of the sandbox |

mod generator;
mod images;
mod load;
mod pull;
mod transient;

use std::path::{Path, PathBuf};

/// The podman of a machine, which need not be installed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Podman {
    /// The program that turns Quadlets into services.
    pub generator: PathBuf,
    /// Where the input of commands is written. It is in memory, and systemd sees it too.
    pub runtime_directory: PathBuf,
    /// Has the list of pulled images, and their layers while they arrive.
    pub state_directory: PathBuf,
}

impl Podman {
    /// A podman that is not installed, for a machine that is simulated in a directory.
    pub fn in_directory(root: &Path) -> Self {
        Podman {
            generator: root.join("podman-system-generator"),
            runtime_directory: root.to_owned(),
            state_directory: root.join("images"),
        }
    }
}

impl Default for Podman {
    fn default() -> Self {
        Podman {
            generator: "/usr/lib/systemd/system-generators/podman-system-generator".into(),
            runtime_directory: "/run/fleet".into(),
            state_directory: "/var/lib/fleet/images".into(),
        }
    }
}
