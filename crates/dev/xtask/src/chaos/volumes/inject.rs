//! Plays a sequence: its faults overlap, and its commands run meanwhile.

use std::collections::VecDeque;
use std::thread;

use anyhow::{Context, Result};
use integration::{Cluster, Machine};

use super::hands::Repair;
use super::sequence::{Action, Fault, Sequence};
use super::workload::{Mode, UNITS, Unit};
use super::{check, note, operate};

/// Makes a boot delete the volumes before fleetd starts.
const DELETIONS: &str = "/etc/tmpfiles.d/lost-disk.conf";

/// The machines share the host's clock, so libfaketime shifts it by `$1` seconds for fleetd and its
/// tasks. File times and restic keep the right time. Without an argument, the shift ends.
const SHIFT_CLOCK: &str = r#"
    for directory in /etc/systemd/system/fleet.service.d /etc/systemd/system/fleet-volume-.service.d; do
        mkdir -p $directory
        printf '%s\n' '[Service]' ${1:+"Environment=FAKETIME=$1 DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1 \
            LD_PRELOAD=$(ls /usr/lib/*/faketime/libfaketimeMT.so.1)"} >$directory/clock.conf
    done
    systemctl daemon-reload
    systemctl restart --no-block fleet.service
"#;

/// Plays a sequence, repairs the remaining faults, and waits for the commands.
pub(super) fn play(cluster: &Cluster, units: &mut [Unit], sequence: &Sequence) -> Result<()> {
    let mut faults = Faults {
        cluster,
        active: VecDeque::new(),
        repair: None,
    };
    units[sequence.unit].set_stop_time(sequence.stop_seconds)?;
    thread::scope(|scope| {
        for &(action, pause) in &sequence.steps {
            let unit = &units[sequence.unit];
            let name = unit.name;
            let command = match action {
                Action::Inject(fault, offset) => {
                    faults.inject(fault, unit.machine(cluster, offset)?, units)?;
                    None
                }
                Action::CutSameMachine => {
                    let (_, machine) = *faults.active.back().context("no fault is active")?;
                    faults.inject(Fault::LinkCut, machine, units)?;
                    // repair the cable first, because fleetd starts slowly without its cluster
                    faults.active.rotate_right(1);
                    None
                }
                Action::Replicate => {
                    if unit.last_start()?.1 != "replicate" {
                        let apply = unit.prepare_apply(Mode::SMALLEST_IMAGE)?;
                        operate(cluster.fleetctl_machine()?, &apply);
                    }
                    check::let_settle(cluster, unit);
                    None
                }
                Action::Repair => {
                    faults.repair_oldest()?;
                    None
                }
                Action::Move(offset) => Some(format!(
                    "move {name} {}",
                    unit.machine(cluster, offset)?.name()
                )),
                Action::Apply(mode) => Some(format!("{} # {mode:?}", unit.prepare_apply(mode)?)),
                Action::Exec => Some(unit.exec_arguments()),
                Action::Undo => Some(format!("undo --set {name}")),
                Action::Backup => Some(format!("volume backup {name}")),
                Action::Restore => Some(unit.prepare_choice("restore")?),
                Action::Adopt => Some(unit.prepare_choice("adopt")?),
            };
            if let Some((command, machine)) = command.zip(faults.healthy_machine()) {
                scope.spawn(move || operate(machine, &command));
            }
            thread::sleep(pause);
        }
        (0..faults.active.len()).try_for_each(|_| faults.repair_oldest())
    })?;
    units[sequence.unit].set_stop_time(0)
}

struct Faults<'a> {
    cluster: &'a Cluster,
    /// The oldest first.
    active: VecDeque<(Fault, &'a Machine)>,
    /// The repair of the active [`Fault::Hand`]. A sequence has one at a time.
    repair: Option<Repair>,
}

impl<'a> Faults<'a> {
    fn healthy_machine(&self) -> Option<&'a Machine> {
        let mut machines = self.cluster.lab.machines().iter();
        machines.find(|machine| self.active.iter().all(|(_, it)| it.id() != machine.id()))
    }

    /// Injects a fault into a machine, or into another one if that is off.
    fn inject(&mut self, fault: Fault, machine: &'a Machine, units: &mut [Unit]) -> Result<()> {
        let machine = if machine.is_running() {
            machine
        } else {
            self.cluster.fleetctl_machine()?
        };
        note(&format!("{}: {fault:?}", machine.name()));
        self.active.push_back((fault, machine));
        if matches!(fault, Fault::PowerCut | Fault::Shutdown) {
            units
                .iter_mut()
                .try_for_each(|unit| unit.note_disk(machine))?;
        }
        match fault {
            // a machine whose replicas are out of reach may take minutes
            Fault::Shutdown if self.active.len() > 1 => {
                machine.poweroff().or_else(|_| machine.cut_power())
            }
            Fault::Shutdown => machine.poweroff(),
            Fault::PowerCut => machine.cut_power(),
            Fault::LinkCut => machine.cut(),
            Fault::LostDisk => {
                machine.cut_power()?;
                let names = UNITS
                    .iter()
                    .map(|it| it.0)
                    .chain([".fleet", "fleet-volumes"]);
                let lines = String::from_iter(names.map(|it| format!("R! /var/lib/{it}\n")));
                machine.write_file(DELETIONS, lines)?;
                units
                    .iter_mut()
                    .try_for_each(|it| it.account_for_lost_disk(self.cluster, machine))
            }
            Fault::FullDisk => machine.fill_own_disk(),
            Fault::WrongClock(seconds) => shift_clock(machine, &format!("{seconds:+}")),
            Fault::Hand(hand) => hand.apply(machine).map(|repair| self.repair = Some(repair)),
        }
    }

    fn repair_oldest(&mut self) -> Result<()> {
        let Some((fault, machine)) = self.active.pop_front() else {
            return Ok(());
        };
        note(&format!("{}: end of {fault:?}", machine.name()));
        if !machine.is_running() {
            machine.boot()?;
            machine.read(["sh", "-ec", "rm -f $0; sync -f /var/lib", DELETIONS])?;
        }
        match fault {
            Fault::PowerCut | Fault::Shutdown | Fault::LostDisk => Ok(()),
            Fault::LinkCut => machine.heal(),
            Fault::FullDisk => machine.clear_own_disk(),
            Fault::WrongClock(_) => shift_clock(machine, ""),
            Fault::Hand(_) => self.repair.take().map_or(Ok(()), |it| it.run(machine)),
        }
    }
}

fn shift_clock(machine: &Machine, seconds: &str) -> Result<()> {
    machine
        .read(["sh", "-ec", SHIFT_CLOCK, "clock", seconds])
        .map(drop)
}
