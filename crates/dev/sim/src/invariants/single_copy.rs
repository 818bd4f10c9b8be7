//! Invariant: a fenced unit never runs on two machines at the same time, however briefly. Any other
//! unit that is neither global nor start-first never does while the leases of both are valid, and the
//! first machine has reported its copy.

use std::collections::BTreeMap;

use fake_systemd::EndedInvocation;
use model::MachineId;
use tokio::time::Instant;

use crate::machine::SimMachine;
use crate::observer::Observer;
use crate::units;

/// Finds a unit that has run on two machines at once since the previous call. Considers running
/// invocations and those that have ended since.
pub(crate) fn overlapping_invocations(
    machines: &mut BTreeMap<MachineId, SimMachine>,
    observer: &Observer,
) -> Option<String> {
    let ended_at = Instant::now();
    let mut runs: Vec<(&MachineId, EndedInvocation)> = Vec::new();
    for (id, machine) in machines {
        let running = machine.running().into_iter();
        let running = running.map(|(unit, invocation)| EndedInvocation {
            unit,
            invocation,
            ended_at,
            rank: u64::MAX,
        });
        let all = running.chain(machine.take_ended_invocations());
        let exclusive = all.filter_map(|run| exclusive_part(id, run, observer));
        runs.extend(exclusive.map(|run| (id, run)));
    }
    for (index, (machine, run)) in runs.iter().enumerate() {
        let overlapping = runs[index + 1..]
            .iter()
            .find(|(other_machine, other_run)| other_machine != machine && overlap(run, other_run));
        if let Some((other_machine, other_run)) = overlapping {
            return Some(format!(
                "{} ran twice: on {machine} {} and on {other_machine} {}",
                run.unit,
                describe_period(run),
                describe_period(other_run)
            ));
        }
    }
    None
}

/// Returns the part of a run that no other such part may overlap.
///
/// A machine that returns after its lease has expired still runs the units that have moved meanwhile.
/// Its runs therefore count only if its lease has been valid ever since it got the unit. They do not
/// count either if the unit moves before the machine could report its start: the next machine waits only
/// for reported copies.
fn exclusive_part(
    machine: &MachineId,
    run: EndedInvocation,
    observer: &Observer,
) -> Option<EndedInvocation> {
    let name = run.unit.as_str();
    if units::is_fenced(name) {
        return Some(run);
    }
    let may_overlap = units::is_global(name) || units::starts_first(name);
    let period = observer.leased_period(&run.unit, machine)?;
    let ended_at = run.ended_at.min(period.end);
    (!may_overlap && period.contains(&run.invocation.started_at?))
        .then_some(EndedInvocation { ended_at, ..run })
}

/// Whether two runs are of the same unit and overlap in time.
fn overlap(a: &EndedInvocation, b: &EndedInvocation) -> bool {
    let started_before_end = |a: &EndedInvocation, b: &EndedInvocation| {
        let started = a.invocation.started_at;
        started.is_some_and(|started| started < b.ended_at)
    };
    a.unit == b.unit && started_before_end(a, b) && started_before_end(b, a)
}

fn describe_period(run: &EndedInvocation) -> String {
    let ago = |at: Instant| format!("{:.3} s ago", at.elapsed().as_secs_f64());
    let started = run
        .invocation
        .started_at
        .map_or("an unknown time".to_owned(), ago);
    format!("from {started} to {}", ago(run.ended_at))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::time::Duration;

    use fake_systemd::Invocation;
    use unitfile::UnitName;

    use super::*;

    fn run(unit: &str, epoch: Instant, started: u64, ended: u64) -> EndedInvocation {
        let at = |seconds| epoch + Duration::from_secs(seconds);
        EndedInvocation {
            unit: UnitName::parse(unit).unwrap(),
            invocation: Invocation {
                id: 1,
                started_at: Some(at(started)),
            },
            ended_at: at(ended),
            rank: ended,
        }
    }

    #[test]
    fn runs_of_one_unit_overlap_if_they_share_any_moment() {
        let epoch = Instant::now();
        let db = |started, ended| run("db.service", epoch, started, ended);
        assert!(overlap(&db(0, 5), &db(4, 9)));
        assert!(overlap(&db(4, 9), &db(0, 5)));
        assert!(overlap(&db(0, 9), &db(4, 5)));
        assert!(!overlap(&db(0, 5), &db(5, 9)));
        assert!(!overlap(&db(5, 9), &db(0, 5)));
        assert!(!overlap(&db(0, 5), &run("web.service", epoch, 4, 9)));
    }
}
