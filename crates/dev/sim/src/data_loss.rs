//! The store loses its records or is restored from a backup: no running unit may be stopped.
//!
//! This ends a run, because restored records contradict the responses that clients have received.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result};
use fake_systemd::Invocation;
use model::{DesiredState, MachineId, UnitRecord};
use records::{Precondition, Registry, UnitWrite};
use store::MemoryLog;
use tokio::time::{Instant, sleep};
use unitfile::UnitName;

use crate::cluster::SimCluster;
use crate::machine::{KEY_PREFIX, REQUEST_TIMEOUT, SimMachine};
use crate::units::{self, Role};
use crate::workload::{Action, Request};

/// The time that machines need to register and report their units, and the leader to plan, in
/// addition to two leases.
const RECOVERY_TIME: Duration = Duration::from_secs(60);

/// Running units by machine.
type Invocations = BTreeMap<(MachineId, UnitName), Invocation>;

impl SimCluster {
    /// Takes a backup of the store, with a low probability.
    pub(crate) fn maybe_back_up(&mut self) {
        // the leader would carry out a restored request to move a unit
        let has_no_moves = self.store.is_running() && self.records().move_requests.is_empty();
        if self.rng.percent(2) && has_no_moves {
            self.trace.log("backup of the store");
            self.backup = Some(self.store.backup());
        }
    }

    /// Replaces the store with an empty one or with a backup. Then writes the orphaned units back, as
    /// an operator would. The cluster must have converged before.
    pub(crate) async fn lose_records(&mut self) -> Result<()> {
        let backup = self.backup.take().filter(|_| self.rng.percent(70));
        let kind = match backup {
            Some(_) => "RecordsRestored",
            None => "RecordsLost",
        };
        self.trace.log(format_args!("FAULT {kind}"));
        self.stats.count_fault(kind);
        self.observer.stop();
        let mut expected = self.unfenced_invocations();
        self.store
            .restore(backup.unwrap_or_else(MemoryLog::new))
            .await?;
        self.check_invocations(&expected, self.ttl * 2 + RECOVERY_TIME)
            .await;
        if self.trace.violation().is_none() {
            self.import_orphans().await?;
            // the backup may have restored a conflicting unit, which has taken the machine, or
            // may have another machine for the unit in `MachineOf=`
            expected.retain(|(_, unit), _| !units::names_other_units(unit.as_str()));
            self.check_invocations(&expected, self.ttl * 2 + RECOVERY_TIME)
                .await;
            self.check_new_unit().await?;
        }
        Ok(())
    }

    /// Checks that the machines follow the schedule of the new epoch.
    async fn check_new_unit(&mut self) -> Result<()> {
        let request = Request {
            unit: UnitName::parse("new.service")?,
            action: Action::Submit(1, DesiredState::Launched),
        };
        let api = self.machines.values().find_map(SimMachine::api);
        request.send(api.context("no fleetd runs")?).await;
        sleep(self.ttl).await;
        let runs_it = |machine: &SimMachine| machine.running().contains_key(&request.unit);
        if !self.machines.values().any(runs_it) {
            self.trace
                .record_violation("no new unit starts after the records were replaced");
        }
        Ok(())
    }

    /// All running units, except fenced ones, which may stop when the store is lost, jobs, and
    /// services whose socket a backup may start.
    fn unfenced_invocations(&self) -> Invocations {
        let mut invocations = Invocations::new();
        for (id, machine) in &self.machines {
            for (unit, invocation) in machine.running() {
                let name = unit.as_str();
                let may_end = units::has_socket(name) || units::role(name) == Role::Job;
                if !units::is_fenced(name) && !may_end {
                    invocations.insert((id.clone(), unit), invocation);
                }
            }
        }
        invocations
    }

    /// Checks for some time that all expected invocations keep running.
    async fn check_invocations(&mut self, expected: &Invocations, duration: Duration) {
        let end = Instant::now() + duration;
        while Instant::now() < end && self.trace.violation().is_none() {
            sleep(self.rng.millis(0..=2_000)).await;
            let running = self.unfenced_invocations();
            let ended = expected
                .iter()
                .find(|(key, invocation)| running.get(key) != Some(invocation));
            if let Some(((machine, unit), _)) = ended {
                self.trace.record_violation(format_args!(
                    "{unit} on {machine} was stopped because the records were lost or restored"
                ));
            }
        }
    }

    async fn import_orphans(&mut self) -> Result<()> {
        let channel = self.store.reliable_channel();
        let registry = Registry::from_channel(channel, KEY_PREFIX, REQUEST_TIMEOUT).await?;
        let mirror = registry.mirror().await;
        let records = mirror.cluster();
        let orphans: BTreeMap<_, _> = records
            .orphans()
            .map(|(unit, _, state)| (unit, state))
            .collect();
        self.trace
            .log(format_args!("importing {} orphaned units", orphans.len()));
        for (unit, state) in orphans {
            let file_record = records
                .files
                .get(&state.hash)
                .with_context(|| format!("the orphaned unit {unit} has no unit file"))?;
            let write = UnitWrite {
                name: unit.clone(),
                record: UnitRecord::new(state.hash, state.current_state),
                file: Some(&file_record.file),
                precondition: Precondition::Absent,
                machine: None,
            };
            registry.put_units(&[write]).await?;
        }
        Ok(())
    }
}
