//! `cargo xtask test`: checks the format and the lints, and runs the tests.

pub(crate) mod addons;
mod crates;
mod parts;
pub(crate) mod programs;
mod progress;

use std::process::Command;
use std::time::Instant;

use anyhow::{Result, ensure};
use clap::Args;

use self::crates::{Inputs, Skips};
use self::parts::Part;
use self::programs::TestProgram;
use crate::build::{cargo, run_in_workspace, target_dir};
use crate::steps::{all_passed, both, step};
use crate::stories::{self, Stories, Story, Suite};
use crate::{chaos, demo, deps, licenses};

/// Options of `cargo xtask test`.
#[derive(Args)]
pub(crate) struct Options {
    /// Run only the lints and the tests that need no machines; install nothing, and skip what lacks a program
    #[arg(long, conflicts_with = "parts")]
    quick: bool,
    /// Test the whole product, including the long stories, or run only these parts
    #[arg(long, value_name = "PART", num_args = 0.., value_delimiter = ',', group = "parts")]
    all: Option<Vec<Part>>,
    /// Test other platforms, the packages and further seeds, which takes hours
    #[arg(long, group = "parts")]
    nightly: bool,
    /// Skip the parts that have passed with the present source code
    #[arg(long, requires = "parts")]
    resume: bool,
    /// Run one part in this process; `--all` starts itself with it
    #[arg(long, hide = true, exclusive = true)]
    part: Option<Part>,
}

/// One minute with a fixed seed that includes every kind of fault.
const SHORT_CHAOS: chaos::Options = chaos::Options {
    minutes: 1,
    seed: Some(3),
    etcd: false,
    volumes: false,
    everyday: None,
    source: crate::program_source::ProgramSource::BUILT,
};

/// The number of clusters to simulate for ten minutes each.
const SEEDS: u32 = 20;

/// Runs the checks.
///
/// # Errors
/// A check failed; the message names it.
pub(crate) fn run(options: &Options) -> Result<()> {
    ensure!(
        options.quick || nix::unistd::geteuid().is_root(),
        "tests on real machines need root; run the others with: cargo xtask test --quick"
    );
    match (options.part, options.all.as_deref()) {
        (Some(part), _) => part.run(),
        _ if options.nightly => progress::run(&Part::nightly(), options.resume),
        (None, Some([])) => progress::run(&Part::ALL, options.resume),
        (None, Some(parts)) => progress::run(parts, options.resume),
        (None, None) => run_main_checks(options.quick),
    }
}

fn run_main_checks(quick: bool) -> Result<()> {
    let start = Instant::now();
    if !quick {
        step("required packages", deps::ensure_tests)?;
    }
    check_sources()?;
    // machines use the host's /usr, which must not change while they run
    let install = || {
        if quick {
            return Ok(());
        }
        step("programs for real machines", || {
            stories::prepare(Suite::Main)
        })
    };
    let build = || step("build and lints", || programs::build()?.without_warnings());
    let programs = both(install, build)?;
    if quick {
        let tests = || crates::run(programs, Inputs::Fixed, Skips::Allowed);
        both(simulate_briefly, || step("tests", tests))?;
        println!("== tests on real machines: skipped (--quick)");
    } else {
        let is_main = |story: &Story| story.suite() == Suite::Main;
        all_passed([
            run_short_checks(programs),
            Stories::build().and_then(|stories| stories.only(is_main).run_on(None)),
        ])?;
    }
    println!("== all checks passed after {:.0?}", start.elapsed());
    Ok(())
}

fn check_sources() -> Result<()> {
    all_passed([
        step("format", || cargo("fmt --all -- --check")),
        step("licenses", licenses::check),
        step("programs of add-ons", addons::check),
    ])
}

/// Runs the tests of the crates, the simulation, the demo and some faults, all with fixed seeds.
fn run_short_checks(programs: Vec<TestProgram>) -> Result<()> {
    let tests = || crates::run(programs, Inputs::Fixed, Skips::Forbidden);
    let demo_and_chaos = || {
        all_passed([
            step("demo", demo::run_built),
            step("chaos", || chaos::run_built(&SHORT_CHAOS)),
        ])
    };
    // at a low priority, the simulation gets the processor time that the tests leave
    both(simulate_briefly, || {
        all_passed([
            both(demo_and_chaos, || step("tests", tests)),
            step("an ordinary day", chaos::everyday::run_short),
        ])
    })
}

fn simulate_briefly() -> Result<()> {
    step("simulation", || simulate("debug", SEEDS))
}

/// Runs the simulation that is built in a directory of `target`.
fn simulate(profile: &str, seeds: u32) -> Result<()> {
    let mut simulation = Command::new("nice");
    simulation.arg(target_dir().join(profile).join("sim"));
    run_in_workspace(simulation.args(["seeds", "--seeds", &seeds.to_string(), "--minutes", "10"]))
}
