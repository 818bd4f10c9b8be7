//! The operator's hands: stops and signals for fleetd and for the services beside it.

use anyhow::Result;
use integration::Machine;
use nix::sys::signal::Signal::{self, SIGHUP, SIGKILL, SIGSTOP, SIGTERM};
use testkit::Rng;

use super::{note, output_of};

const FLEETD: &str = "fleet.service";
const LEASE: &str = "fleet:lease.service";
const FENCE: &str = "fleet:fence.service";

/// fleetd and the services beside it, without the helpers of single units.
const SERVICES: &str = "fleet.service fleet:* fleet-address@* fleet-names* fleet-resolve*";

/// No machine has more services than this.
pub(super) const OTHERS: usize = 17;

/// A line of `fleet.conf` with which fleetd does not start.
const TYPO: &str = "agent_ttl=ten";

/// What an operator does to a machine that works.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hand {
    /// `systemctl stop`, which systemd may refuse.
    Stop(Service),
    /// A signal to the main process.
    Kill(Service, Signal),
    /// A signal to `$(pidof fleetd)`.
    KillByName(Signal),
    /// A typo in `fleet.conf`, a restart, and then `systemctl stop 'fleet*'`.
    StopAllAfterTypo,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Service {
    Named(&'static str),
    /// One of the other [`SERVICES`] that the machine has, counted in a circle.
    Other(usize),
}

/// The services on which the promises for volumes rest.
const MAIN: [&str; 3] = [FLEETD, LEASE, FENCE];

impl Hand {
    pub(super) fn draw(rng: &mut Rng) -> Hand {
        let service = match rng.below(11) {
            0..=3 => Service::Named(FLEETD),
            4..=5 => Service::Named(LEASE),
            6..=8 => Service::Named(FENCE),
            _ => Service::Other(rng.below(OTHERS)),
        };
        let signal = rng.pick(&[SIGHUP, SIGTERM, SIGKILL, SIGSTOP, SIGSTOP, SIGSTOP]);
        match rng.below(10) {
            0 => Hand::StopAllAfterTypo,
            1 => Hand::KillByName(signal),
            2..=3 => Hand::Stop(service),
            _ => Hand::Kill(service, signal),
        }
    }

    /// For how many seconds the operator leaves the machine alone afterwards. A machine loses its
    /// units within 14 s if nothing keeps its lease, and its own timeouts have passed after 35 s.
    pub(super) fn seconds(self, rng: &mut Rng) -> u64 {
        match self {
            Hand::StopAllAfterTypo => 45,
            Hand::Kill(_, SIGSTOP) | Hand::KillByName(SIGSTOP) | Hand::Stop(_) => {
                rng.pick(&[14, 35])
            }
            Hand::Kill(..) | Hand::KillByName(_) => 14,
        }
    }

    /// Runs the operator's commands. They may fail, or find nothing to act on.
    pub(super) fn apply(self, machine: &Machine) -> Result<Repair> {
        let active = active_units(machine)?;
        let mut pids = String::new();
        let script = match self {
            Hand::Stop(service) => {
                let unit = service.among(&active, |_| true);
                unit.map(|unit| format!("timeout 60 systemctl stop '{unit}'"))
            }
            Hand::Kill(service, signal) => {
                // sockets and finished services have no process, and `kill` takes 0 for its own group
                let pid = |unit: &str| {
                    machine
                        .main_pid(unit)
                        .ok()
                        .filter(|it| !matches!(&**it, "" | "0"))
                };
                let unit = service.among(&active, |unit| pid(unit).is_some());
                unit.and_then(|unit| {
                    pids = pid(unit)?;
                    Some(format!("/bin/kill -s {signal} {pids} # {unit}"))
                })
            }
            Hand::KillByName(signal) => {
                pids = machine.read(["sh", "-c", "pidof fleetd || :"])?;
                (!pids.is_empty()).then(|| format!("/bin/kill -s {signal} {pids} # pidof fleetd"))
            }
            Hand::StopAllAfterTypo => Some(format!(
                "echo {TYPO} >>/etc/fleet/fleet.conf; systemctl restart --no-block fleet; \
                 sleep 5; timeout 60 systemctl stop 'fleet*'"
            )),
        };
        match script {
            Some(script) => run(machine, &script),
            None => note(&format!("{}: skipped, as nothing runs", machine.name())),
        }
        Ok(Repair { active, pids })
    }
}

impl Service {
    fn among(self, active: &[String], fits: impl Fn(&str) -> bool) -> Option<&str> {
        let is_meant = |unit: &&str| match self {
            Service::Named(name) => *unit == name,
            Service::Other(_) => !MAIN.contains(unit),
        };
        let units = active.iter().map(String::as_str).filter(is_meant);
        let mut circle = Vec::from_iter(units.filter(|it| fits(it)))
            .into_iter()
            .cycle();
        match self {
            Service::Named(_) => circle.next(),
            Service::Other(index) => circle.nth(index),
        }
    }
}

/// Brings back the services that a machine had before a [`Hand`].
pub(super) struct Repair {
    active: Vec<String>,
    /// The processes that have got a signal. They may be gone.
    pids: String,
}

impl Repair {
    /// systemd has forgotten a transient service that has ended. Only a new fleetd starts it again.
    pub(super) fn run(self, machine: &Machine) -> Result<()> {
        let Repair { active, pids } = self;
        let script = format!(
            r#"for pid in {pids}; do /bin/kill -s CONT $pid || :; done
            sed -i '/^{TYPO}$/d' /etc/fleet/fleet.conf
            timeout 90 systemctl start fleet.socket fleet
            for unit; do
                systemctl -q is-active "$unit" || timeout 30 systemctl start "$unit" || missing="$missing $unit"
            done
            [ -z "$missing" ] || {{ echo "systemctl restart fleet # for$missing"; timeout 90 systemctl restart fleet; }}"#
        );
        let units = active.iter().map(String::as_str);
        let output = machine.read(["sh", "-ec", &script, "repair"].into_iter().chain(units))?;
        if !output.trim().is_empty() {
            note(&format!("{}# {}", machine.name(), output.trim()));
        }
        Ok(())
    }
}

/// The [`SERVICES`] that are active.
fn active_units(machine: &Machine) -> Result<Vec<String>> {
    let list = "systemctl list-units --state=active --plain --no-legend --full".split(' ');
    let table = machine.read(list.chain(SERVICES.split(' ')))?;
    let names = table.lines().filter_map(|it| it.split_whitespace().next());
    Ok(names.map(str::to_owned).collect())
}

fn run(machine: &Machine, script: &str) {
    note(&format!("{}# {script}", machine.name()));
    let output = output_of(machine, &format!("exec 2>&1; {script}"));
    if !output.is_empty() {
        note(output.trim_end());
    }
}
