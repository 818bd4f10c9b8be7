//! Invariant: no planned stop takes the last ready instance of a service while another one is on its way.
//!
//! The check reads only when systemd has started and stopped units. It knows neither the records nor
//! the reason for a stop: each stop counts as planned unless a fault has hit a machine of the service.
//!
//! An instance is on its way while it starts or restarts. For example, store@1.service is updated
//! and needs 10 s to start. A drain must not stop the only other instance during those 10 s.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use model::MachineId;
use tokio::time::Instant;
use unitfile::UnitName;

use crate::machine::SimMachine;
use crate::units::{STORE_AGENT, STORE_START, is_store};

/// Events this close count as simultaneous. It also covers the clocks that run wrong.
const MOMENT: Duration = Duration::from_secs(1);

/// The longest time from the stop of an instance to the beginning of its next run.
const RESTART: Duration = Duration::from_secs(3);

/// How long after a fault a machine has caught up with its schedule.
const RECOVERY: Duration = Duration::from_secs(20);

/// The faults so far, and up to when the stops were checked.
#[derive(Debug, Default)]
pub(crate) struct LastReady {
    faults: Vec<(MachineId, Range<Instant>)>,
    /// When a request may have arrived, or a fault may have ended.
    steps: Vec<Instant>,
    checked_until: Option<Instant>,
}

#[derive(Debug)]
struct Run<'a> {
    unit: UnitName,
    machine: &'a MachineId,
    start: Instant,
    end: Instant,
    /// Orders the ends that have the same time.
    end_rank: u64,
}

impl Run<'_> {
    fn became_ready(&self) -> bool {
        self.end > self.start + STORE_START + MOMENT
    }

    fn is_ready_after(&self, time: Instant) -> bool {
        self.start + STORE_START < time + MOMENT && time + MOMENT < self.end
    }

    fn ends_with(&self, other: &Run<'_>) -> bool {
        self.end < other.end + MOMENT && other.end < self.end + MOMENT
    }
}

impl LastReady {
    pub(crate) fn note_fault(&mut self, machine: MachineId, until: Instant) {
        self.faults
            .push((machine, Instant::now()..until + RECOVERY));
    }

    pub(crate) fn note_step(&mut self) {
        self.steps.push(Instant::now());
    }

    /// Checks the planned stops of ready instances since the previous call. Returns their number.
    pub(crate) fn check(
        &mut self,
        machines: &BTreeMap<MachineId, SimMachine>,
    ) -> Result<u64, String> {
        let (now, all) = (Instant::now(), machines.values().flat_map(runs));
        let (runs, others): (Vec<_>, Vec<_>) = all.partition(|run| is_store(run.unit.as_str()));
        let since = self.checked_until.replace(now);
        let is_new = |run: &Run<'_>| since <= Some(run.end + RESTART) && run.end + RESTART < now;
        let stops = runs
            .iter()
            .filter(|run| is_new(run) && run.became_ready() && !self.is_disturbed(&runs, run.end));
        let mut count = 0;
        for stop in stops {
            count += 1;
            // the instances of one machine cannot take turns when the unit that they require stops
            let mut agents = others.iter().filter(|run| run.unit.as_str() == STORE_AGENT);
            let stops_all =
                agents.any(|agent| agent.machine == stop.machine && agent.ends_with(stop));
            let beside = runs
                .iter()
                .filter(|run| run.unit != stop.unit && !(stops_all && run.machine == stop.machine));
            if !runs.iter().any(|run| run.is_ready_after(stop.end))
                && let Some(other) = on_its_way(&Vec::from_iter(beside), stop, self.horizon(stop))
            {
                return Err(format!(
                    "systemd on {} stopped {}, the last ready instance, {:?} ago, while {other} was on its way",
                    stop.machine,
                    stop.unit,
                    now - stop.end
                ));
            }
        }
        Ok(count)
    }

    /// Returns the time until which a start counts as already planned at the time of `stop`:
    /// [`RESTART`] later, or at the next step if that is sooner. A step may make room for an
    /// instance that had nowhere to go.
    fn horizon(&self, stop: &Run<'_>) -> Instant {
        let later = self.steps.iter().copied().filter(|step| *step > stop.end);
        later.fold(stop.end + RESTART, Instant::min)
    }

    /// Whether a fault may explain a stop at `time`: it was in effect then, on a machine that ran
    /// an instance during the fault.
    fn is_disturbed(&self, runs: &[Run<'_>], time: Instant) -> bool {
        let mut faults = self
            .faults
            .iter()
            .filter(|(_, period)| period.start < time + MOMENT && time < period.end);
        faults.any(|(machine, period)| {
            runs.iter()
                .any(|run| run.machine == machine && run.start < time && period.start <= run.end)
        })
    }
}

/// Returns an instance that was starting at the time of a stop, or was between two runs. The next run
/// must have begun before `horizon`.
fn on_its_way<'a>(runs: &[&'a Run<'_>], stop: &Run<'_>, horizon: Instant) -> Option<&'a UnitName> {
    let was_stopped = |unit: &UnitName| {
        let mut earlier = runs.iter().filter(|run| run.end_rank < stop.end_rank);
        earlier.any(|run| run.unit == *unit && run.became_ready() && run.ends_with(stop))
    };
    runs.iter()
        .filter(|run| run.start < horizon && stop.end + MOMENT < run.end)
        .find(|run| run.start + MOMENT < stop.end || was_stopped(&run.unit))
        .map(|run| &run.unit)
}

fn runs(machine: &SimMachine) -> impl Iterator<Item = Run<'_>> {
    let ended = machine
        .history()
        .iter()
        .map(|run| (run.unit.clone(), run.invocation, run.ended_at, run.rank));
    let running = machine
        .running()
        .into_iter()
        .map(|(unit, invocation)| (unit, invocation, Instant::now(), u64::MAX));
    ended
        .chain(running)
        .filter_map(|(unit, invocation, end, end_rank)| {
            Some(Run {
                unit,
                machine: &machine.id,
                start: invocation.started_at?,
                end,
                end_rank,
            })
        })
}
