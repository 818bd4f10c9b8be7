//! Runs checks one after the other or at the same time, and reports each failure.

use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};

use crate::build::target_dir;

/// A disk with less free space counts as nearly full. The limit is high because a failed test has
/// already deleted its files.
const NEARLY_FULL_MIB: u64 = 3 * 1024;

/// Runs a check, and prints its name, its result and its duration.
pub(crate) fn step<T>(name: &str, check: impl FnOnce() -> Result<T>) -> Result<T> {
    println!("== {name}");
    let start = Instant::now();
    let result = check();
    let duration = start.elapsed();
    match &result {
        Ok(_) => println!("== {name}: ok after {duration:.1?}"),
        Err(_) => {
            println!("== {name}: FAILED after {duration:.1?}");
            report_full_disk();
        }
    }
    result.with_context(|| format!("the check \"{name}\" failed"))
}

/// Warns if a disk that tests use is nearly full, because their own errors may not name that cause.
fn report_full_disk() {
    for directory in [target_dir(), integration::home(), std::env::temp_dir()] {
        let disk = nix::sys::statvfs::statvfs(&directory);
        if let Ok(free) = disk.map(|it| (it.blocks_available() * it.fragment_size()) >> 20)
            && free < NEARLY_FULL_MIB
        {
            let directory = directory.display();
            println!(
                "== THE DISK IS NEARLY FULL, which may be the cause: {directory} has {free} MiB left; make room and try again"
            );
            return;
        }
    }
}

/// Runs two checks at the same time, and returns the result of the second.
pub(crate) fn both<T>(
    first: impl FnOnce() -> Result<()> + Send,
    second: impl FnOnce() -> Result<T>,
) -> Result<T> {
    std::thread::scope(|scope| {
        let first = scope.spawn(first);
        let second = second();
        let first = first.join();
        match (
            first.unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            second,
        ) {
            (Err(first), Err(second)) => bail!("{first:#}\n{second:#}"),
            (first, second) => first.and(second),
        }
    })
}

/// Fails with the errors of all checks that have failed.
pub(crate) fn all_passed(results: impl IntoIterator<Item = Result<()>>) -> Result<()> {
    let failures = results.into_iter().filter_map(Result::err);
    let failures = Vec::from_iter(failures.map(|error| format!("{error:#}")));
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// The number of processors that this process may use.
pub(crate) fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}
