//! Runs a target on many inputs, with limits on time and memory for each.
//!
//! Each input is made from a seed, so that a failure can be repeated. `FUZZ_INPUTS` sets the number of
//! inputs and `FUZZ_SEED` the first seed.

mod input;
pub mod words;

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use crate::{Rng, env_number};

pub use input::mutated;

/// The processor time for one input in a build without optimization.
const MAX_PROCESSOR_TIME: Duration = Duration::from_secs(10);

/// An input that takes longer than this, however busy the host is, hangs.
const MAX_TIME: Duration = Duration::from_secs(300);

/// How much one input may make the process grow, in KiB.
const MAX_MEMORY: u64 = 256 * 1024;

/// Runs `target` for `count` seeds, or for as many as the environment sets.
///
/// The limits apply to the whole process: see [`in_own_process`](crate::in_own_process).
pub fn run(count: u64, mut target: impl FnMut(&mut Rng) + Send + 'static) {
    let first = env_number("FUZZ_SEED").unwrap_or(0);
    let count = env_number("FUZZ_INPUTS").unwrap_or(count);
    let (done, progress) = mpsc::channel();
    let inputs = std::thread::spawn(move || {
        for seed in first..first + count {
            let before = memory_after_reset();
            let result = catch_unwind(AssertUnwindSafe(|| target(&mut Rng::new(seed))));
            if let Err(panic) = result {
                eprintln!("FUZZ_SEED={seed} FUZZ_INPUTS=1 repeats the input that failed");
                resume_unwind(panic);
            }
            let grown = memory("VmHWM:").saturating_sub(before);
            assert!(grown < MAX_MEMORY, "FUZZ_SEED={seed} takes {grown} KiB");
            if done.send(()).is_err() {
                return;
            }
        }
    });
    // this thread enforces the time limits, because the other one may hang in an input
    for seed in first..first + count {
        let (begun, used_before) = (Instant::now(), processor_time());
        let answer = loop {
            let answer = progress.recv_timeout(Duration::from_secs(1));
            let used = processor_time().saturating_sub(used_before);
            assert!(
                used < MAX_PROCESSOR_TIME,
                "FUZZ_SEED={seed} takes {used:?} of a processor"
            );
            assert!(begun.elapsed() < MAX_TIME, "FUZZ_SEED={seed} hangs");
            if answer != Err(mpsc::RecvTimeoutError::Timeout) {
                break answer;
            }
        };
        if answer.is_err() {
            break;
        }
    }
    if let Err(panic) = inputs.join() {
        resume_unwind(panic);
    }
}

/// The processor time of this process: fields 14 and 15 of `/proc/self/stat`, in hundredths of a
/// second.
fn processor_time() -> Duration {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    // the process name in parentheses may contain spaces
    let (_, fields) = stat.rsplit_once(')').unwrap();
    let fields = fields.split_whitespace().skip(11).take(2);
    let ticks = fields.map(|field| field.parse::<u64>().unwrap());
    Duration::from_millis(ticks.sum::<u64>() * 10)
}

/// The memory in use, in KiB, after resetting the peak through `clear_refs` (proc(5)).
fn memory_after_reset() -> u64 {
    std::fs::write("/proc/self/clear_refs", "5").unwrap();
    memory("VmRSS:")
}

fn memory(field: &str) -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let number = line.and_then(|line| line.trim().strip_suffix(" kB"));
    number.unwrap().trim().parse().unwrap()
}
