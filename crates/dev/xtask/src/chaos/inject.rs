//! Causes each kind of fault, waits, and ends it.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Machine, wait_for};
use nix::sys::signal::Signal;

use super::converge::wait_until_converged;
use super::fault::{Directory, Fault};
use super::invariants::Impact;
use super::observe::{UnitState, monotonic_now};
use super::workload::Unit;
use super::{TTL, probe};

/// Long enough that a lease has expired and every machine has noticed.
const LEASE_EXPIRED: Duration = Duration::from_secs(TTL.as_secs() + 3);

/// The units of a machine that shuts down in an orderly way must run elsewhere within this time.
/// It is less than a lease: the machine must hand its units over, not let its lease expire.
const HANDOVER_LIMIT: Duration = Duration::from_secs(3);

/// Injects faults into a cluster.
pub(super) struct FaultInjector<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) backing: Backing,
    pub(super) units: &'a [Unit],
}

/// The result of a fault that was injected and has ended.
pub(super) struct Injected {
    /// The machine whose units the fault may have affected.
    pub(super) impact: Impact,
    /// A measurement to print, such as the time until the units ran elsewhere.
    pub(super) note: String,
    /// Promises that were broken during the fault.
    pub(super) violations: Vec<String>,
}

impl Injected {
    fn new(impact: Impact, note: String) -> Injected {
        Injected {
            impact,
            note,
            violations: Vec::new(),
        }
    }

    fn without_impact() -> Injected {
        Injected::new(Impact::None, String::new())
    }
}

impl FaultInjector<'_> {
    /// Causes a fault and ends it.
    ///
    /// # Errors
    /// The fault cannot be caused or ended, or the cluster did not react in time.
    pub(super) fn inject(&self, fault: &Fault) -> Result<Injected> {
        match fault {
            Fault::StoreFrozen(duration) => self.freeze_store(*duration),
            Fault::StoreKilled(duration) => self.kill_store(*duration),
            Fault::DisconnectedBriefly(name, duration) => {
                let machine = self.machine(name)?;
                inject_for(*duration, || machine.cut(), || machine.heal())
            }
            Fault::Disconnected(name) => {
                let machine = self.machine(name)?;
                self.inject_until_rescheduled(machine, || machine.cut(), || machine.heal())
            }
            Fault::FleetdKilled(name) => self.kill_fleetd(name),
            Fault::FleetdFrozenBriefly(name, duration) => {
                let machine = self.machine(name)?;
                inject_for(
                    *duration,
                    || freeze_fleetd(machine),
                    || thaw_fleetd(machine),
                )
            }
            Fault::FleetdFrozen(name) => {
                let machine = self.machine(name)?;
                self.inject_until_rescheduled(
                    machine,
                    || freeze_fleetd(machine),
                    || thaw_fleetd(machine),
                )
            }
            Fault::FleetdRestarted(name) => {
                self.machine(name)?
                    .read(["systemctl", "restart", "fleet.service"])?;
                Ok(Injected::without_impact())
            }
            Fault::PowerCycled(name) => self.power_cycle(name),
            Fault::PowerLost(name) => self.lose_power(name),
            Fault::Rebooted(name) => self.reboot(name),
            Fault::DiskFull(name, directory) => self.fill_disk(name, *directory),
            Fault::LeaderKilled => {
                let leader = self.wait_for_leader()?;
                let injected = self.kill_fleetd(leader.name())?;
                let note = format!("the leader was {}", leader.name());
                Ok(Injected { note, ..injected })
            }
        }
    }

    fn machine(&self, name: &str) -> Result<&Machine> {
        self.cluster.machine(name)
    }

    /// Causes a fault of one machine and ends it when the machine's units run elsewhere.
    fn inject_until_rescheduled(
        &self,
        machine: &Machine,
        begin: impl FnOnce() -> Result<()>,
        end: impl FnOnce() -> Result<()>,
    ) -> Result<Injected> {
        begin()?;
        // end the fault before reporting an error
        let converged = wait_until_converged(self.cluster, self.units, Some(machine.name()));
        end()?;
        let (_, time) = converged?;
        Ok(Injected::new(
            Impact::Disconnected(machine.name().to_owned()),
            rescheduled_note(time),
        ))
    }

    /// Freezes etcd, or every fleetd if the store is embedded.
    fn freeze_store(&self, duration: Duration) -> Result<Injected> {
        if self.backing == Backing::Etcd {
            let etcd = self.cluster.lab.etcd();
            return inject_for(duration, || etcd.freeze(), || etcd.thaw());
        }
        let machines = self.cluster.lab.machines();
        let freeze = || machines.iter().try_for_each(freeze_fleetd);
        inject_for(duration, freeze, || {
            machines.iter().try_for_each(thaw_fleetd)
        })
    }

    fn kill_store(&self, duration: Duration) -> Result<Injected> {
        if self.backing == Backing::Etcd {
            let etcd = self.cluster.lab.etcd();
            return inject_for(duration, || etcd.kill(), || etcd.start());
        }
        let machines = self.cluster.lab.machines();
        let mut killed_pids = Vec::new();
        for machine in machines {
            killed_pids.push(fleetd_pid(machine)?);
            set_restart_delay(machine, duration)?;
        }
        for machine in machines {
            machine.signal("fleetd", Signal::SIGKILL)?;
        }
        for (machine, killed_pid) in machines.iter().zip(&killed_pids) {
            wait_for_restart(machine, killed_pid, duration + LEASE_EXPIRED)?;
            reset_restart_delay(machine)?;
        }
        Ok(Injected::without_impact())
    }

    fn kill_fleetd(&self, name: &str) -> Result<Injected> {
        let machine = self.machine(name)?;
        let killed_pid = fleetd_pid(machine)?;
        machine.signal("fleetd", Signal::SIGKILL)?;
        wait_for_restart(machine, &killed_pid, LEASE_EXPIRED)?;
        Ok(Injected::without_impact())
    }

    fn power_cycle(&self, name: &str) -> Result<Injected> {
        let machine = self.machine(name)?;
        machine.kill()?;
        machine.boot()?;
        Ok(Injected::new(Impact::Down(name.to_owned()), String::new()))
    }

    fn lose_power(&self, name: &str) -> Result<Injected> {
        let machine = self.machine(name)?;
        let injected =
            self.inject_until_rescheduled(machine, || machine.kill(), || machine.boot())?;
        let impact = Impact::Down(name.to_owned());
        Ok(Injected { impact, ..injected })
    }

    fn reboot(&self, name: &str) -> Result<Injected> {
        let machine = self.machine(name)?;
        let start = Instant::now();
        machine.poweroff()?;
        let shutdown_time = start.elapsed();
        let off_at = monotonic_now()?;
        // boot the machine before reporting an error
        let converged = wait_until_converged(self.cluster, self.units, Some(name));
        machine.boot()?;
        let (states, _) = converged?;
        // by the times of systemd: on a busy host, the check itself may take longer than the limit
        let latest_start = states.values().map(UnitState::started_at).max();
        let time = latest_start.unwrap_or_default().saturating_sub(off_at);
        let note = rescheduled_note(time);
        let mut injected = Injected::new(
            Impact::Down(name.to_owned()),
            format!("off after {:.1} s, {note}", shutdown_time.as_secs_f32()),
        );
        if time > HANDOVER_LIMIT {
            injected
                .violations
                .push(format!("{name} shut down in an orderly way, but {note}"));
        }
        Ok(injected)
    }

    fn fill_disk(&self, name: &str, directory: Directory) -> Result<Injected> {
        const UNIT: &str = "disk.service";
        let machine = self.machine(name)?;
        let errors_before = count_disk_full_errors(machine)?;
        machine.fill_disk(directory.path())?;
        // free the space before reporting an error
        let logged = probe::start_on(self.cluster, UNIT, machine).and_then(|()| {
            wait_for("fleetd to log that the disk is full", LEASE_EXPIRED, || {
                match count_disk_full_errors(machine) {
                    Ok(errors) if errors > errors_before => Ok(()),
                    Ok(_) => Err("its journal has no such error".to_owned()),
                    Err(error) => Err(format!("{error:#}")),
                }
            })
        });
        machine.clear_disk(directory.path())?;
        logged?;
        let start = Instant::now();
        probe::wait_until_active(machine, UNIT)?;
        let note = format!(
            "the new unit runs {:.1} s after space was freed",
            start.elapsed().as_secs_f32()
        );
        probe::destroy(self.cluster, UNIT, self.cluster.lab.machines())?;
        Ok(Injected::new(Impact::None, note))
    }

    /// Waits for a leader, which may take as long as the lease of the previous one.
    fn wait_for_leader(&self) -> Result<&Machine> {
        let machines = self.cluster.lab.machines();
        wait_for("a leader", LEASE_EXPIRED, || {
            machines
                .iter()
                .find(|machine| is_leader(machine).unwrap_or(false))
                .ok_or("no fleetd reports that it leads")
        })
    }
}

/// Causes a fault that affects no unit, and ends it after `duration`.
fn inject_for(
    duration: Duration,
    begin: impl FnOnce() -> Result<()>,
    end: impl FnOnce() -> Result<()>,
) -> Result<Injected> {
    begin()?;
    sleep(duration);
    end()?;
    Ok(Injected::without_impact())
}

fn rescheduled_note(time: Duration) -> String {
    format!("its units ran elsewhere after {:.1} s", time.as_secs_f32())
}

fn freeze_fleetd(machine: &Machine) -> Result<()> {
    machine.freeze("fleetd").map(drop)
}

fn thaw_fleetd(machine: &Machine) -> Result<()> {
    machine.thaw("fleetd").map(drop)
}

fn is_leader(machine: &Machine) -> Result<bool> {
    let metrics = machine.read([
        "curl",
        "--silent",
        "--fail",
        "--unix-socket",
        "/run/fleet.sock",
        "http://fleet/metrics",
    ])?;
    let start_time = metrics
        .lines()
        .find_map(|line| line.strip_prefix("fleet_engine_leader_start_time "))
        .context("no metric fleet_engine_leader_start_time")?;
    Ok(start_time != "0")
}

fn count_disk_full_errors(machine: &Machine) -> Result<usize> {
    let journal = machine.journal("fleet.service")?;
    Ok(journal.matches("No space left on device").count())
}

fn fleetd_pid(machine: &Machine) -> Result<String> {
    let pid = machine.main_pid("fleet.service")?;
    ensure!(pid != "0", "fleetd is not running on {}", machine.name());
    Ok(pid)
}

/// Waits until systemd has restarted fleetd.
fn wait_for_restart(machine: &Machine, killed_pid: &str, timeout: Duration) -> Result<()> {
    let goal = format!("fleetd to be restarted on {}", machine.name());
    wait_for(&goal, timeout, || match machine.main_pid("fleet.service") {
        Ok(pid) if pid != "0" && pid != killed_pid => Ok(()),
        Ok(pid) => Err(format!("MainPID={pid}")),
        Err(error) => Err(format!("{error:#}")),
    })
}

/// The drop-in that delays restarts of fleetd.
const RESTART_DROP_IN: &str = "/run/systemd/system/fleet.service.d/chaos.conf";

/// Makes systemd wait for `delay` before it restarts fleetd.
fn set_restart_delay(machine: &Machine, delay: Duration) -> Result<()> {
    let drop_in = format!("[Service]\nRestartSec={}ms\n", delay.as_millis());
    machine.write_file(RESTART_DROP_IN, drop_in)?;
    machine.read(["systemctl", "daemon-reload"]).map(drop)
}

fn reset_restart_delay(machine: &Machine) -> Result<()> {
    machine.read(["rm", RESTART_DROP_IN])?;
    machine.read(["systemctl", "daemon-reload"]).map(drop)
}
