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
use crate::build::{cargo, run_in_workspace, target_dir};
use crate::steps::{all_passed, both, step};
use crate::{chaos, demo, deps, licenses, stories};

/// Options of `cargo xtask test`.
#[derive(Args)]
pub(crate) struct Options {
    /// Run only the lints and the tests that need no machines; install nothing, and skip what lacks a program
    #[arg(long, alias = "no-lab", conflicts_with = "all")]
    quick: bool,
    /// Run all checks, which takes hours, or only these parts; end with a table of the results
    #[arg(long, value_name = "PART", num_args = 0.., value_delimiter = ',')]
    all: Option<Vec<Part>>,
    /// Skip the parts that have passed with the present source code
    #[arg(long, requires = "all", conflicts_with = "quick")]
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
    match (options.part, &options.all) {
        (Some(part), _) => part.run(),
        (None, Some(parts)) => progress::run(parts, options.resume),
        (None, None) => run_main_checks(options.quick),
    }
}

fn run_main_checks(quick: bool) -> Result<()> {
    let start = Instant::now();
    if !quick {
        step("required packages", deps::ensure_tests)?;
    }
    step("format", check_format)?;
    step("licenses", licenses::check)?;
    step("programs of add-ons", addons::check)?;
    // machines use the host's /usr, which must not change while they run
    let install = || {
        if quick {
            return Ok(());
        }
        step("programs for real machines", stories::prepare_main)
    };
    let build = || step("build and lints", || programs::build()?.without_warnings());
    let programs = both(install, build)?;
    let skips = if quick {
        Skips::Allowed
    } else {
        Skips::Forbidden
    };
    let tests = || step("tests", || crates::run(programs, Inputs::Fixed, skips));
    // at a low priority, it gets the processor time that the tests leave
    let simulation = || step("simulation", || simulate("debug", SEEDS));
    if quick {
        both(simulation, tests)?;
        println!("== tests on real machines: skipped (--quick)");
    } else {
        // the tests of the crates and the stories run apart: both depend on the product's time limits
        both(simulation, || {
            all_passed([
                both(run_demo_and_chaos, tests),
                stories::run_main(),
                step("an ordinary day", chaos::everyday::run_short),
            ])
        })?;
    }
    println!("== all checks passed after {:.0?}", start.elapsed());
    Ok(())
}

fn check_format() -> Result<()> {
    cargo("fmt --all -- --check")
}

fn run_demo_and_chaos() -> Result<()> {
    all_passed([
        step("demo", demo::run_built),
        step("chaos", || chaos::run_built(&SHORT_CHAOS)),
    ])
}

/// Runs the simulation that is built in a directory of `target`.
fn simulate(profile: &str, seeds: u32) -> Result<()> {
    let mut simulation = Command::new("nice");
    simulation.arg(target_dir().join(profile).join("sim"));
    run_in_workspace(simulation.args(["seeds", "--seeds", &seeds.to_string(), "--minutes", "10"]))
}
