//! What a keeper must know about other machines. A machine watches only its own records, so this is read
//! when it is needed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::volume::{REPLICAS, VolumeMode, VolumeName, VolumeRecord};
use model::{Cluster, Machine, MachineId, Requirements};
use records::RecordKind;
use tokio::time::Instant;
use volume_plan::{Candidate, Demand, Succession, choose_replicas};

use crate::{Volumes, unix_time};

/// How often a machine looks whose units wait for the volume.
const WAITING_INTERVAL: Duration = Duration::from_millis(500);

const INTERVAL: Duration = Duration::from_secs(10);

/// How long a replica may be absent or failing before another machine takes its place. A reboot is shorter.
const PATIENCE: Duration = Duration::from_secs(120);

#[derive(Default)]
pub(super) struct Peers {
    succession: Option<Succession>,
    replicas: Option<BTreeSet<MachineId>>,
    /// The revision of the record and the mode at the latest look.
    looked_for: Option<(i64, Option<VolumeMode>)>,
    next_look: Option<Instant>,
    failing_since: BTreeMap<MachineId, Instant>,
}

impl Peers {
    /// Until it is known, the holder counts as offline: a machine then deletes nothing.
    pub(super) fn succession(&self) -> Succession {
        self.succession.unwrap_or(Succession::HolderOffline)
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
        let demand = volumes.demand(name);
        let key = Some((record.revision, demand.mode));
        if key == self.looked_for && self.next_look.is_none_or(|it| it > Instant::now()) {
            return;
        }
        let is_holder = record.machine == volumes.machine;
        let interval = match (is_holder, demand.mode) {
            (true, _) => record.size.map(|_| INTERVAL),
            (false, Some(_)) => Some(WAITING_INTERVAL),
            (false, None) => (!record.replicas.contains(&volumes.machine)).then_some(INTERVAL),
        };
        (self.succession, self.replicas) = (self.succession.filter(|_| !is_holder), None);
        if interval.is_some()
            && let Err(error) = self.read(volumes, name, &record, demand).await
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
        demand: Demand,
    ) -> Result<(), records::Error> {
        let machines = Vec::from_iter(record.replicas.iter().chain([&volumes.machine]));
        let cluster = volumes
            .registry
            .volume(name, &record.machine, &machines)
            .await?;
        if record.machine != volumes.machine {
            self.succession = Some(succession(&cluster, name, &volumes.machine, record, demand));
            return Ok(());
        }
        let replicas = cluster.volumes.replicas.get(name);
        let works = |id: &MachineId| {
            replicas
                .and_then(|it| it.get(id))
                .is_some_and(|it| it.problem.is_empty())
        };
        self.failing_since.retain(|id, _| !works(id));
        for id in record.replicas.iter().filter(|it| !works(it)) {
            self.failing_since
                .entry(id.clone())
                .or_insert_with(Instant::now);
        }
        let has_failed = |id: &MachineId| {
            self.failing_since
                .get(id)
                .is_some_and(|it| it.elapsed() > PATIENCE)
        };
        let users = volumes.users_of(name);
        if users.is_empty()
            || (record.replicas.len() == REPLICAS && !record.replicas.iter().any(has_failed))
        {
            return Ok(());
        }
        let kinds = [
            RecordKind::Machines,
            RecordKind::Metadata,
            RecordKind::Inventories,
            RecordKind::Volumes,
        ];
        let cluster = volumes.registry.snapshot(&kinds).await?;
        let is_suitable = |it: &&Machine| {
            it.id != volumes.machine
                && users
                    .iter()
                    .all(|user| could_run(&cluster, it, &user.version.spec.requirements))
        };
        let mut zones = BTreeMap::from_iter(record.replicas.iter().map(|id| (id, "")));
        zones.extend(
            cluster
                .machines
                .values()
                .filter(is_suitable)
                .map(|it| (&it.id, &*it.zone)),
        );
        let candidates = zones.into_iter().map(|(id, zone)| Candidate {
            id: id.clone(),
            zone: zone.to_owned(),
            has_failed: has_failed(id),
            is_chosen: record.replicas.contains(id),
            load: cluster
                .volumes
                .all
                .values()
                .filter(|it| !it.ended && it.replicas.contains(id))
                .count(),
        });
        let zone = cluster
            .machines
            .get(&volumes.machine)
            .map_or("", |it| &it.zone);
        self.replicas = Some(choose_replicas(zone, candidates.collect()));
        Ok(())
    }
}

fn succession(
    cluster: &Cluster,
    name: &VolumeName,
    machine: &MachineId,
    record: &VolumeRecord,
    demand: Demand,
) -> Succession {
    match demand.mode {
        _ if cluster.machines.contains_key(&record.machine) => Succession::HolderOnline,
        Some(VolumeMode::Replicate { max_loss, .. })
            if cluster
                .volumes
                .successors(name, max_loss, unix_time())
                .contains(&machine) =>
        {
            Succession::Successor(cluster.volumes.managed(name).map_or(0, |it| it.generation))
        }
        _ => Succession::HolderOffline,
    }
}

/// A replica is of use only on a machine that could take the units over.
fn could_run(cluster: &Cluster, machine: &Machine, requirements: &Requirements) -> bool {
    cluster.volumes.can_replicate(&machine.id)
        && !machine.witness
        && (!requirements.is_quadlet || machine.podman.is_some())
        && requirements
            .selector
            .matches(&cluster.effective_metadata(machine))
}
