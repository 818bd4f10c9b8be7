//! Reading and writing the run logs of jobs and timers.

use std::collections::BTreeMap;

use etcd_access::{Error, Range};
use etcd_client::{KeyValue, Txn};
use model::MachineId;
use model::run::{RunLog, RunUpdate};
use unitfile::UnitName;

use crate::records::Unit;
use crate::{MAX_TXN_OPS, Registry, compare};

/// Run logs by unit and machine.
pub type RunLogs = BTreeMap<UnitName, BTreeMap<MachineId, RunLog>>;

impl Registry {
    /// Reads the run logs of some units. Units without one are omitted.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn run_logs(&self, units: &[UnitName]) -> Result<RunLogs, Error> {
        let ranges: Vec<Range> = units
            .iter()
            .map(|unit| self.keyspace.runs_of(unit))
            .collect();
        let (_, found) = self.read_ranges("reading runs", 0, &ranges).await?;
        let mut logs = RunLogs::new();
        for record in found {
            if let Some((unit, machine)) = self.keyspace.id::<RunLog>(record.key())
                && let Some(log) = self.keyspace.decode::<RunLog>(&record)
            {
                logs.entry(unit).or_default().insert(machine, log.value);
            }
        }
        Ok(logs)
    }

    /// Applies updates to the run logs of a machine, and returns the logs that have changed. Units
    /// that do not exist get no log.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time. Some of the logs may have been written.
    #[boxed::future]
    pub async fn update_run_logs(
        &self,
        machine: &MachineId,
        updates: &[(UnitName, Vec<RunUpdate>)],
    ) -> Result<Vec<(UnitName, RunLog)>, Error> {
        let mut changed = Vec::new();
        for batch in updates.chunks(MAX_TXN_OPS / 2) {
            loop {
                if let Some(written) = self.try_update_run_logs(machine, batch).await? {
                    changed.extend(written);
                    break;
                }
            }
        }
        Ok(changed)
    }

    /// Returns `None` if a unit was destroyed, or a log was written, since they were read.
    async fn try_update_run_logs(
        &self,
        machine: &MachineId,
        batch: &[(UnitName, Vec<RunUpdate>)],
    ) -> Result<Option<Vec<(UnitName, RunLog)>>, Error> {
        let keyspace = &self.keyspace;
        let id = |unit: &UnitName| (unit.clone(), machine.clone());
        let keys = |unit| {
            [
                keyspace.key::<Unit>(unit),
                keyspace.key::<RunLog>(&id(unit)),
            ]
        };
        let all_keys = batch.iter().flat_map(|(unit, _)| keys(unit));
        let ranges: Vec<Range> = all_keys.map(Range::key).collect();
        let (_, found) = self.read_ranges("reading runs", 0, &ranges).await?;
        let find = |key: &str| found.iter().find(|record| record.key() == key.as_bytes());

        let (mut comparisons, mut puts, mut changed) = (Vec::new(), Vec::new(), Vec::new());
        for (unit, updates) in batch {
            let [unit_key, log_key] = keys(unit);
            let record = find(&log_key);
            let stored = record
                .and_then(|record| keyspace.decode::<RunLog>(record))
                .map(|stored| stored.value)
                .unwrap_or_default();
            let mut log = stored.clone();
            updates.iter().for_each(|update| log.apply(update));
            if log == stored || find(&unit_key).is_none() {
                continue;
            }
            let revision = record.map_or(0, KeyValue::mod_revision);
            comparisons.push(compare::exists(unit_key));
            comparisons.push(compare::written_at(log_key, revision));
            puts.push(keyspace.put(&id(unit), &log));
            changed.push((unit.clone(), log));
        }
        let txn = Txn::new().when(comparisons).and_then(puts);
        let is_done = changed.is_empty() || self.etcd.txn("recording runs", txn).await?.succeeded();
        Ok(is_done.then_some(changed))
    }
}
