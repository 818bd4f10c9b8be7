//! The faults and commands of a seed.

use std::time::Duration;

use testkit::Rng;

use super::MACHINES;
use super::hands::Hand;
use super::workload::{Mode, REPLICATED, TOO_MANY_MEGABYTES, UNITS};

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
    /// A stop or a signal, which must lose nothing.
    Hand(Hand),
}

/// A fault or a command. A `usize` selects a machine: 0 is the machine on which the unit has
/// started last, 1 is the next one in the lab, and so on.
#[derive(Debug, Clone, Copy)]
pub(super) enum Action {
    Inject(Fault, usize),
    /// [`Fault::LinkCut`] for the machine of the latest fault, which the unit may have left.
    CutSameMachine,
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
    /// Makes the volume a replicated one if it is not, and waits for a recent replica.
    Replicate,
}

/// Actions that aim at one unit, each with the pause that follows it.
pub(super) struct Sequence {
    pub(super) unit: usize,
    /// For how many seconds the unit keeps writing after SIGTERM.
    pub(super) stop_seconds: u32,
    pub(super) steps: Steps,
}

type Steps = Vec<(Action, Duration)>;

impl Sequence {
    /// Successive seeds take turns: faults among commands, an operator's hands alone, and hands
    /// before a cut cable. They stay apart, because a cut cable excuses a loss in its sequence.
    pub(super) fn new(seed: u64) -> Sequence {
        let mut rng = Rng::new(seed);
        match seed % 3 {
            0 => Sequence::of_faults(rng),
            1 => Sequence::of_hands(&mut rng, 5, hand_alone),
            _ => Sequence::of_hands(&mut rng, 3, hand_before_cut),
        }
    }

    fn of_hands(rng: &mut Rng, count: usize, episode: fn(&mut Rng, usize) -> Steps) -> Sequence {
        let episodes = (0..count).flat_map(|_| {
            let machine = if rng.one_in(8) {
                1 + rng.below(MACHINES - 1)
            } else {
                0
            };
            [
                vec![(Action::Replicate, Duration::ZERO)],
                episode(rng, machine),
            ]
            .concat()
        });
        Sequence {
            unit: REPLICATED,
            steps: episodes.collect(),
            stop_seconds: rng.pick(&[0, 0, 25]),
        }
    }

    fn of_faults(mut rng: Rng) -> Sequence {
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

    /// Whether a failover may lose writes. It may not if machines only shut down or meet an
    /// operator's hand, one at a time.
    pub(super) fn may_lose_writes(&self) -> bool {
        let mut has_active_fault = false;
        self.steps.iter().any(|(action, _)| match action {
            Action::Inject(fault, _) => {
                std::mem::replace(&mut has_active_fault, true)
                    || !matches!(fault, Fault::Shutdown | Fault::Hand(_))
            }
            Action::CutSameMachine => true,
            Action::Repair => {
                has_active_fault = false;
                false
            }
            _ => false,
        })
    }
}

fn hand_alone(rng: &mut Rng, machine: usize) -> Steps {
    let hand = Hand::draw(rng);
    vec![
        (
            Action::Inject(Fault::Hand(hand), machine),
            Duration::from_secs(hand.seconds(rng)),
        ),
        (Action::Repair, Duration::ZERO),
    ]
}

/// The cut outlasts a failover, so that a second writer would show.
fn hand_before_cut(rng: &mut Rng, machine: usize) -> Steps {
    vec![
        (
            Action::Inject(Fault::Hand(Hand::draw(rng)), machine),
            rng.millis(0..=6000),
        ),
        (Action::CutSameMachine, rng.millis(28_000..=36_000)),
        (Action::Repair, Duration::ZERO),
        (Action::Repair, Duration::ZERO),
    ]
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_hand_comes_alone_and_before_a_cut_and_only_the_cut_excuses_a_loss() {
        for (first_seed, has_cut) in [(1, false), (2, true)] {
            let mut hands = BTreeSet::new();
            for sequence in (first_seed..30_000).step_by(3).map(Sequence::new) {
                assert_eq!(sequence.may_lose_writes(), has_cut);
                hands.extend(sequence.steps.iter().filter_map(|step| match step.0 {
                    Action::Inject(Fault::Hand(hand), 0) => Some(format!("{hand:?}")),
                    _ => None,
                }));
            }
            // a stop and four signals for each service; four signals by name; the typo
            assert_eq!(hands.len(), 5 * (3 + super::super::hands::OTHERS) + 4 + 1);
        }
    }
}
