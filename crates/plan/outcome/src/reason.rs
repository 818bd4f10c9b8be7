//! What a `start` or `stop` reports about a unit: its [`Success`], or the [`Reason`] why it has not
//! reached the requested state, its *goal*.

use api_types::v2::{Extensible, MachineUnitState, UnitStatus};
use model::{Activity, DesiredState};

use crate::state::{current_state, state_on_its_machine};

/// Writes a machine for the reader of a message: a person gets its name, a script its ID.
pub type Naming = fn(&Machine) -> String;

/// A machine in a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Machine {
    /// Its ID.
    pub id: String,
    /// Its address; empty if the message has none.
    pub address: String,
}

/// Why a unit has not reached its goal, or not yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reason {
    /// The unit has this state on its machine.
    State {
        /// None if it is global, or has no machine.
        machine: Option<Machine>,
        /// What systemd says.
        state: String,
        /// What the machine could not do; may be empty.
        problem: String,
    },
    /// The unit has this problem on one of several machines.
    OnMachine(Machine, String),
    /// The explanation of the cluster: a pending reason, a crash, or how the unit has ended.
    Reported(String),
    /// The leader has not placed the unit yet.
    NotScheduled,
    /// The unit still has this ActiveState on the machine that it leaves.
    OnPreviousMachine(Machine, String),
    /// `StartedOn(2, 5)`: a global unit has started on 2 of its 5 machines.
    StartedOn(usize, usize),
    /// This unit has failed on the machine, and has left it again.
    Rescheduled(String, Machine),
    /// Another client has destroyed the unit.
    Destroyed,
    /// Another client has submitted the unit file with this hash.
    FileReplaced(String),
    /// Another client has set this desired state.
    StateChanged(Extensible<DesiredState>),
    /// The unit runs, but has not settled.
    Unsettled,
    /// The status may be older than the request.
    NoResult,
    /// The records do not show the request.
    Unconfirmed,
}

/// A unit that has reached its goal, or that was skipped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Success {
    /// The unit has this state.
    Reached(Extensible<DesiredState>, Option<Machine>),
    /// This condition of the unit is not met.
    Skipped(String, Option<Machine>),
    /// `Global(4, 1)`: 4 machines run a global unit, and 1 skips it.
    Global(usize, usize),
}

impl Machine {
    /// A machine with its address, which may be empty.
    pub fn new(id: &str, address: &str) -> Self {
        let (id, address) = (id.to_owned(), address.to_owned());
        Machine { id, address }
    }

    /// The machine to which a unit is scheduled.
    pub fn of(status: &UnitStatus) -> Option<Self> {
        let is_scheduled = !status.machine_id.is_empty();
        is_scheduled.then(|| Machine::new(&status.machine_id, &status.primary_ip))
    }
}

impl Reason {
    /// Where a unit is scheduled, and its state there.
    pub fn state(status: &UnitStatus) -> Self {
        Reason::problem(status, "")
    }

    /// As [`state`](Self::state), with what the machine could not do.
    pub(crate) fn problem(status: &UnitStatus, problem: &str) -> Self {
        Reason::State {
            machine: Machine::of(status),
            state: systemd_state(status),
            problem: problem.to_owned(),
        }
    }

    /// Whether the cluster's explanation names a unit. Explanations quote systemd, so they are only text.
    pub fn mentions(&self, unit: &str) -> bool {
        let (Reason::State { problem: text, .. }
        | Reason::OnMachine(_, text)
        | Reason::Reported(text)) = self
        else {
            return false;
        };
        let mut words = text.split(|c: char| !c.is_ascii_alphanumeric() && !":-_.@\\".contains(c));
        words.any(|word| word.trim_end_matches([':', '.']) == unit)
    }

    /// The reason in words.
    pub fn describe(&self, name: Naming) -> String {
        match self {
            Reason::State {
                machine,
                state,
                problem,
            } => {
                let place = machine
                    .as_ref()
                    .map(|it| format!("scheduled on {}, ", name(it)));
                explained(place.unwrap_or_default() + state, problem)
            }
            Reason::OnMachine(machine, problem) => format!("on {}: {problem}", name(machine)),
            Reason::Reported(text) => text.clone(),
            Reason::NotScheduled => "not scheduled yet".to_owned(),
            Reason::OnPreviousMachine(machine, active) => {
                format!("still {active} on its previous machine {}", name(machine))
            }
            Reason::StartedOn(done, all) => format!("started on {done} of {}", machine_count(*all)),
            Reason::Rescheduled(unit, machine) => format!(
                "{} could not run it, and the leader has rescheduled it; see \"fleetctl events {unit}\"",
                name(machine)
            ),
            Reason::Destroyed => "it no longer exists".to_owned(),
            Reason::FileReplaced(hash) => {
                format!("another client replaced its unit file ({hash:.7})")
            }
            Reason::StateChanged(state) => {
                format!("another client set its desired state to {state}")
            }
            Reason::Unsettled => "active, but not for as long as UpdateSettleSec= says".to_owned(),
            Reason::NoResult => "systemd has not reported the result yet".to_owned(),
            Reason::Unconfirmed => "the cluster has not confirmed the request yet".to_owned(),
        }
    }
}

/// What systemd says about a unit on its machine.
fn systemd_state(status: &UnitStatus) -> String {
    let Some(state) = state_on_its_machine(status) else {
        return "no state reported yet".to_owned();
    };
    let is_started = state.current_state == DesiredState::Launched && state.active_state().is_up();
    let has_problem = !state.problem.is_empty();
    if state.starting {
        if has_problem && !is_started {
            return format!("not started yet: {}", state.problem);
        }
        match state.active.as_str() {
            "inactive" => return "inactive, start job queued".to_owned(),
            "active" => return "active, start job running".to_owned(),
            _ => {}
        }
    }
    let states = format!("{} ({})", state.active, state.sub);
    if has_problem {
        // `Reason::State` has its own field for the problem
        return states;
    }
    let is_outdated = !state.hash.is_empty() && state.hash != status.hash;
    if state.active == "active" && is_outdated && state.reason().is_empty() {
        return explained(states, "its previous version has not stopped yet");
    }
    explained(states, state.reason())
}

impl Success {
    /// What has become of a unit that has not failed.
    pub fn of(status: &UnitStatus) -> Self {
        Success::judged(status, &status.current_state)
    }

    /// What has become of a unit that the cluster has found to be `reached`. The status may have another
    /// state: a machine reports a running process before it has seen the end of the start.
    pub fn judged(status: &UnitStatus, reached: &Extensible<DesiredState>) -> Self {
        let is_skipped = |state: &&MachineUnitState| state.activity() == Activity::Skipped;
        if status.global {
            let skipped = status.states.iter().filter(is_skipped).count();
            return Success::Global(status.states.len() - skipped, skipped);
        }
        let machine = Machine::of(status);
        match current_state(status).filter(is_skipped) {
            Some(state) => Success::Skipped(state.ending.clone(), machine),
            None if status.skipped => Success::Skipped(status.pending_reason.clone(), machine),
            None => Success::Reached(reached.clone(), machine),
        }
    }

    /// Whether a machine does not meet a condition of the unit.
    pub fn is_skipped(&self) -> bool {
        matches!(self, Success::Skipped(..) | Success::Global(_, 1..))
    }

    /// The line about a unit, as in fleet 1.0.
    pub fn describe(&self, unit: &str, name: Naming) -> String {
        let on = |machine: &Option<Machine>| {
            machine
                .as_ref()
                .map_or(String::new(), |it| format!(" on {}", name(it)))
        };
        match self {
            Success::Reached(state, machine) => format!("Unit {unit} {state}{}", on(machine)),
            Success::Skipped(unmet, machine) => {
                format!("Unit {unit} skipped{}: {unmet}", on(machine))
            }
            Success::Global(running, 0) => {
                format!("Unit {unit} launched on {}", machine_count(*running))
            }
            Success::Global(running, skipped) => {
                let [running, skipped] = [*running, *skipped].map(machine_count);
                format!("Unit {unit} launched on {running}, skipped on {skipped}")
            }
        }
    }
}

/// Formats a number of machines as `1 machine` or `12 machines`.
pub fn machine_count(count: usize) -> String {
    match count {
        1 => "1 machine".to_owned(),
        _ => format!("{count} machines"),
    }
}

fn explained(text: String, explanation: &str) -> String {
    match explanation {
        "" => text,
        _ => format!("{text}: {explanation}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_judgement_outranks_a_late_report() {
        let status = UnitStatus {
            current_state: DesiredState::Loaded.into(),
            ..UnitStatus::default()
        };
        let success = Success::judged(&status, &DesiredState::Launched.into());
        let line = success.describe("a.service", |it| it.id.clone());
        assert_eq!(line, "Unit a.service launched");
    }
}
