//! The parts of `cargo xtask test --all` and `--nightly`. Each installs and builds what it needs.

use std::fmt;
use std::process::Command;

use anyhow::Result;
use clap::ValueEnum;

use super::crates::{self, Inputs, Skips};
use super::{check_sources, programs, run_short_checks, simulate};
use crate::build::{cargo, run_in_workspace};
use crate::steps::{all_passed, step};
use crate::stories::{self, Stories, Suite};
use crate::{chaos, deps, package};

/// Duration of each run of random faults.
const CHAOS_MINUTES: u64 = 5;

/// One sequence of power cuts and other faults among commands.
const SHORT_VOLUME_CHAOS: chaos::Options = chaos::Options {
    minutes: 0,
    volumes: true,
    seed: Some(3),
    etcd: false,
    everyday: None,
    source: crate::program_source::ProgramSource::BUILT,
};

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
    /// The tests of the crates, the simulation, the demo, known faults and ordinary events
    Crates,
    /// The short and the long stories
    Stories,
    /// Nightly: the tests of the crates, with new random inputs
    NewInputs,
    /// Nightly: stories on etcd, on other platforms, with other programs and with further seeds
    Variants,
    /// Nightly: stories with a kernel of their own
    VirtualMachines,
    /// Nightly: stories with the systemd of Debian 11, 13 and testing
    SystemdVersions,
    /// Nightly: 1,000 simulated clusters
    Simulation,
    /// Nightly: random faults, on both stores
    Chaos,
    /// Nightly: random faults and commands, with volumes
    VolumeChaos,
    /// Nightly: half an hour of ordinary events, on a cluster and on a plain server
    Everyday,
    /// Nightly: the packages, installed on four Debian releases
    Packages,
    /// Nightly: fleetctl, compiled for macOS
    Macos,
    /// Nightly: the packages for arm64, with unoptimized programs that an emulator starts
    Arm64,
}

impl Part {
    /// The parts of `--all`. The others are those of `--nightly`.
    pub(super) const ALL: [Part; 3] = [Part::Lints, Part::Crates, Part::Stories];

    pub(super) fn nightly() -> Vec<Part> {
        let parts = Part::value_variants().iter().copied();
        parts.filter(|part| !Part::ALL.contains(part)).collect()
    }

    /// Runs the part in this process.
    pub(super) fn run(self) -> Result<()> {
        deps::ensure_tests()?;
        match self {
            Part::Lints => all_passed([
                check_sources(),
                check_workflows(),
                programs::build()?.without_warnings().map(drop),
            ]),
            Part::Crates => {
                stories::prepare(Suite::Main)?;
                all_passed([
                    run_short_checks(programs::build()?.programs),
                    step("chaos with volumes", || {
                        chaos::run_built(&SHORT_VOLUME_CHAOS)
                    }),
                ])
            }
            Part::Stories | Part::Variants | Part::VirtualMachines => {
                let stories = Stories::build()?.only(|story| match story.suite() {
                    Suite::Nightly if story.is_in("virtual_machine") => {
                        self == Part::VirtualMachines
                    }
                    Suite::Nightly => self == Part::Variants,
                    _ => self == Part::Stories,
                });
                stories.prepare()?;
                stories.run_on(None)
            }
            Part::NewInputs => {
                crates::run(programs::build()?.programs, Inputs::New, Skips::Forbidden)
            }
            Part::SystemdVersions => {
                let stories = Stories::build()?.matching(&SYSTEMD_STORIES)?;
                let stories = stories.only(|story| !story.is_in("on_etcd"));
                stories.prepare()?;
                all_passed(DEBIAN_RELEASES.map(|release| stories.run_on(Some(release))))
            }
            Part::Simulation => {
                // without optimization, all seeds would take two hours of processor time
                cargo("build --quiet --release --package sim")?;
                simulate("release", OPTIMIZED_SEEDS)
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

    fn run_chaos(self, etcd: bool) -> Result<()> {
        programs::build()?;
        chaos::run_built(&chaos::Options {
            minutes: CHAOS_MINUTES,
            seed: None,
            etcd,
            volumes: self == Part::VolumeChaos,
            ..super::SHORT_CHAOS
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
