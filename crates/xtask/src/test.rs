//! `cargo xtask test`: runs all checks.

use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::build::{cargo, cargo_with_env, run_in_workspace, target_dir};
use crate::chaos::random_seed;
use crate::{chaos, demo, deps, package, previous_release};

/// Options of `cargo xtask test`.
#[derive(Args)]
pub(crate) struct Options {
    /// Also run the long checks, about two hours: both stores, docker, more simulation and chaos
    #[arg(long)]
    all: bool,
    /// Skip the tests on real machines, which need root
    #[arg(long)]
    no_lab: bool,
}

/// One minute with a fixed seed that includes every kind of fault.
const SHORT_CHAOS: chaos::Options = chaos::Options {
    minutes: 1,
    seed: Some(3),
    etcd: false,
};

/// Duration of each random chaos run with `--all`.
const LONG_CHAOS_MINUTES: u64 = 5;

/// The number of clusters to simulate for ten minutes each.
///
/// `cargo xtask sim` simulates longer runs, with an optimized build.
const SEEDS: u32 = 20;
const SEEDS_WITH_ALL: u32 = 1_000;

/// The number of random histories for which the scheduler's cache is compared with planning from
/// nothing.
const HISTORIES_WITH_ALL: &str = "10000";

/// Runs all checks.
///
/// # Errors
/// A check failed; the message names it.
pub(crate) fn run(&Options { all, no_lab }: &Options) -> Result<()> {
    let start = Instant::now();
    let is_root = nix::unistd::geteuid().is_root();
    ensure!(
        no_lab || is_root,
        "tests on real machines need root; skip them with --no-lab"
    );
    step("required packages", deps::ensure)?;
    step("format", || cargo("fmt --all -- --check"))?;
    // machines use the host's /usr, which must not change while they run
    let install = || {
        if !no_lab {
            step("programs for real machines", || prepare_labs(all))?;
        }
        if all {
            step("Vagrantfile", validate_vagrantfile)?;
        }
        Ok(())
    };
    both(install, || step("build", build_tests))?;
    if no_lab {
        println!("== tests on real machines: skipped (--no-lab)");
        step("lints", check_lints)?;
        step("tests", || run_tests(all))?;
        step("simulation", || run_simulation(all))?;
    } else {
        run_all_tests(all)?;
    }
    println!("== all checks passed after {:.0?}", start.elapsed());
    Ok(())
}

/// Tests mostly wait, so lints and simulation run beside them at a low priority. The tests of the
/// crates and the stories do not run together: both depend on time limits of the product.
fn run_all_tests(all: bool) -> Result<()> {
    let beside_tests = || {
        // clippy locks the target directory, so it begins when the tests have begun
        step("demo", demo::run_built)?;
        let lints = || step("lints", check_lints);
        both(lints, || step("chaos", || run_chaos(all)))
    };
    both(beside_tests, || step("tests", || run_tests(all)))?;
    let simulation = || step("simulation", || run_simulation(all));
    both(simulation, || {
        step("tests on real machines", || run_stories(all))
    })?;
    if all {
        step("packages", || package::run(&package::WITH_TESTS))?;
    }
    Ok(())
}

/// Runs two checks at the same time.
fn both(
    first: impl FnOnce() -> Result<()> + Send,
    second: impl FnOnce() -> Result<()>,
) -> Result<()> {
    std::thread::scope(|scope| {
        let first = scope.spawn(first);
        second()?;
        first
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn step(name: &str, check: impl FnOnce() -> Result<()>) -> Result<()> {
    println!("== {name}");
    let start = Instant::now();
    let result = check();
    let duration = start.elapsed();
    match &result {
        Ok(()) => println!("== {name}: ok after {duration:.1?}"),
        Err(_) => println!("== {name}: FAILED after {duration:.1?}"),
    }
    result.with_context(|| format!("the check \"{name}\" failed"))
}

/// Builds all test programs. Every step names the whole workspace: for single packages, cargo would
/// build the dependencies again, with fewer features.
fn build_tests() -> Result<()> {
    // a target with `test = false` is built only if it is named
    cargo("test --workspace --no-run --quiet")?;
    cargo("test --workspace --no-run --quiet --test machines")
}

/// Runs the tests of all crates. Their random inputs are the same each time, with `--all` new ones.
fn run_tests(all: bool) -> Result<()> {
    let threads = waiting_threads(4).to_string();
    let threads = ("RUST_TEST_THREADS", threads.as_ref());
    if !all {
        return cargo_with_env("test --workspace", &[threads]);
    }
    let seed = random_seed()?.to_string();
    println!("PROPTEST_RNG_SEED={seed}");
    let seed = ("PROPTEST_RNG_SEED", seed.as_ref());
    cargo_with_env("test --workspace", &[threads, seed])?;
    let histories = ("PROPTEST_CASES", HISTORIES_WITH_ALL.as_ref());
    cargo_with_env(
        "test --workspace --test plans histories",
        &[seed, histories],
    )
}

/// The number of threads for tests that mostly wait for other programs.
fn waiting_threads(per_processor: usize) -> usize {
    per_processor * std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

fn check_lints() -> Result<()> {
    for targets in ["--all-targets", "--test=machines"] {
        let mut clippy = integration::cargo_command(&["nice"]);
        clippy.args(["clippy", "--quiet", "--workspace", targets]);
        run_in_workspace(clippy.args(["--", "-D", "warnings"]))?;
    }
    Ok(())
}

fn run_simulation(all: bool) -> Result<()> {
    let seeds = if all { SEEDS_WITH_ALL } else { SEEDS };
    let arguments = format!("seeds --seeds {seeds} --minutes 10");
    let mut simulation = Command::new("nice");
    simulation.arg(target_dir().join("debug/sim"));
    run_in_workspace(simulation.args(arguments.split(' ')))
}

fn run_chaos(all: bool) -> Result<()> {
    chaos::run_built(&SHORT_CHAOS)?;
    if !all {
        return Ok(());
    }
    for etcd in [false, true] {
        chaos::run_built(&chaos::Options {
            minutes: LONG_CHAOS_MINUTES,
            seed: None,
            etcd,
        })?;
    }
    Ok(())
}

/// The Debian releases whose systemd the stories in [`SYSTEMD_STORIES`] run on with `--all`, beside
/// the host's: the oldest and the newest version in use, and one between them.
const RELEASES: [&str; 3] = ["bullseye", "trixie", "forky"];

/// The stories in which the version of systemd matters.
const SYSTEMD_STORIES: &str = "activation:: jobs:: readiness:: systemd_versions:: unit_lifecycle:: \
                               timers:: unmet_needs:: busy_sockets::a_service a_busy_mount \
                               fencing::a_fenced_unit_stops fencing::a_fenced_unit_cannot";

fn prepare_labs(all: bool) -> Result<()> {
    deps::ensure_applications()?;
    deps::ensure_browser()?;
    if all {
        deps::ensure_container_engine()?;
        deps::ensure_releases()?;
        previous_release::build()?;
    }
    Ok(())
}

/// Runs the stories: the tests on real machines.
///
/// Most stories exist for both kinds of store. The short version runs them on the embedded store
/// only; the tests of the registry always cover both. It also omits the stories that need a container
/// engine or the previous release, and those that keep the processors busy.
fn run_stories(all: bool) -> Result<()> {
    let skipped = if all {
        ""
    } else {
        "--skip ::on_etcd --skip container_engine:: --skip upgrades:: --skip large_cluster:: \
         --skip failover_examples:: --skip ::under_load::"
    };
    // more would saturate the processors, and save little time
    let threads = waiting_threads(3);
    let test = format!("test --workspace --test machines -- --test-threads {threads}");
    cargo(&format!("{test} {skipped}"))?;
    let releases = if all { &RELEASES[..] } else { &[] };
    for release in releases {
        println!("== the systemd of Debian {release}");
        let stories = format!("{test} --skip ::on_etcd {SYSTEMD_STORIES}");
        cargo_with_env(&stories, &[("FLOTILLA_RELEASE", release.as_ref())])?;
    }
    Ok(())
}

fn validate_vagrantfile() -> Result<()> {
    if !deps::try_install("vagrant") {
        println!("skipped: cannot install vagrant");
        return Ok(());
    }
    run_in_workspace(Command::new("vagrant").args(["validate", "--ignore-provider"]))
}
