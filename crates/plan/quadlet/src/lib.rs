//! Podman's Quadlets: what their files mean for a cluster; see podman-systemd.unit(5).
//!
//! ```text
//! web.container ─▶ fleetctl ─▶ web.service in the records ─▶ fleetd ─▶ podman's generator ─▶ systemd
//!                  (`implied`)                               (`input`)                      (`installed`)
//! ```
//!
//! | file | content |
//! |---|---|
//! | `source` | the options of a Quadlet, and the other Quadlets that it names |
//! | `mounts` | its volumes and bind mounts, and which of them hold data |
//! | `image`, `pin` | its image, and the digest that pins it |
//! | `environment` | the variables of its service, which a pull needs too |
//! | `context` | the files that a `.build` does not get |
//! | `kube` | the relative paths that the manifests of a `.kube` mount |
//! | `uses` | what a stored Quadlet remembers about those that it names |
//! | `names` | whether a container gets the cluster's names, and which servers it has for others |
//! | `implied` | the options that fleetctl adds to a source |
//! | `input` | the files that a machine gives podman's generator |
//! | `invocation` | the options that podman gets, however they are written |
//! | `moved_mounts` | where its relative mounts are on a machine |
//! | `files_apart` | where its files are if they would share a path with its data |
//! | `engine_commands` | the containers that an ordinary service runs with `docker` or `podman` |
//! | `engine_options` | what a machine adds to those commands |
//! | `health` | the command with which a machine checks a container |
//! | `exec` | the container for `fleetctl exec` while the unit has none |
//! | `installed` | the unit file that the machine writes |
//!
//! The crate has no clock, no randomness and no I/O.

mod context;
mod engine_commands;
mod engine_options;
mod environment;
mod exec;
mod files_apart;
mod health;
mod image;
mod implied;
mod input;
mod installed;
mod invocation;
mod kube;
mod mounts;
mod moved_mounts;
mod names;
mod pin;
mod sent;
mod source;
mod uses;

pub use context::BuildContext;
pub use engine_commands::{EngineCommand, Ownership, engine_commands, has_detached_container};
pub use engine_options::{
    commands_after_stop, marked_commands, marked_line, starts_with_names, truncates_output,
};
pub use files_apart::{FILES_APART, with_files_apart};
pub use health::check_command;
pub use image::{Image, REGISTRY_LOGIN, is_digest_reference};
pub use implied::{Implied, as_source, has_own_install};
pub use input::{GeneratorInput, NAMES_NETWORK, SECRET_PREFIX};
pub use installed::Installed;
pub use invocation::Invocation;
pub use model::quadlet::{Mount, MountSource, PodmanVersion, QuadletKind, QuadletName};
pub use model::volume::DATA_DIRECTORY;
pub use names::NameServers;
pub use pin::with_pinned_image;
pub use sent::{BUILDS_DIRECTORY, IMAGE_DIRECTORY, SentImage};
pub use source::{DEPENDENCIES, NETWORK_MODES, Quadlet};
pub use uses::Used;
