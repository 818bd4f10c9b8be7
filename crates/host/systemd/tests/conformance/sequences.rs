//! Gives the fake and the real systemd the same generated operations, and compares them after each.
//!
//! No process ends before an operation ends it, so the real systemd comes to rest after each
//! operation, however busy the machine is. Operations whose outcome depends on which of two
//! processes or timers is faster are left out.
//!
//! `SYSTEMD_SEQUENCES=200` compares more sequences, and `SYSTEMD_SEQUENCE_FROM=N` begins with
//! another seed.

mod fake;
mod generate;
mod observe;
mod real;

use std::collections::BTreeSet;
use std::ops::Range;

use self::generate::Sequence;

/// The number of sequences of a default run.
const SEQUENCES: u64 = 8;

fn seeds() -> Range<u64> {
    let number = |name| {
        let value = std::env::var(name).ok().filter(|value| !value.is_empty())?;
        Some(value.parse::<u64>().expect("a number"))
    };
    let first = number("SYSTEMD_SEQUENCE_FROM").unwrap_or(1);
    first..first + number("SYSTEMD_SEQUENCES").unwrap_or(SEQUENCES)
}

#[test]
#[ignore = "needs root, and systemd as PID 1"]
fn fake_and_real_systemd_agree_after_each_operation() {
    let (mut words, mut differences) = (BTreeSet::new(), Vec::new());
    for seed in seeds() {
        let directory = tempfile::tempdir().unwrap();
        let mut sequence = Sequence::generate(seed, directory.path());
        let expected = fake::remove_races(&mut sequence);
        let lines = expected.iter().flat_map(|step| &step.observation);
        words.extend(lines.flat_map(|line| line.split(' ')).map(str::to_owned));
        if let Err(difference) = real::compare(&sequence, &expected) {
            differences.push(format!("SYSTEMD_SEQUENCE_FROM={seed}\n{difference}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));
    if seeds() == (1..1 + SEQUENCES) {
        let states = "start running exited stop auto-restart failed listening waiting \
                      elapsed not-found Canceled Failed(\"dependency\") restarts=1 needs-reload";
        let missing = Vec::from_iter(states.split(' ').filter(|it| !words.contains(*it)));
        assert!(missing.is_empty(), "no sequence reaches {missing:?}");
    }
}
