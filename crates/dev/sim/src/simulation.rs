//! Runs the simulation of one seed, on a thread of its own.

use std::cell::RefCell;
use std::sync::Once;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow};
use serde::{Deserialize, Serialize};
use testkit::{Rng, determinism};

use crate::cluster::{Layout, SimCluster};
use crate::stats::Stats;
use crate::trace::Trace;
use crate::{deployments, fences, planned_stops, twins};

/// How many histories of a volume each run has.
const VOLUME_HISTORIES: u64 = 20;

/// The outcome of a run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Outcome {
    /// The seed.
    pub seed: u64,
    /// The first violation of an invariant.
    pub violation: Option<String>,
    /// The last lines of the trace.
    pub trace_tail: Vec<String>,
    /// A hash of the whole trace: equal for equal runs.
    pub trace_hash: u64,
    /// The simulated time.
    pub simulated_time: Duration,
    /// The real time.
    pub real_time: Duration,
    /// The figures of the run.
    pub stats: Stats,
}

/// Simulates a cluster for at least `duration` of simulated time. With `verbose`, prints the trace
/// and the product's logs.
///
/// # Errors
/// The simulation itself fails, for example because the disk is full. Violations are no errors.
pub(crate) fn run(seed: u64, duration: Duration, verbose: bool) -> Result<Outcome> {
    install_panic_hook();
    let start = Instant::now();
    let thread = std::thread::Builder::new()
        .name(format!("seed-{seed}"))
        .spawn(move || {
            let mut rng = Rng::new(seed);
            determinism::seed_thread(rng.fork());
            run_on_this_thread(seed, rng, duration, verbose)
        })?;
    let outcome = thread
        .join()
        .map_err(|_| anyhow!("the simulation of seed {seed} panicked"))??;
    Ok(Outcome {
        real_time: start.elapsed(),
        ..outcome
    })
}

fn run_on_this_thread(
    seed: u64,
    mut rng: Rng,
    duration: Duration,
    verbose: bool,
) -> Result<Outcome> {
    let _log_guard = verbose.then(print_logs);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()?;
    runtime.block_on(async {
        determinism::start_clocks(|| tokio::time::Instant::now().into_std());
        let start = tokio::time::Instant::now();
        let trace = Trace::new(verbose);
        THREAD_TRACE.set(Some(trace.clone()));
        let mut stats = Stats::default();
        Box::pin(fences::run(&mut rng.fork(), &trace, &mut stats)).await?;
        if trace.violation().is_none() {
            Box::pin(twins::run(&mut rng.fork(), &trace, &mut stats)).await?;
        }
        if trace.violation().is_none() {
            Box::pin(deployments::run(&mut rng.fork(), &trace, &mut stats)).await?;
        }
        if trace.violation().is_none() {
            Box::pin(planned_stops::run(&mut rng.fork(), &trace, &mut stats)).await?;
        }
        if trace.violation().is_none() {
            let layout = Layout::random(&mut rng);
            let mut cluster = Box::pin(SimCluster::new(rng, trace.clone(), layout))
                .await
                .context("creating the cluster")?;
            cluster.run(duration).await?;
            stats.add(&cluster.stats);
        }
        for history in
            (0..VOLUME_HISTORIES).map(|it| seed.wrapping_mul(VOLUME_HISTORIES).wrapping_add(it))
        {
            if let Err(violation) = volume_sim::play(history, volume_sim::Mix::ALL) {
                trace.record_violation(format_args!("{violation}"));
            }
        }
        let simulated_time = start.elapsed();
        Ok(Outcome {
            seed,
            violation: trace.violation(),
            trace_tail: trace.tail(),
            trace_hash: trace.hash(),
            simulated_time,
            real_time: Duration::ZERO,
            stats,
        })
    })
}

thread_local! {
    /// The trace of the run on this thread.
    static THREAD_TRACE: RefCell<Option<Trace>> = const { RefCell::new(None) };
}

/// Records panics as violations. fleetd restarts a part that panics, so they would go unnoticed.
fn install_panic_hook() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let default_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            match THREAD_TRACE.with_borrow(Clone::clone) {
                Some(trace) => trace.record_violation(format_args!("panic: {panic}")),
                None => default_hook(panic),
            }
        }));
    });
}

/// Prints the product's logs until the guard is dropped.
fn print_logs() -> tracing::subscriber::DefaultGuard {
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::DEBUG)
        .without_time()
        .with_ansi(false)
        .with_writer(std::io::stdout)
        .finish();
    tracing::subscriber::set_default(subscriber)
}
