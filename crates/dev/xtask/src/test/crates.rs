//! Runs the tests of the crates.

use std::cmp::Reverse;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use anyhow::{Result, ensure};

use super::programs::{TestProgram, cargo_test};
use crate::build::run_in_workspace;
use crate::chaos::random_seed;
use crate::steps::processors;

/// The threads of a test program for each processor. Most tests wait for timers or other programs.
const THREADS_PER_PROCESSOR: usize = 4;

/// The number of random histories for the scheduler's cache, and for the planner of a machine.
const NEW_HISTORIES: &str = "10000";

/// The random inputs of the tests.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Inputs {
    /// The same in each run.
    Fixed,
    /// From a new seed, and more of them.
    New,
}

/// Whether a test that lacks root or a program may be skipped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Skips {
    Allowed,
    Forbidden,
}

/// Runs the test programs and the examples in doc comments.
///
/// # Errors
/// A test failed; the message names its program.
pub(super) fn run(mut programs: Vec<TestProgram>, inputs: Inputs, skips: Skips) -> Result<()> {
    let threads = THREADS_PER_PROCESSOR * processors();
    let mut variables = vec![("RUST_TEST_THREADS", threads.to_string())];
    if skips == Skips::Forbidden {
        variables.push((testkit::host::NO_SKIPS, "1".to_owned()));
    }
    if inputs == Inputs::New {
        let seed = random_seed()?;
        println!("PROPTEST_RNG_SEED={seed}");
        variables.push(("PROPTEST_RNG_SEED", seed.to_string()));
    }
    // large programs run long, and must not be the last to start
    programs.sort_by_key(|program| Reverse(program.path.metadata().map(|file| file.len()).ok()));
    let commands = programs.into_iter().map(|program| {
        let mut command = Command::new(program.path);
        command.current_dir(program.directory);
        command.envs(variables.clone());
        (program.name, command)
    });
    let mut examples = cargo_test();
    examples.args(["--doc", "--quiet"]);
    run_concurrently(commands.chain([("doc comments".to_owned(), examples)]))?;
    if inputs == Inputs::New {
        for program in ["--test=plans", "--test=planner"] {
            let listed = cargo_test()
                .args([program, "histories", "--", "--list"])
                .output()?;
            ensure!(
                String::from_utf8_lossy(&listed.stdout).contains(": test"),
                "{program} has no histories"
            );
            let mut histories = cargo_test();
            histories
                .args([program, "histories"])
                .env("PROPTEST_CASES", NEW_HISTORIES);
            run_in_workspace(histories.envs(variables.clone()))?;
        }
    }
    Ok(())
}

/// Runs one command for each processor at a time. cargo would run one after the other, and leave
/// the processors idle while the last test of each program waits.
fn run_concurrently(commands: impl Iterator<Item = (String, Command)> + Send) -> Result<()> {
    let queue = Mutex::new(commands);
    let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
    let (failed, failures) = std::sync::mpsc::channel();
    std::thread::scope(|scope| {
        for _ in 0..processors() {
            scope.spawn(|| {
                while let Some((name, command)) = next() {
                    if let Err(error) = run_and_print(&name, command) {
                        // the receiver outlives the threads
                        let _ = failed.send(format!("{name}: {error:#}"));
                    }
                }
            });
        }
    });
    let failures = Vec::from_iter(failures.try_iter());
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}

/// Prints the output of a command in one piece, when it has ended.
fn run_and_print(name: &str, mut command: Command) -> Result<()> {
    println!("-- {name}: started");
    // a pipe would stay open for as long as any process that a test has left behind
    let log = tempfile::NamedTempFile::new()?;
    command
        .stdout(log.as_file().try_clone()?)
        .stderr(log.as_file().try_clone()?);
    let status = command.stdin(Stdio::null()).status()?;
    print!(
        "-- {name}\n{}",
        String::from_utf8_lossy(&std::fs::read(&log)?)
    );
    ensure!(status.success(), "{status}");
    Ok(())
}
