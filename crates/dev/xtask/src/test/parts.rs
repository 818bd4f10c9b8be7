//! The parts of `cargo xtask test --all`. Each installs and builds what it needs.

use std::process::Command;
use std::{fmt, iter};

use anyhow::{Result, ensure};
use clap::ValueEnum;
use integration::Version;

use super::crates::{self, Inputs, Skips};
use super::{SEEDS, check_format, programs, run_demo_and_chaos, simulate};
use crate::build::{cargo, run_in_workspace};
use crate::steps::all_passed;
use crate::stories::{self, Story};
use crate::{chaos, deps, earlier_stories, licenses, package, previous_release};

/// Duration of each run of random faults.
const CHAOS_MINUTES: u64 = 5;

/// The clusters that the optimized simulation plays.
const OPTIMIZED_SEEDS: u32 = 1_000;

/// The Debian releases on which [`SYSTEMD_STORIES`] run: the oldest and the newest version of systemd
/// in use, and one between them.
const DEBIAN_RELEASES: [&str; 3] = ["bullseye", "trixie", "forky"];

/// The stories in which the version of systemd matters.
const SYSTEMD_STORIES: [&str; 11] = [
    "activation::",
    "jobs::",
    "readiness::",
    "systemd_versions::",
    "unit_lifecycle::",
    "timers::",
    "unmet_needs::",
    "busy_sockets::a_service",
    "a_busy_mount",
    "fencing::a_fenced_unit_stops",
    "fencing::a_fenced_unit_cannot",
];

/// A part of all checks. The parts run in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Part {
    /// The format, clippy, the licenses of dependencies, the programs of add-ons, and the workflows
    Lints,
    /// The tests of the crates, with new random inputs
    Crates,
    /// The demo, and a minute of known faults
    Demo,
    /// The short stories, as in continuous integration
    Stories,
    /// Long stories: volumes, backups and databases
    Data,
    /// Long stories: the network, names and the front
    Network,
    /// Long stories: containers
    Containers,
    /// Long stories: the commands of the manual
    Manual,
    /// Long stories: imitations of other systems, and the files for Vagrant, Ansible and cloud-init
    Provisioning,
    /// Long stories: earlier releases, beside this one
    Upgrades,
    /// Long stories: the variants with an external etcd
    Etcd,
    /// Long stories of all other subjects
    OtherStories,
    /// Stories with a kernel of their own
    VirtualMachines,
    /// Stories with the systemd of Debian 11, 13 and testing
    SystemdVersions,
    /// The stories of earlier releases, with the present programs
    EarlierStories,
    /// 1,000 simulated clusters
    Simulation,
    /// Random faults, on both stores
    Chaos,
    /// Random faults and commands, with volumes
    VolumeChaos,
    /// Half an hour of ordinary events, on a cluster and on a plain server
    Everyday,
    /// The packages, installed on four Debian releases
    Packages,
    /// fleetctl, compiled for macOS
    Macos,
    /// The packages for arm64, with unoptimized programs that an emulator starts
    Arm64,
}

impl Part {
    /// The part that runs a story on the host's system. Every story has one.
    fn of(story: &Story) -> Part {
        match story.subject() {
            _ if !story.is_long() => Part::Stories,
            _ if story.is_in("virtual_machine") => Part::VirtualMachines,
            "compatibility" => Part::Upgrades,
            _ if story.is_about_upgrade() => Part::Upgrades,
            _ if story.is_in("on_etcd") => Part::Etcd,
            "volumes" | "volume_backups" | "databases" | "postgres_ha" | "total_loss" => Part::Data,
            "network" | "rented" | "addresses" | "names" | "front" => Part::Network,
            "projects" | "quadlets" | "twin" => Part::Containers,
            "guides" | "recipes" | "openapi" => Part::Manual,
            "provisioning" | "setup_over_ssh" => Part::Provisioning,
            _ => Part::OtherStories,
        }
    }

    /// Runs the part in this process.
    pub(super) fn run(self) -> Result<()> {
        deps::ensure_tests()?;
        match self {
            Part::Lints => all_passed([
                check_format(),
                licenses::check(),
                super::addons::check(),
                check_workflows(),
                programs::build()?.without_warnings().map(drop),
            ]),
            Part::Crates => crates::run(programs::build()?.programs, Inputs::New, Skips::Forbidden),
            Part::Demo => {
                deps::ensure(&[deps::SHOP])?;
                programs::build()?;
                run_demo_and_chaos()
            }
            Part::Stories
            | Part::Data
            | Part::Network
            | Part::Containers
            | Part::Manual
            | Part::Provisioning
            | Part::Upgrades
            | Part::Etcd
            | Part::OtherStories
            | Part::VirtualMachines => {
                let stories = self.prepare_stories()?.into_iter();
                let (alone, together): (Vec<_>, Vec<_>) = stories.partition(Story::needs_idle_host);
                let runs = iter::once(&together[..]).chain(alone.chunks(1));
                let runs = runs.filter(|stories| !stories.is_empty());
                all_passed(runs.map(|stories| stories::run_on(None, stories)))
            }
            Part::SystemdVersions => {
                let mut selected = stories::select(&stories::list()?, &SYSTEMD_STORIES)?;
                selected.retain(|story| !story.is_in("on_etcd"));
                stories::prepare_short()?;
                all_passed(DEBIAN_RELEASES.map(|release| stories::run_on(Some(release), &selected)))
            }
            Part::EarlierStories => {
                deps::ensure(&[deps::LONG_STORIES, deps::VIRTUAL_MACHINE])?;
                previous_release::build(&Version::RELEASED)?;
                earlier_stories::run(&earlier_stories::Options::default())
            }
            Part::Simulation => {
                programs::build()?;
                // without optimization, all seeds would take two hours of processor time
                cargo("build --quiet --release --package sim")?;
                all_passed([
                    simulate("debug", SEEDS),
                    simulate("release", OPTIMIZED_SEEDS),
                ])
            }
            Part::Chaos => all_passed([false, true].map(|etcd| self.run_chaos(etcd))),
            Part::VolumeChaos => self.run_chaos(false),
            Part::Everyday => {
                programs::build()?;
                chaos::everyday::run_long()
            }
            Part::Packages => package::run(&package::WITH_TESTS),
            Part::Macos => package::check_for_macos(),
            Part::Arm64 => package::check_for_arm64(),
        }
    }

    /// Installs and builds what the part's stories use, and returns them.
    fn prepare_stories(self) -> Result<Vec<Story>> {
        let mut selected = stories::list()?;
        selected.retain(|story| Part::of(story) == self);
        ensure!(!selected.is_empty(), "the part {self} has no stories");
        stories::prepare_short()?;
        if self != Part::Stories {
            deps::ensure(&[deps::LONG_STORIES])?;
        }
        match self {
            Part::Data | Part::Manual => drop(integration::backup_programs()?),
            Part::Provisioning => deps::ensure(&[deps::VAGRANT])?,
            Part::Upgrades => previous_release::build(&Version::RELEASED)?,
            Part::VirtualMachines => deps::ensure(&[deps::VIRTUAL_MACHINE])?,
            _ => {}
        }
        Ok(selected)
    }

    fn run_chaos(self, etcd: bool) -> Result<()> {
        programs::build()?;
        chaos::run_built(&chaos::Options {
            minutes: CHAOS_MINUTES,
            seed: None,
            etcd,
            volumes: self == Part::VolumeChaos,
            everyday: None,
            source: crate::program_source::ProgramSource::BUILT,
        })
    }
}

fn check_workflows() -> Result<()> {
    let tools = integration::conda_environment("actionlint", &["actionlint"])?;
    run_in_workspace(&mut Command::new(tools.join("bin/actionlint")))
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nightly_workflow_has_a_job_for_each_part() {
        let workflow = include_str!("../../../../../.github/workflows/nightly.yml");
        let lines = workflow
            .lines()
            .skip_while(|line| line.trim() != "part:" || !line.starts_with("    "));
        let jobs = lines
            .skip(1)
            .map_while(|line| line.trim().strip_prefix("- "));
        let parts = Part::value_variants().iter().map(Part::to_string);
        assert_eq!(Vec::from_iter(jobs), Vec::from_iter(parts));
    }
}
