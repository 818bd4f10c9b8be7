//! Runs many simulations.

use std::sync::atomic::{AtomicU64, Ordering};

use testkit::{Rng, determinism, env_number};

use super::recorder::Totals;
use super::{disasters, half_dead, run};

type Outcome = Result<Totals, String>;

#[test]
fn clusters_keep_their_guarantees_under_faults() {
    run_seeds(12, run::simulate);
}

#[test]
fn members_work_around_hanging_disks_and_broken_links() {
    run_seeds(6, half_dead::simulate);
}

#[test]
fn one_cluster_remains_after_recoveries_and_new_addresses() {
    run_seeds(4, disasters::simulate);
}

/// Runs a seed on a new thread. A panic is a violation.
fn run_on_thread<F: Future<Output = Outcome> + 'static>(
    seed: u64,
    simulate: fn(Rng) -> F,
) -> Outcome {
    let run = move || {
        determinism::seed_thread(Rng::new(seed));
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime
            .enable_time()
            .start_paused(true)
            .build()
            .map_err(|error| error.to_string())?
            .block_on(async {
                determinism::start_clocks(|| tokio::time::Instant::now().into_std());
                simulate(Rng::new(seed)).await
            })
    };
    let thread = std::thread::Builder::new().name(format!("seed {seed}"));
    match thread.spawn(run).map(|thread| thread.join()) {
        Ok(Ok(result)) => result,
        _ => Err("a panic".to_owned()),
    }
}

/// Runs `count` seeds, or those that the environment selects.
fn run_seeds<F: Future<Output = Outcome> + 'static>(count: u64, simulate: fn(Rng) -> F) {
    let (first, count) = match env_number("STORE_SIM_SEED") {
        Some(seed) => (seed, 1),
        None => (
            env_number("STORE_SIM_FROM").unwrap_or(1),
            env_number("STORE_SIM_SEEDS").unwrap_or(count),
        ),
    };
    let next = AtomicU64::new(first);
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let run_some = || {
        let mut failures = Vec::new();
        let mut total = Totals::default();
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= first + count {
                return (failures, total);
            }
            match run_on_thread(seed, simulate) {
                Ok(totals) => {
                    total.successful += totals.successful;
                    total.unknown += totals.unknown;
                }
                Err(violation) => {
                    println!("seed {seed}: {violation}\n");
                    failures.push(seed);
                }
            }
        }
    };
    let results: Vec<_> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..processors).map(|_| scope.spawn(run_some)).collect();
        let results = workers.into_iter().map(|worker| worker.join());
        results.filter_map(Result::ok).collect()
    });
    let mut failures: Vec<u64> = results
        .iter()
        .flat_map(|(seeds, _)| seeds.clone())
        .collect();
    failures.sort_unstable();
    let successful: usize = results.iter().map(|(_, total)| total.successful).sum();
    let unknown: usize = results.iter().map(|(_, total)| total.unknown).sum();
    println!("{count} seeds: {successful} operations, and {unknown} with an unknown outcome");
    assert!(
        failures.is_empty(),
        "seeds {failures:?} fail; repeat one with STORE_SIM_SEED=N"
    );
}
