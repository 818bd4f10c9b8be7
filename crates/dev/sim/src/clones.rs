//! A copy of a machine boots beside it, with the same machine ID on other hardware.
//!
//! The simulated machines have no certificates, so only the records keep the copy out. The story
//! `a_copy_of_a_member_stays_out` covers the connections between members.

use std::time::Duration;

use anyhow::{Context as _, Result};
use fleetd::daemon::Shutdown;
use model::MachineId;
use tokio::time::{Instant, sleep};

use crate::cluster::SimCluster;
use crate::fault::{Fault, FaultKind};

/// The faults after which the original still runs its units, and the copy may take its place.
const KINDS: [FaultKind; 3] = [
    FaultKind::Disconnect,
    FaultKind::KillFleetd,
    FaultKind::FreezeFleetd,
];

/// The longest time for the copy to register after the original's lease has expired: its pause between
/// two attempts, and the stop time of fenced units.
const TAKEOVER_TIME: Duration = Duration::from_secs(60);

impl SimCluster {
    /// Boots a copy of a machine, which must stay out. Then makes the original lose its lease: the copy
    /// takes its place, and no fenced unit may run twice. The cluster must have converged before.
    pub(crate) async fn clone_a_machine(&mut self) -> Result<()> {
        let id = self.choose_original().context("no machine")?;
        let name = MachineId::parse(&format!("{id}-copy-{}", self.records().revision))?;
        self.trace.log(format_args!("{name} boots"));
        self.stats.count_fault("Clone");
        let link = self.new_link();
        let mut copy = self.machines[&id].copy(&name, link);
        let registration = self.records().machines.get(&id).cloned();
        copy.start_fleetd().await;
        self.machines.insert(name.clone(), copy);

        self.check_until(Instant::now() + self.ttl * 3).await;
        let is_registered = self.records().machines.get(&id) == registration.as_ref();
        if !is_registered || !self.machines[&name].running().is_empty() {
            let violation = format_args!("{name} has not stayed out while {id} is healthy");
            self.trace.record_violation(violation);
        }

        let until = Instant::now() + self.ttl + TAKEOVER_TIME;
        let kind = self.rng.pick(&KINDS);
        self.inject(Fault { kind, machine: id }, until).await?;
        self.check_until(until).await;

        self.trace.log(format_args!("{name} is switched off"));
        if let Some(mut copy) = self.machines.remove(&name) {
            copy.stop_fleetd(Shutdown::KeepUnits).await;
        }
        self.end_all_faults().await?;
        self.wait_until_converged().await;
        Ok(())
    }

    /// Prefers the machines of fenced units.
    fn choose_original(&mut self) -> Option<MachineId> {
        let claims = self.records().claims.values();
        let mut machines: Vec<_> = claims.map(|claim| claim.machine.clone()).collect();
        if machines.is_empty() {
            machines.extend(self.machines.keys().cloned());
        }
        self.rng.choose(&machines)
    }

    async fn check_until(&mut self, end: Instant) {
        while Instant::now() < end && self.trace.violation().is_none() {
            let pause = self.rng.millis(0..=2_000);
            sleep(pause).await;
            self.check_invariants().await;
        }
    }
}
