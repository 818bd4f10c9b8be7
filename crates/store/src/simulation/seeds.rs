//! Runs many simulations.

use std::sync::atomic::{AtomicU64, Ordering};

use testkit::env_number;

use super::recorder::Totals;
use super::run::run;

/// The number of seeds to run by default.
const SEEDS: u64 = 12;

/// Runs a seed on a new thread. A panic is a violation.
fn run_on_thread(seed: u64) -> Result<Totals, String> {
    let simulation = std::thread::Builder::new().name(format!("seed {seed}"));
    match simulation
        .spawn(move || run(seed))
        .map(|thread| thread.join())
    {
        Ok(Ok(result)) => result,
        _ => Err("a panic".to_owned()),
    }
}

#[test]
fn clusters_keep_their_guarantees_under_faults() {
    let (first, count) = match env_number("STORE_SIM_SEED") {
        Some(seed) => (seed, 1),
        None => (
            env_number("STORE_SIM_FROM").unwrap_or(1),
            env_number("STORE_SIM_SEEDS").unwrap_or(SEEDS),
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
            match run_on_thread(seed) {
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
