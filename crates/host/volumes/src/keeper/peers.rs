//! What a keeper must know about other machines. A machine watches only its own records, so this is read
//! when it is needed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::volume::{REPLICAS, Ties, VolumeMode, VolumeName, VolumeRecord};
use model::{Cluster, Machine, MachineId};
use records::RecordKind;
use tokio::time::Instant;
use volume_plan::{Candidate, Progress, Succession, choose_replicas};

use crate::{Volumes, unix_time};

/// How often a machine looks whose units wait for the volume.
const WAITING_INTERVAL: Duration = Duration::from_millis(500);

const INTERVAL: Duration = Duration::from_secs(10);

/// How long a replica may be absent or failing before another machine takes its place. A reboot is shorter.
const PATIENCE: Duration = Duration::from_secs(120);

#[derive(Default)]
pub(super) struct Peers {
    succession: Succession,
    replicas: Option<BTreeSet<MachineId>>,
    /// The revision of the record and the mode at the latest look.
    looked_for: Option<(i64, Option<VolumeMode>)>,
    next_look: Option<Instant>,
    failing_since: BTreeMap<MachineId, Instant>,
}

impl Peers {
    pub(super) fn succession(&self) -> &Succession {
        &self.succession
    }

    pub(super) fn replicas(&self) -> Option<&BTreeSet<MachineId>> {
        self.replicas.as_ref()
    }

    pub(super) fn next_look(&self) -> Option<Instant> {
        self.next_look
    }

    /// Reads the records if the plan may depend on them.
    pub(super) async fn look(&mut self, volumes: &Volumes, name: &VolumeName) {
        let Some(record) = volumes.record(name).filter(|it| !it.ended) else {
            return *self = Peers::default();
        };
        let mode = volumes.demand(name).mode;
        let key = Some((record.revision, mode));
        if key == self.looked_for && self.next_look.is_none_or(|it| it > Instant::now()) {
            return;
        }
        let is_holder = record.machine == volumes.machine;
        let interval = if is_holder {
            record.size.map(|_| INTERVAL)
        } else if mode.is_some() || volumes.ledger.get(name).custody.claim.is_some() {
            Some(WAITING_INTERVAL)
        } else {
            (!record.replicas.contains(&volumes.machine)).then_some(INTERVAL)
        };
        // a copy continues while the store does not answer, but a failover needs the present records
        if is_holder || self.succession != Succession::HolderOnline {
            self.succession = Succession::Unknown;
        }
        self.replicas = None;
        if interval.is_some()
            && let Err(error) = self.read(volumes, name, &record, mode).await
        {
            tracing::debug!(%error, "cannot read the machines of a volume");
        }
        (self.looked_for, self.next_look) = (key, interval.map(|it| Instant::now() + it));
    }

    async fn read(
        &mut self,
        volumes: &Volumes,
        name: &VolumeName,
        record: &VolumeRecord,
        mode: Option<VolumeMode>,
    ) -> Result<(), records::Error> {
        let machine = &volumes.machine;
        let machines = Vec::from_iter(record.replicas.iter().chain([machine]));
        let cluster = volumes
            .registry
            .volume(name, &record.machine, &machines)
            .await?;
        if cluster.volumes.all.get(name).map(|it| it.revision) != Some(record.revision) {
            // the watch is about to bring the new record
        } else if record.machine == *machine {
            self.replicas = self.choose(volumes, name, record, &cluster).await?;
        } else if cluster.machines.contains_key(&record.machine) {
            self.succession = Succession::HolderOnline;
        } else {
            self.succession =
                Succession::without_holder(&cluster.volumes, name, machine, mode, unix_time());
        }
        Ok(())
    }

    /// Chooses the machines for the replicas, if the present ones will not do. `known` has their records.
    async fn choose(
        &mut self,
        volumes: &Volumes,
        name: &VolumeName,
        record: &VolumeRecord,
        known: &Cluster,
    ) -> Result<Option<BTreeSet<MachineId>>, records::Error> {
        self.note_failures(name, record, known);
        let has_failed = |id: &MachineId| {
            let since = self.failing_since.get(id);
            since.is_some_and(|it| it.elapsed() > PATIENCE)
        };
        let users = volumes.link.users.borrow().clone().unwrap_or_default();
        let specs = users.iter().map(|it| &it.version.spec);
        let ties = Ties::find(name, specs.map(|it| (&it.names.record, &it.requirements)));
        // tied volumes follow the choice for the first of them
        let first = ties.replicated().pop_first().filter(|it| *it != name);
        let tied = first
            .and_then(|it| volumes.record(it))
            .map(|it| it.replicas);
        let is_settled = record.replicas.len() == REPLICAS
            && !record.replicas.iter().any(has_failed)
            && tied.as_ref().is_none_or(|it| *it == record.replicas);
        if is_settled || ties.requirements().next().is_none() {
            return Ok(None);
        }

        let kinds = [
            RecordKind::Machines,
            RecordKind::Metadata,
            RecordKind::Inventories,
            RecordKind::Volumes,
        ];
        let cluster = volumes.registry.snapshot(&kinds).await?;
        // a replica is of use only on a machine that could take the units over
        let is_suitable = |it: &&Machine| {
            it.id != volumes.machine
                && ties
                    .requirements()
                    .all(|unit| cluster.is_suitable(it, unit))
        };
        let mut zones = BTreeMap::from_iter(record.replicas.iter().map(|id| (id, "")));
        let suitable = cluster.machines.values().filter(is_suitable);
        zones.extend(suitable.map(|it| (&it.id, &*it.zone)));
        let others = cluster.volumes.all.values().filter(|it| !it.ended);
        let candidates = zones.into_iter().map(|(id, zone)| Candidate {
            id: id.clone(),
            zone: zone.to_owned(),
            has_failed: has_failed(id),
            has_tied_volume: tied.as_ref().is_some_and(|it| it.contains(id)),
            progress: match record.replicas.contains(id) {
                false => Progress::Nothing,
                true if known.volumes.replicas_of(name).any(|it| it.0 == id) => Progress::Complete,
                true => Progress::Chosen,
            },
            load: others.clone().filter(|it| it.replicas.contains(id)).count(),
        });
        let own = cluster.machines.get(&volumes.machine);
        Ok(Some(choose_replicas(
            own.map_or("", |it| &it.zone),
            candidates.collect(),
        )))
    }

    fn note_failures(&mut self, name: &VolumeName, record: &VolumeRecord, known: &Cluster) {
        let replicas = known.volumes.replicas.get(name);
        let works = |id: &MachineId| {
            let replica = replicas.and_then(|it| it.get(id));
            replica.is_some_and(|it| it.problem.is_empty())
        };
        self.failing_since.retain(|id, _| !works(id));
        for id in record.replicas.iter().filter(|it| !works(it)) {
            self.failing_since
                .entry(id.clone())
                .or_insert_with(Instant::now);
        }
    }
}
