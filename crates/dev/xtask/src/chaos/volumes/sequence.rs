//! The faults and commands of a seed.

use std::time::Duration;

use testkit::Rng;

use super::MACHINES;
use super::workload::{Mode, TOO_MANY_MEGABYTES, UNITS};

/// A fault of one machine. It lasts until it is repaired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    PowerCut,
    /// `systemctl poweroff`, which must lose nothing.
    Shutdown,
    LinkCut,
    /// A power cut, after which the images and directories of all volumes are missing.
    LostDisk,
    FullDisk,
    /// The clock of fleetd and its tasks is ahead by this many seconds.
    WrongClock(i32),
}

/// A fault or a command. A `usize` selects a machine: 0 is the machine on which the unit has
/// started last, 1 is the next one in the lab, and so on.
#[derive(Debug, Clone, Copy)]
pub(super) enum Action {
    Inject(Fault, usize),
    /// Ends the oldest fault.
    Repair,
    Move(usize),
    Apply(Mode),
    Undo,
    Backup,
    Restore,
    Adopt,
    /// Writes for a while in `fleetctl exec`.
    Exec,
}

/// Actions that aim at one unit, each with the pause that follows it.
pub(super) struct Sequence {
    pub(super) unit: usize,
    /// For how many seconds the unit keeps writing after SIGTERM.
    pub(super) stop_seconds: u32,
    pub(super) steps: Vec<(Action, Duration)>,
}

impl Sequence {
    pub(super) fn new(seed: u64) -> Sequence {
        let mut rng = Rng::new(seed);
        let unit = rng.below(UNITS.len());
        let (stop_seconds, only_shutdowns) = (rng.pick(&[0, 0, 25]), rng.one_in(4));
        let mut faults = 0;
        let steps = (0..rng.range(6..=9)).map(|_| {
            // more faults make a repair likelier: little happens while two machines are down
            let repair_percent = [0, 10, 70, 100][faults];
            let action = if rng.percent(repair_percent) || (only_shutdowns && faults > 0) {
                faults -= 1;
                Action::Repair
            } else if faults == 2 || rng.percent(50) {
                faults += 1;
                if only_shutdowns {
                    Action::Inject(Fault::Shutdown, 0)
                } else {
                    fault(&mut rng)
                }
            } else {
                command(&mut rng)
            };
            // the next action interrupts this one, or follows the cluster's reaction
            let pause = if rng.one_in(3) {
                0..=2000
            } else {
                7000..=14_000
            };
            (action, rng.millis(pause))
        });
        Sequence {
            unit,
            stop_seconds,
            steps: steps.collect(),
        }
    }

    /// Whether a failover may lose writes. It may not if machines only shut down, one at a time.
    pub(super) fn may_lose_writes(&self) -> bool {
        let mut has_active_fault = false;
        self.steps.iter().any(|(action, _)| match action {
            Action::Inject(fault, _) => {
                std::mem::replace(&mut has_active_fault, true) || *fault != Fault::Shutdown
            }
            Action::Repair => {
                has_active_fault = false;
                false
            }
            _ => false,
        })
    }
}

fn fault(rng: &mut Rng) -> Action {
    let fault = match rng.below(11) {
        0..=2 => Fault::PowerCut,
        3..=4 => Fault::LinkCut,
        5..=6 => Fault::LostDisk,
        7 => Fault::FullDisk,
        8..=9 => Fault::Shutdown,
        // after eight days, the directories that moves have left behind are due for deletion
        _ => Fault::WrongClock(rng.pick(&[-600, 600, 8 * 86_400])),
    };
    Action::Inject(
        fault,
        if rng.one_in(2) {
            0
        } else {
            rng.below(MACHINES)
        },
    )
}

fn command(rng: &mut Rng) -> Action {
    match rng.below(14) {
        0..=1 => Action::Move(1 + rng.below(MACHINES - 1)),
        2 => Action::Apply(Mode::Follow),
        3..=4 => Action::Apply(Mode::Replicate(rng.pick(&[
            256,
            320,
            384,
            512,
            TOO_MANY_MEGABYTES,
        ]))),
        5 => Action::Undo,
        6 => Action::Backup,
        7 => Action::Restore,
        8..=11 => Action::Exec,
        _ => Action::Adopt,
    }
}
