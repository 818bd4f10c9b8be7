//! The lab: real systemd machines on this host, for tests, benchmarks, the demo and manual work.
//!
//! A machine is a `systemd-nspawn` container that boots the host's own systemd on its own root file
//! system and in its own network namespace. A bridge in the lab's namespace connects the machines.
//! Nothing is downloaded, nothing leaves the host, and three machines boot in about a second. The
//! lab needs root.
//!
//! ```no_run
//! use integration::{Fleet, Lab};
//!
//! # fn main() -> anyhow::Result<()> {
//! let mut lab = Lab::unique("power-loss")?;
//! let fleet = Fleet::built()?.conf("etcd_servers=[\"http://10.99.0.11:2379\"]");
//! lab.boot_with(3, |machine| machine.install(&fleet))?;
//! lab.machine("m2")?.kill()?;
//! println!("{}", lab.machine("m1")?.read(["fleetctl", "list-machines"])?);
//! # Ok(())
//! # }
//! ```
//!
//! With the name of another Debian release in `$FLOTILLA_RELEASE`, such as `trixie`, the machines run
//! that one's systemd. Its first use takes about two minutes. `trixie-podman` also has podman.
//! [Bare machines](Lab::with_bare_machines) share no programs, and install their own with apt.
//!
//! A lab is removed when the process that created it ends, even by SIGKILL: see [`guard`].

mod address;
mod bare;
mod cargo;
mod cgroup;
mod cluster;
pub mod conformance;
mod counts;
mod database;
mod disk;
mod docker;
mod etcd;
pub mod evidence;
mod examples;
pub mod failover;
mod faults;
mod fleet;
pub mod guard;
mod image_registry;
mod imitation;
mod lab;
mod machine;
mod many_units;
mod network;
mod nspawn;
mod packages;
mod podman;
mod power;
mod preload;
mod process;
mod record;
mod release;
mod resolved;
mod root;
mod router;
mod saved;
mod shell;
mod ssh;
mod tools;
mod virtual_machine;
mod wait;
mod web_page;

pub use cargo::{cargo_command, cargo_with_lints, target_dir};
pub use cluster::{Backing, Cluster, Row};
pub use counts::{Counter, Counts};
pub use database::{Database, Outcome};
pub use etcd::Etcd;
pub use fleet::{Fleet, Version};
pub use image_registry::ImageRegistry;
pub use imitation::Imitation;
pub use lab::Lab;
pub use machine::Machine;
pub use many_units::{ManyUnits, Submission};
pub use process::Process;
pub use record::home;
pub use release::{BARE_DEBIAN, ONLY_HOST_SYSTEM, create_common_releases};
pub use router::Uplink;
pub use ssh::Operator;
pub use tools::{
    api_tools, backup_programs, conda_environment, emulator, language_image, vendored,
};
pub use virtual_machine::VirtualMachine;
pub use wait::wait_for;
pub use web_page::{CHROMIUM_OPTIONS, WebPage};
