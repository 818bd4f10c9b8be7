//! Plays a sequence on the fake systemd, in simulated time.

use std::time::Duration;

use fake_systemd::FakeSystemd;
use futures_util::FutureExt;
use systemd::Systemd;
use unitfile::UnitName;

use super::generate::{Operation, Sequence};
use super::observe::{Client, Step};

/// How long the processes of each unit take to end, and how late its restarts are: no time, longer
/// than the timers of the units, and in both orders of their names.
const LATENCIES: [fn(&UnitName) -> Duration; 4] = [
    |_| Duration::ZERO,
    |unit| Duration::from_millis(4_u64.pow(number(unit))),
    |unit| Duration::from_millis(30 * 4_u64.pow(number(unit))),
    |unit| Duration::from_millis(30 * 4_u64.pow(3 - number(unit))),
];

/// Longer than all short timers and latencies together, and much shorter than the long ones.
const SETTLE_TIME: Duration = Duration::from_secs(10);

/// Removes the operations whose outcome depends on the speed of the machine. Returns what the others
/// lead to.
pub(super) fn remove_races(sequence: &mut Sequence) -> Vec<Step> {
    loop {
        let [expected, others @ ..] = LATENCIES.map(|latency| play(sequence, latency));
        let is_race = |index: &usize| {
            let step = expected.get(*index);
            step.is_none() || others.iter().any(|other| other.get(*index) != step)
        };
        match (0..sequence.operations.len()).find(is_race) {
            Some(race) => drop(sequence.operations.remove(race)),
            None => return expected,
        }
    }
}

/// Returns the steps before the first one after which the machine does not come to rest.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn play(sequence: &Sequence, latency: fn(&UnitName) -> Duration) -> Vec<Step> {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("units");
    std::fs::create_dir(&directory).unwrap();
    let systemd = FakeSystemd::boot(&directory).with_latency(latency);
    let mut client = Client::new(systemd.clone(), sequence, &directory);
    let mut steps = Vec::new();
    for operation in &sequence.operations {
        let reply = client.call(operation).await;
        match operation {
            Operation::Crash(unit) => systemd.crash(unit),
            // without its file, the service takes the signal that ends the command for a failure
            Operation::Finish(unit) if has_no_file(unit, &steps) => break,
            Operation::Finish(unit) => systemd.finish(unit),
            Operation::Connect => systemd.set_connections(&sequence.socket, true),
            Operation::SetFlag(..) => systemd.notice_files(),
            _ => {}
        }
        tokio::time::sleep(SETTLE_TIME).await;
        systemd.changes().next().now_or_never();
        tokio::time::sleep(SETTLE_TIME / 2).await;
        let is_restless = systemd.changes().next().now_or_never().is_some();
        let jobs = systemd.jobs().into_iter();
        let jobs = jobs.map(|(unit, job)| (unit, job.to_owned())).collect();
        let observation = client.observe(&jobs).await;
        // a trigger fails when it has tried too often within a time
        let has_given_up = |line: &String| !line.contains(".service") && line.contains(" failed ");
        // whether a trigger overtakes a stop that has not begun depends on systemd's event loop
        let canceled = format!("{operation:?}: Canceled");
        let is_overtaken = observation.last().is_some_and(|it| it.ends_with(&canceled));
        if is_restless || is_overtaken || observation.iter().any(has_given_up) {
            break;
        }
        steps.push(Step { reply, observation });
    }
    steps
}

fn has_no_file(unit: &UnitName, steps: &[Step]) -> bool {
    let mut lines = steps.last().into_iter().flat_map(|step| &step.observation);
    lines.any(|line| line.starts_with(&format!("{unit} not-found")))
}

/// The number of a service, from 0 to 3.
fn number(unit: &UnitName) -> u32 {
    let last = unit.stem().chars().last();
    last.and_then(|it| it.to_digit(10)).unwrap_or(0)
}
