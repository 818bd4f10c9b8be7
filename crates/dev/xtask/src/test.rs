//! `cargo xtask test`: runs all checks.

mod crates;
mod programs;

use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use clap::Args;

use self::programs::{TestProgram, cargo_test};
use crate::build::{cargo, run_in_workspace, target_dir};
use crate::{chaos, demo, deps, package, previous_release};

/// Options of `cargo xtask test`.
#[derive(Args)]
pub(crate) struct Options {
    /// Also run the long checks, about two hours: all stories, both stores, more simulation and chaos
    #[arg(long)]
    all: bool,
    /// Run only the lints and the tests that need neither machines nor root
    #[arg(long, alias = "no-lab")]
    quick: bool,
}

/// One minute with a fixed seed that includes every kind of fault.
const SHORT_CHAOS: chaos::Options = chaos::Options {
    minutes: 1,
    seed: Some(3),
    etcd: false,
    volumes: false,
};

/// Duration of each random chaos run with `--all`.
const LONG_CHAOS_MINUTES: u64 = 5;

/// The number of clusters to simulate for ten minutes each.
///
/// `cargo xtask sim` simulates longer runs.
const SEEDS: u32 = 4;
const SEEDS_WITH_ALL: u32 = 1_000;

/// The stories that run without `--all`: the two promises, the data, and one path through each main
/// feature. CI must end within 20 minutes, and a fresh build takes eleven on two cores.
const MAIN_STORIES: &str = "--skip ::long:: compatibility:: conformance:: fencing:: volumes:: \
                            volume_backups:: deployments:: front:: network:: alarms:: namespaces:: \
                            exec:: lost_machines:: unit_lifecycle:: web_page::";

/// The stories for each processor that run at the same time. More would saturate the processors,
/// and save little time.
const STORIES_PER_PROCESSOR: usize = 3;

/// Runs all checks.
///
/// # Errors
/// A check failed; the message names it.
pub(crate) fn run(&Options { all, quick }: &Options) -> Result<()> {
    let start = Instant::now();
    let is_root = nix::unistd::geteuid().is_root();
    ensure!(
        quick || is_root,
        "tests on real machines need root; skip them with --quick"
    );
    step("required packages", deps::ensure_tests)?;
    step("format", || cargo("fmt --all -- --check"))?;
    // machines use the host's /usr, which must not change while they run
    let install = || {
        if !quick {
            step("programs for real machines", || prepare_labs(all))?;
        }
        if all {
            step("Vagrantfile", validate_vagrantfile)?;
        }
        Ok(())
    };
    let programs = both(install, || step("build and lints", programs::build))?;
    // while the kernel writes the build to the disk, the stores of the tests would wait for seconds
    run_in_workspace(Command::new("sync").arg("--file-system").arg(target_dir()))?;
    // at a low priority, it gets the processor time that the tests leave
    let simulation = || step("simulation", || run_simulation(all));
    both(simulation, || {
        if quick {
            step("tests", || crates::run(programs, all))
        } else {
            run_all_tests(programs, all)
        }
    })?;
    if quick {
        println!("== tests on real machines: skipped (--quick)");
    }
    println!("== all checks passed after {:.0?}", start.elapsed());
    Ok(())
}

/// The tests of the crates and the stories do not run together: both depend on time limits of the
/// product. A failed check does not keep the later ones from running.
fn run_all_tests(programs: Vec<TestProgram>, all: bool) -> Result<()> {
    let beside_tests = || {
        step("demo", demo::run_built)?;
        step("chaos", || run_chaos(all))
    };
    let tests = || step("tests", || crates::run(programs, all));
    let mut results = vec![both(beside_tests, tests)];
    // upgrades need the released programs, which only `--all` builds; `compatibility` has recordings
    let filters = if all {
        "--skip ::virtual_machine::"
    } else {
        MAIN_STORIES
    };
    results.push(run_stories("tests on real machines", filters, None));
    if all {
        // an emulated machine needs a processor of its own
        for subject in ["volumes", "rented"] {
            let story = format!("{subject}::long::virtual_machine::");
            results.push(run_stories(
                &format!("virtual machine: {subject}"),
                &story,
                None,
            ));
        }
        for release in RELEASES {
            let name = format!("the systemd of Debian {release}");
            let filters = format!("--skip ::on_etcd {SYSTEMD_STORIES}");
            results.push(run_stories(&name, &filters, Some(release)));
        }
        results.push(step("packages", || package::run(&package::WITH_TESTS)));
    }
    let failures = results.into_iter().filter_map(Result::err);
    let failures = Vec::from_iter(failures.map(|error| format!("{error:#}")));
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// Runs two checks at the same time, and returns the result of the second.
fn both<T>(
    first: impl FnOnce() -> Result<()> + Send,
    second: impl FnOnce() -> Result<T>,
) -> Result<T> {
    std::thread::scope(|scope| {
        let first = scope.spawn(first);
        let result = second()?;
        let first = first.join();
        first.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        Ok(result)
    })
}

fn step<T>(name: &str, check: impl FnOnce() -> Result<T>) -> Result<T> {
    println!("== {name}");
    let start = Instant::now();
    let result = check();
    let duration = start.elapsed();
    match &result {
        Ok(_) => println!("== {name}: ok after {duration:.1?}"),
        Err(_) => println!("== {name}: FAILED after {duration:.1?}"),
    }
    result.with_context(|| format!("the check \"{name}\" failed"))
}

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

fn run_simulation(all: bool) -> Result<()> {
    let simulate = |profile: &str, seeds: u32| {
        let arguments = format!("seeds --seeds {seeds} --minutes 10");
        let mut simulation = Command::new("nice");
        simulation.arg(target_dir().join(profile).join("sim"));
        run_in_workspace(simulation.args(arguments.split(' ')))
    };
    simulate("debug", SEEDS)?;
    if !all {
        return Ok(());
    }
    // without optimization, these seeds would take two hours of processor time
    let mut build = integration::cargo_command(&["nice"]);
    run_in_workspace(build.args(["build", "--quiet", "--release", "--package", "sim"]))?;
    simulate("release", SEEDS_WITH_ALL)
}

fn run_chaos(all: bool) -> Result<()> {
    chaos::run_built(&SHORT_CHAOS)?;
    if !all {
        return Ok(());
    }
    for (etcd, volumes) in [(false, false), (true, false), (false, true)] {
        chaos::run_built(&chaos::Options {
            minutes: LONG_CHAOS_MINUTES,
            seed: None,
            etcd,
            volumes,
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
    deps::ensure_releases()?;
    integration::create_podman_release()?;
    if all {
        deps::ensure_long_stories()?;
        integration::backup_programs()?;
        deps::ensure_container_engine()?;
        deps::ensure_virtual_machine()?;
        previous_release::build()?;
    }
    Ok(())
}

/// Runs some of the stories: the tests on real machines, with the host's system or a Debian release.
fn run_stories(name: &str, filters: &str, release: Option<&str>) -> Result<()> {
    let threads = format!("--test-threads={}", STORIES_PER_PROCESSOR * processors());
    let mut command = cargo_test();
    command.args(["--test=machines", "--", &threads]);
    command.args(filters.split_whitespace());
    command.envs(release.map(|release| ("FLOTILLA_RELEASE", release)));
    step(name, || run_in_workspace(&mut command))
}

fn validate_vagrantfile() -> Result<()> {
    if !deps::try_install("vagrant") {
        println!("skipped: cannot install vagrant");
        return Ok(());
    }
    run_in_workspace(Command::new("vagrant").args(["validate", "--ignore-provider"]))
}
