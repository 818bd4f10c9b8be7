//! Runs many seeds in parallel, each in a process of its own, and prints a summary.

use std::io::{IsTerminal as _, Write as _};
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Args;

use crate::seed;
use crate::simulation::Outcome;
use crate::stats::Stats;

/// Options of `sim seeds`.
#[derive(Debug, Clone, Args)]
pub struct Options {
    /// Number of seeds to run
    #[arg(long, default_value_t = 200)]
    seeds: u64,
    /// First seed
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Simulated minutes per seed
    #[arg(long, default_value_t = 60)]
    minutes: u64,
    /// Number of parallel processes [default: the number of processors]
    #[arg(long)]
    jobs: Option<usize>,
    /// Run all seeds even if one violates an invariant
    #[arg(long)]
    keep_going: bool,
    /// Print every fault and the daemons' logs
    #[arg(long)]
    verbose: bool,
}

/// Runs the seeds and returns whether all invariants held. Stops at the first violation, unless
/// `--keep-going` is given.
///
/// # Errors
/// The simulation itself fails.
pub fn run(options: &Options) -> Result<bool> {
    let start = Instant::now();
    let summary = Mutex::new(Summary::default());
    run_workers(options, &summary)?;
    let final_summary = summary.into_inner().unwrap_or_default();
    eprintln!();
    final_summary.print(start.elapsed());
    for outcome in &final_summary.violations {
        print_violation(outcome, options);
    }
    Ok(final_summary.violations.is_empty())
}

fn run_workers(options: &Options, summary: &Mutex<Summary>) -> Result<()> {
    let sim = std::env::current_exe()?;
    let queue = SeedQueue::new(options);
    let processors = || std::thread::available_parallelism().map_or(1, usize::from);
    let jobs = if options.verbose {
        1
    } else {
        options.jobs.unwrap_or_else(processors)
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs)
            .map(|_| scope.spawn(|| run_worker(options, &sim, &queue, summary)))
            .collect();
        for worker in workers {
            match worker.join() {
                Ok(result) => result?,
                Err(panic) => std::panic::resume_unwind(panic),
            }
        }
        Ok(())
    })
}

fn run_worker(
    options: &Options,
    sim: &Path,
    queue: &SeedQueue,
    summary: &Mutex<Summary>,
) -> Result<()> {
    while let Some(seed) = queue.next() {
        let seed_options = seed::Options {
            seed,
            minutes: options.minutes,
            verbose: options.verbose,
        };
        let outcome = seed::spawn(sim, &seed_options, |line| println!("{line}"))
            .inspect_err(|_| queue.stop())?;
        if let Some(violation) = &outcome.violation {
            // the summary with the trace may be an hour away
            println!("\nseed {}: {violation}", outcome.seed);
            if !options.keep_going {
                queue.stop();
            }
        }
        if let Ok(mut summary) = summary.lock() {
            summary.add(outcome);
            summary.print_progress(options.seeds);
        }
    }
    Ok(())
}

/// The seeds that are still to be run.
struct SeedQueue {
    from: u64,
    count: u64,
    started: AtomicU64,
    stopped: AtomicBool,
}

impl SeedQueue {
    fn new(options: &Options) -> SeedQueue {
        SeedQueue {
            from: options.from,
            count: options.seeds,
            started: AtomicU64::new(0),
            stopped: AtomicBool::new(false),
        }
    }

    fn next(&self) -> Option<u64> {
        let index = self.started.fetch_add(1, Relaxed);
        (index < self.count && !self.stopped.load(Relaxed)).then_some(self.from + index)
    }

    fn stop(&self) {
        self.stopped.store(true, Relaxed);
    }
}

/// The results of all seeds so far.
#[derive(Debug, Default)]
struct Summary {
    seeds: u64,
    simulated_time: Duration,
    slowest_seed: Duration,
    stats: Stats,
    violations: Vec<Outcome>,
}

impl Summary {
    fn add(&mut self, outcome: Outcome) {
        self.seeds += 1;
        self.simulated_time += outcome.simulated_time;
        self.slowest_seed = self.slowest_seed.max(outcome.real_time);
        self.stats.add(&outcome.stats);
        if outcome.violation.is_some() {
            self.violations.push(outcome);
        }
    }

    /// Updates the progress line on a terminal.
    fn print_progress(&self, total: u64) {
        if !std::io::stderr().is_terminal() {
            return;
        }
        eprint!(
            "\r{} of {total} seeds, {} faults ",
            self.seeds,
            self.stats.total_faults()
        );
        // progress is not worth an error
        let _ = std::io::stderr().flush();
    }

    fn print(&self, real_time: Duration) {
        let stats = &self.stats;
        let fault_counts: Vec<String> = stats
            .faults
            .iter()
            .map(|(kind, count)| format!("{kind} {count}"))
            .collect();
        println!("seeds                {}", self.seeds);
        println!(
            "simulated time       {:.1} h",
            self.simulated_time.as_secs_f64() / 3600.0
        );
        println!(
            "real time            {:.1} s; slowest seed {:.2} s",
            real_time.as_secs_f64(),
            self.slowest_seed.as_secs_f64()
        );
        println!(
            "requests             {} successful, {} refused or failed",
            stats.successful_requests, stats.failed_requests
        );
        println!(
            "faults               {}: {}",
            stats.total_faults(),
            fault_counts.join(", ")
        );
        println!("planned stops        {}", stats.planned_stops);
        println!("invocation checks    {}", stats.invocation_checks);
        println!(
            "slowest convergence  {:.1} s",
            stats.slowest_convergence.as_secs_f64()
        );
    }
}

fn print_violation(outcome: &Outcome, options: &Options) {
    println!("\nseed {}, end of the trace:", outcome.seed);
    outcome
        .trace_tail
        .iter()
        .for_each(|line| println!("{line}"));
    println!(
        "\nviolation: {}",
        outcome.violation.as_deref().unwrap_or_default()
    );
    println!(
        "replay:    cargo xtask sim --seeds 1 --from {} --minutes {} --verbose",
        outcome.seed, options.minutes
    );
}
