//! Reading selected records once, all at one revision.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use etcd_access::{Error, Range, txn_records};
use etcd_client::{GetOptions, KeyValue, Txn, TxnOp};
use model::volume::{BackupRecord, Inventory, Replica, VolumeRecord};
use model::{Cluster, Machine, MachineId, MachineStates, SharedMap, UnitState};
use unitfile::{Hash, UnitFile, UnitName};

use crate::decoding::without_delaying_others;
use crate::records::{self, Record};
use crate::{MAX_TXN_OPS, Registry};

/// Asks etcd to read at its latest revision.
const CURRENT_REVISION: i64 = 0;

/// A kind of record that a snapshot can contain. `records/mod.rs` describes all kinds.
// the kinds are read in this order, so that files come before the units that need them
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RecordKind {
    /// Machines whose lease has expired.
    LostMachines,
    /// Claims on fenced units and addresses.
    Claims,
    /// The backups of the volumes of units.
    Backups,
    /// What the leader has asked the machines to check.
    Checks,
    /// What the machines have checked.
    Conditions,
    /// Machines that get no new units.
    Cordons,
    /// Units that were destroyed and whose removal has not been ordered yet.
    Destroyed,
    /// Unit files. Without them, the units in the snapshot have no requirements.
    Files,
    /// Lost machines that an operator gave up.
    ForgottenMachines,
    /// The volumes on the disks of each machine.
    Inventories,
    /// The machine that leads.
    Leader,
    /// How often machines were lost lately.
    Losses,
    /// Registrations of live machines.
    Machines,
    /// Metadata that was set through the API.
    Metadata,
    /// The latest operation on each subject.
    Operations,
    /// The latest reboot.
    Reboot,
    /// The replicas of volumes.
    Replicas,
    /// Rollouts of services.
    Rollouts,
    /// Schedules of all machines.
    Schedule,
    /// The latest deployments of each set.
    Sets,
    /// States of units on their machines.
    States,
    /// Machines of the units that are not global.
    Targets,
    /// Units and their desired states.
    Units,
    /// Managed volumes.
    Volumes,
}

/// Records that concern selected units.
#[derive(Debug, Clone, Default)]
pub struct UnitSnapshot {
    /// The units, their files, targets, failed attempts and states, and the machines of these.
    pub cluster: Cluster,
    /// The revision of each unit's last write, for
    /// [`Precondition::Revision`](crate::Precondition::Revision).
    pub revisions: BTreeMap<UnitName, i64>,
}

impl Registry {
    /// Reads all records of some kinds.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn snapshot(&self, kinds: &[RecordKind]) -> Result<Cluster, Error> {
        let kinds: BTreeSet<RecordKind> = kinds.iter().copied().collect();
        let ranges: Vec<Range> = kinds.into_iter().map(|kind| self.range_of(kind)).collect();
        let (revision, found) = self
            .read_ranges("reading the registry", CURRENT_REVISION, &ranges)
            .await?;
        Ok(self.to_cluster(revision, &found))
    }

    /// Reads the names of the claims from one server's copy, which needs no leader and may be
    /// outdated.
    ///
    /// # Errors
    /// Fails if the server does not answer in time.
    #[boxed::future]
    pub async fn last_known_claims(&self) -> Result<Vec<UnitName>, Error> {
        let range = self.range_of(RecordKind::Claims);
        let options = GetOptions::new().with_serializable();
        let response = self
            .etcd
            .range_unchecked("reading claims", &range, options)
            .await?;
        let claims = self.to_cluster(0, response.kvs()).claims;
        Ok(claims.keys().cloned().collect())
    }

    /// Reads what concerns some units: the units, their files, targets, failed attempts and states, and
    /// the machines of these.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn unit_snapshot(&self, units: &[UnitName]) -> Result<UnitSnapshot, Error> {
        loop {
            match self.try_unit_snapshot(units).await {
                // try again: the revision of the first read was compacted before the second one
                Err(error) if error.is_compacted() => {}
                result => return result,
            }
        }
    }

    /// Reads unit files by their hashes. Missing files are omitted.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn files(&self, hashes: &[Hash]) -> Result<BTreeMap<Hash, Arc<UnitFile>>, Error> {
        let ranges: Vec<Range> = hashes
            .iter()
            .map(|hash| self.key_range::<records::File>(hash))
            .collect();
        let (revision, found) = self
            .read_ranges("reading unit files", CURRENT_REVISION, &ranges)
            .await?;
        let files = self.to_cluster(revision, &found).files.into_iter();
        Ok(files.map(|(hash, record)| (hash, record.file)).collect())
    }

    /// Reads some units with their files, targets and volumes, and the state of each on its target. A global
    /// unit has none, so the answer does not grow with the cluster.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn placements(&self, units: &[UnitName]) -> Result<Cluster, Error> {
        loop {
            match self.try_placements(units).await {
                // try again: the revision of the first read was compacted before the second one
                Err(error) if error.is_compacted() => {}
                result => return result,
            }
        }
    }

    /// Reads three times at one revision, because each read gives the keys of the next: the units
    /// and their targets, then their files and states, then the volumes that the files name.
    async fn try_placements(&self, units: &[UnitName]) -> Result<Cluster, Error> {
        let ranges_of = |unit| {
            [
                self.key_range::<records::Unit>(unit),
                self.key_range::<records::Target>(unit),
            ]
        };
        let ranges = Vec::from_iter(units.iter().flat_map(ranges_of));
        let (revision, found) = self
            .read_ranges("reading units", CURRENT_REVISION, &ranges)
            .await?;
        let mut cluster = self.to_cluster(revision, &found);
        let files = BTreeSet::from_iter(cluster.units.values().map(|unit| unit.hash));
        let files = files
            .iter()
            .map(|hash| self.key_range::<records::File>(hash));
        let states = cluster.targets.clone().into_iter();
        let states = states.map(|id| self.key_range::<UnitState>(&id));
        let ranges = Vec::from_iter(files.chain(states));
        let (_, found) = self.read_ranges("reading units", revision, &ranges).await?;
        self.add_records(&mut cluster, &found);
        let requirements = cluster.units.values().flat_map(|unit| &unit.requirements);
        let volumes = requirements.filter_map(|requirements| requirements.managed_volumes());
        let names = volumes.flat_map(|volumes| &volumes.names);
        let ranges = Vec::from_iter(names.map(|name| self.key_range::<VolumeRecord>(name)));
        let (_, found) = self
            .read_ranges("reading volumes", revision, &ranges)
            .await?;
        self.add_records(&mut cluster, &found);
        Ok(cluster)
    }

    /// Reads the registration and the schedule of a machine.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn machine_snapshot(&self, machine: &MachineId) -> Result<Cluster, Error> {
        let ranges = [
            self.key_range::<Machine>(machine),
            self.keyspace.schedule_of(machine),
        ];
        let (revision, found) = self
            .read_ranges("reading a schedule", CURRENT_REVISION, &ranges)
            .await?;
        Ok(self.to_cluster(revision, &found))
    }

    /// Reads the record of one set.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn set_snapshot(&self, set: &str) -> Result<Cluster, Error> {
        let ranges = [self.key_range::<model::deployment::SetRecord>(&set.to_owned())];
        let (revision, found) = self
            .read_ranges("reading a set", CURRENT_REVISION, &ranges)
            .await?;
        Ok(self.to_cluster(revision, &found))
    }

    /// Reads the first `count` registrations, in the order of the machines' IDs.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn first_machines(&self, count: usize) -> Result<Vec<Machine>, Error> {
        let range = self.range_of(RecordKind::Machines);
        let options = GetOptions::new().with_limit(i64::try_from(count).unwrap_or(i64::MAX));
        let response = self.etcd.range("reading machines", &range, options).await?;
        let machines = self.to_cluster(0, response.kvs()).machines;
        Ok(machines.values().cloned().collect())
    }

    /// Reads the states of some units on all machines.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn unit_states(
        &self,
        units: &[UnitName],
    ) -> Result<SharedMap<UnitName, MachineStates>, Error> {
        let ranges: Vec<Range> = units
            .iter()
            .map(|unit| self.keyspace.states_of(unit))
            .collect();
        let (revision, found) = self
            .read_ranges("reading unit states", CURRENT_REVISION, &ranges)
            .await?;
        Ok(self.to_cluster(revision, &found).unit_states)
    }

    /// Reads the states of these units and of all other instances of their templates.
    ///
    /// # Errors
    /// The request fails.
    #[boxed::future]
    pub async fn service_states(
        &self,
        units: &[UnitName],
    ) -> Result<SharedMap<UnitName, MachineStates>, Error> {
        let service = |unit: &UnitName| unit.template().unwrap_or_else(|| unit.clone());
        let services = BTreeMap::from_iter(units.iter().map(|unit| (service(unit), unit)));
        let range = |unit| self.keyspace.states_of_service(unit);
        let ranges: Vec<Range> = services.into_values().map(range).collect();
        let (revision, found) = self
            .read_ranges("reading unit states", CURRENT_REVISION, &ranges)
            .await?;
        Ok(self.to_cluster(revision, &found).unit_states)
    }

    async fn try_unit_snapshot(&self, units: &[UnitName]) -> Result<UnitSnapshot, Error> {
        let (revision, found) = self.read_units(units).await?;
        let mut cluster = self.to_cluster(revision, &found);
        let references = self.references_of(&cluster);
        let (_, referenced) = self
            .read_ranges("reading units", revision, &references)
            .await?;
        self.add_records(&mut cluster, &referenced);
        let unit_revision = |record: &KeyValue| {
            let unit = self.keyspace.id::<records::Unit>(record.key())?;
            Some((unit, record.mod_revision()))
        };
        Ok(UnitSnapshot {
            cluster,
            revisions: found.iter().filter_map(unit_revision).collect(),
        })
    }

    /// Reads units with their targets and states.
    async fn read_units(&self, units: &[UnitName]) -> Result<(i64, Vec<KeyValue>), Error> {
        let ranges_of = |unit| {
            [
                self.key_range::<records::Unit>(unit),
                self.key_range::<records::Target>(unit),
                self.key_range::<records::Reschedule>(unit),
                self.keyspace.states_of(unit),
            ]
        };
        let ranges: Vec<Range> = units.iter().flat_map(ranges_of).collect();
        self.read_ranges("reading units", CURRENT_REVISION, &ranges)
            .await
    }

    /// Returns the keys of the files that the units use, and of the machines in their targets and
    /// states.
    fn references_of(&self, cluster: &Cluster) -> Vec<Range> {
        let files: BTreeSet<Hash> = cluster.units.values().map(|unit| unit.hash).collect();
        let state_machines = cluster.unit_states.values().flat_map(MachineStates::keys);
        let machines: BTreeSet<&MachineId> =
            cluster.targets.values().chain(state_machines).collect();
        let file_keys = files
            .iter()
            .map(|hash| self.key_range::<records::File>(hash));
        let machine_keys = machines
            .into_iter()
            .map(|machine| self.key_range::<records::Machine>(machine));
        file_keys.chain(machine_keys).collect()
    }

    fn range_of(&self, kind: RecordKind) -> Range {
        let keyspace = &self.keyspace;
        match kind {
            RecordKind::LostMachines => keyspace.range::<records::Lost>(),
            RecordKind::Claims => keyspace.range::<records::Claim>(),
            RecordKind::Checks => keyspace.range::<model::condition::Checks>(),
            RecordKind::Conditions => keyspace.range::<model::condition::Condition>(),
            RecordKind::Cordons => keyspace.range::<records::Cordon>(),
            RecordKind::Destroyed => keyspace.range::<records::Destroyed>(),
            RecordKind::Files => keyspace.range::<records::File>(),
            RecordKind::ForgottenMachines => keyspace.range::<records::Forgotten>(),
            RecordKind::Leader => keyspace.range::<records::Leader>(),
            RecordKind::Losses => keyspace.range::<records::Losses>(),
            RecordKind::Machines => keyspace.range::<records::Machine>(),
            RecordKind::Metadata => keyspace.range::<records::Metadata>(),
            RecordKind::Operations => keyspace.range::<model::operation::Operation>(),
            RecordKind::Reboot => self.key_range::<model::maintenance::Reboot>(&()),
            RecordKind::Rollouts => keyspace.range::<records::Rollout>(),
            // includes the headers
            RecordKind::Schedule => keyspace.range::<records::Assignment>(),
            RecordKind::Sets => keyspace.range::<model::deployment::SetRecord>(),
            RecordKind::States => keyspace.range::<records::UnitState>(),
            RecordKind::Targets => keyspace.range::<records::Target>(),
            RecordKind::Backups => keyspace.range::<BackupRecord>(),
            RecordKind::Inventories => keyspace.range::<Inventory>(),
            RecordKind::Replicas => keyspace.range::<Replica>(),
            RecordKind::Volumes => keyspace.range::<VolumeRecord>(),
            RecordKind::Units => keyspace.range::<records::Unit>(),
        }
    }

    pub(crate) fn key_range<R: Record>(&self, id: &R::Id) -> Range {
        Range::key(self.keyspace.key::<R>(id))
    }

    pub(crate) fn to_cluster(&self, revision: i64, found: &[KeyValue]) -> Cluster {
        let mut cluster = Cluster {
            revision,
            ..Cluster::default()
        };
        let bytes = found.iter().map(|record| record.value().len()).sum();
        without_delaying_others(bytes, || self.add_records(&mut cluster, found));
        cluster
    }

    /// Adds records to a snapshot. Malformed ones are omitted.
    fn add_records(&self, cluster: &mut Cluster, found: &[KeyValue]) {
        for record in found {
            if let Ok(Some(change)) = self.keyspace.written(record) {
                cluster.apply(change);
            }
        }
    }

    /// Reads ranges at one revision: `revision` or, if that is 0, the current one. Returns the
    /// revision and the records. Many ranges need several transactions.
    pub(crate) async fn read_ranges(
        &self,
        operation: &'static str,
        revision: i64,
        ranges: &[Range],
    ) -> Result<(i64, Vec<KeyValue>), Error> {
        loop {
            match self.try_read_ranges(operation, revision, ranges).await {
                // try again: the revision of the first transaction was compacted before the last
                // one
                Err(error) if revision == CURRENT_REVISION && error.is_compacted() => {}
                result => return result,
            }
        }
    }

    async fn try_read_ranges(
        &self,
        operation: &'static str,
        mut revision: i64,
        ranges: &[Range],
    ) -> Result<(i64, Vec<KeyValue>), Error> {
        let mut found = Vec::new();
        for batch in ranges.chunks(MAX_TXN_OPS) {
            let reads: Vec<TxnOp> = batch.iter().map(|range| read(range, revision)).collect();
            let txn = Txn::new().and_then(reads);
            let response = self.etcd.read_txn(operation, txn).await?;
            if revision == CURRENT_REVISION {
                revision = response.header().map_or(0, |header| header.revision());
            }
            found.extend(txn_records(&response));
        }
        Ok((revision, found))
    }
}

fn read(range: &Range, revision: i64) -> TxnOp {
    let options = GetOptions::new()
        .with_range(range.end.clone())
        .with_revision(revision);
    TxnOp::get(range.start.clone(), Some(options))
}
