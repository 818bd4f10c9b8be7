//! A seed repeats its run, so that a violation can be examined. Costs do not grow faster than the
//! cluster.
//!
//! `cargo xtask test` simulates many seeds, and `cargo xtask sim` as many as you want. Seeds that have
//! found a defect are not kept: each change of the program gives them another run.
#![allow(clippy::unwrap_used)]

use std::path::Path;

use sim::scale::{self, Phase, StoreKind};
use sim::seed;

/// The trace and all logs of five simulated minutes.
fn verbose_output(seed: u64) -> String {
    let options = seed::Options {
        seed,
        minutes: 5,
        verbose: true,
    };
    let mut lines = Vec::new();
    let program = Path::new(env!("CARGO_BIN_EXE_sim"));
    seed::spawn(program, &options, |line| lines.push(line.to_owned())).unwrap();
    lines.join("\n")
}

#[test]
fn a_seed_repeats_its_run_exactly() {
    let (first, second) = (verbose_output(7), verbose_output(7));
    assert!(first.lines().count() > 1000, "{first}");
    assert!(first == second, "two runs of seed 7 differ");
    assert!(first != verbose_output(8));
}

/// Compares bytes, which do not depend on the load of the host.
#[test]
fn only_the_traffic_of_the_leader_grows_with_the_machines_and_linearly() {
    let measure = |machines| scale::measure(machines, StoreKind::Simulated, Some(1), true).unwrap();
    for (small, large) in measure(20).into_iter().zip(measure(60)) {
        let costs = format!("20 machines: {small:?}, 60 machines: {large:?}");
        assert!(small.member_bytes > 0, "{costs}");
        assert!(large.leader_bytes <= small.leader_bytes * 4, "{costs}");
        // one machine at a time takes longer, and meanwhile all renew their leases
        let percent = match small.phase {
            Phase::RollOut => 200,
            _ => 125,
        };
        assert!(
            large.member_bytes * 100 <= small.member_bytes * percent,
            "{costs}"
        );
    }
}

/// Each machine reads the record of each member, so the bytes of joining do grow.
#[test]
fn a_front_reads_neither_other_units_nor_the_reports_of_other_machines() {
    let measure = |machines| scale::measure(machines, StoreKind::Simulated, None, false).unwrap();
    for (small, large) in measure(10).into_iter().zip(measure(30)).skip(1) {
        assert!(
            large.member_bytes * 100 <= small.member_bytes * 125,
            "10 machines: {small:?}, 30 machines: {large:?}"
        );
    }
}
