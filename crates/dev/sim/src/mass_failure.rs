//! Most machines fail at once: no unit may be rescheduled, whatever the reason is.

use std::time::Duration;

use anyhow::Result;
use model::MachineId;
use tokio::time::{Instant, sleep};

use crate::cluster::SimCluster;
use crate::fault::{Fault, FaultKind};
use crate::invariants::RetainedUnits;

/// The faults that make a machine lose its lease.
const KINDS: [FaultKind; 4] = [
    FaultKind::Disconnect,
    FaultKind::PowerLoss,
    FaultKind::KillFleetd,
    FaultKind::FreezeFleetd,
];

impl SimCluster {
    /// Injects the same fault on more than half of the machines, two at least, and waits until the
    /// cluster has converged again. The cluster must have converged before.
    ///
    /// The fault lasts until all leases have expired. If it ended earlier, a single lease might
    /// expire, which is no mass failure.
    pub(crate) async fn lose_most_machines(&mut self) -> Result<()> {
        let machines = self.choose_most_machines();
        self.retained = RetainedUnits::of_machines(self.records(), &machines);
        self.trace.log(format_args!("mass failure of {machines:?}"));
        self.stats.count_fault("MassFailure");
        let leases_expired = self.ttl + Duration::from_secs(2);
        let until = Instant::now() + leases_expired + Fault::random_duration(&mut self.rng);
        if let Some(kind) = self.rng.choose(&KINDS) {
            for machine in machines {
                self.inject(Fault { kind, machine }, until).await?;
            }
        }
        while Instant::now() < until && self.trace.violation().is_none() {
            let pause = self.rng.millis(0..=5_000);
            sleep(pause).await;
            self.check_invariants().await;
        }
        self.end_all_faults().await?;
        self.wait_until_converged().await;
        self.retained = RetainedUnits::default();
        Ok(())
    }

    fn choose_most_machines(&mut self) -> Vec<MachineId> {
        let mut machines: Vec<MachineId> = self.machines.keys().cloned().collect();
        let total = machines.len() as u64;
        let lost = self.rng.range((total / 2 + 1).max(2)..=total);
        while machines.len() as u64 > lost {
            let spared = self.rng.range(0..=machines.len() as u64 - 1);
            machines.remove(spared as usize);
        }
        machines
    }
}
