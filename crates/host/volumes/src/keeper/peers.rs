//! What a keeper must know about other machines. A machine watches only its own records, so this is read
//! when it is needed.
//!
//! A *keeper* manages one volume on this machine. The *holder* is the machine with the valid data.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::volume::{State, Ties, VolumeMode, VolumeName, VolumeRecord};
use model::{Cluster, MachineId};
use records::RecordKind;
use tokio::time::Instant;
use volume_plan::space::wanted_size;
use volume_plan::{HolderAbsence, ReplicaNeeds, Succession, size_to_grow_to};

use crate::{Volumes, unix_time};

/// How often a machine reads the records while it may have to take over.
const WAITING_INTERVAL: Duration = Duration::from_millis(500);

const INTERVAL: Duration = Duration::from_secs(10);

/// How often the holder reads all machines while a replica is on one that could not run the units.
const SEARCH_INTERVAL: Duration = Duration::from_secs(60);

/// How long a replica may be absent or failing before another machine takes its place. A reboot is shorter.
const PATIENCE: Duration = Duration::from_secs(120);

/// How long the machine of a lost holder may take to answer before a failover.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(150);

#[derive(Default)]
pub(super) struct Peers {
    /// Since when the holder of this generation has been down.
    down_since: Option<(u64, Instant)>,
    findings: Findings,
    last_look: Option<Look>,
    next_look: Option<Instant>,
    failing_since: BTreeMap<MachineId, Instant>,
    /// When a search last found no better machines, although a replica is on a machine that could
    /// not run the units.
    searched_in_vain: Option<Instant>,
}

/// The inputs of a look at the records. If one of them changes, the next look is due at once.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Look {
    /// The revision of the volume's record.
    revision: i64,
    /// The mode that this machine's units ask for; none if no unit here wants the volume.
    mode: Option<VolumeMode>,
    /// None if the plan does not depend on other machines.
    question: Option<Question>,
}

/// The fields of a [`Situation`](volume_plan::Situation) that depend on other machines.
#[derive(Clone, Default)]
pub(super) struct Findings {
    pub(super) succession: Succession,
    pub(super) replicas: Option<BTreeSet<MachineId>>,
    pub(super) growth: Option<u64>,
    pub(super) has_valid_directory: bool,
}

/// What the plan of a machine depends on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Question {
    /// Where the replicas of its directory belong, and whether they can grow.
    Replicas,
    /// Whether the holder is there, or which machine takes its place.
    Succession,
    /// Whether the valid directory still exists, so that this machine's copy is spare.
    ValidDirectory,
}

impl Findings {
    /// Returns the findings that stay valid without current records. Only an online holder does, so
    /// that a copy continues while the store does not answer.
    fn outdated(&self) -> Findings {
        match self.succession {
            Succession::HolderOnline => Findings {
                succession: Succession::HolderOnline,
                ..Findings::default()
            },
            _ => Findings::default(),
        }
    }
}

impl Peers {
    /// Returns the findings that are valid for this revision of the record.
    pub(super) fn findings(&self, record: Option<&VolumeRecord>) -> Findings {
        if record.map(|record| record.revision) == self.last_look.map(|look| look.revision) {
            self.findings.clone()
        } else {
            self.findings.outdated()
        }
    }

    pub(super) fn succession(&self) -> &Succession {
        &self.findings.succession
    }

    pub(super) fn next_look(&self) -> Option<Instant> {
        self.next_look
    }

    /// Reads the records if the plan may depend on them. Returns whether the holder is down; none
    /// if no look was due, or it gave no answer. `is_connected` says that snapshots arrive.
    pub(super) async fn look(
        &mut self,
        volumes: &Volumes,
        name: &VolumeName,
        is_connected: bool,
    ) -> Option<bool> {
        let Some(record) = volumes.record(name) else {
            *self = Peers::default();
            return None;
        };
        let mode = volumes.demand(name).mode;
        // The question follows from this machine's role. The holder of a replicated volume asks
        // about the replicas. A machine that wants the volume, or whose replica gets no snapshots,
        // asks about the holder. A machine without a role asks whether its copy is spare.
        let question = if record.ended {
            Some(Question::ValidDirectory)
        } else if record.machine == volumes.machine {
            let is_replicated = record.has_image();
            is_replicated.then_some(Question::Replicas)
        } else if mode.is_some() || volumes.ledger.get(name).custody.claim.is_some() {
            Some(Question::Succession)
        } else if record.replicas.contains(&volumes.machine) {
            (!is_connected).then_some(Question::Succession)
        } else {
            Some(Question::ValidDirectory)
        };
        let look = Look {
            revision: record.revision,
            mode,
            question,
        };
        let is_due = self.next_look.is_some_and(|time| time <= Instant::now());
        if self.last_look == Some(look) && !is_due {
            return None;
        }
        self.findings = self.findings.outdated();
        self.last_look = Some(look);
        self.next_look = None;
        let question = question?;
        let is_down = self.read(question, volumes, name, &record, mode).await;
        self.next_look = Some(self.time_of_next_look(question));
        is_down.unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot read the machines of a volume");
            None
        })
    }

    /// The next look follows after an interval, or sooner if a failover becomes possible before.
    fn time_of_next_look(&self, question: Question) -> Instant {
        let interval = if question == Question::Succession {
            WAITING_INTERVAL
        } else {
            INTERVAL
        };
        let now = Instant::now();
        let earliest_failover = self.down_since.map(|(_, since)| since + HolderAbsence::MIN);
        match earliest_failover {
            Some(time) if time > now => time.min(now + interval),
            _ => now + interval,
        }
    }

    /// Reads the records that answer `question`, and updates the findings. Returns whether the
    /// holder is down; none if `record` turns out to be outdated.
    async fn read(
        &mut self,
        question: Question,
        volumes: &Volumes,
        name: &VolumeName,
        record: &VolumeRecord,
        mode: Option<VolumeMode>,
    ) -> Result<Option<bool>, records::Error> {
        let machine = &volumes.machine;
        let machines = Vec::from_iter(record.replicas.iter().chain([machine]));
        let cluster = match question {
            Question::ValidDirectory => volumes.read_cluster().await?,
            _ => {
                volumes
                    .registry
                    .volume(name, &record.machine, &machines)
                    .await?
            }
        };
        if cluster.volumes.all.get(name).map(|stored| stored.revision) != Some(record.revision) {
            // decide nothing: the watch is about to bring the new record
            return Ok(None);
        }
        self.findings.succession = Succession::judge(&cluster, name, machine, mode, unix_time());
        let replica = cluster.volumes.replicas.get(name);
        let replica = replica.and_then(|replicas| replicas.get(machine)?.state());
        self.postpone_failover(volumes, name, record, replica).await;
        match question {
            Question::Succession => {}
            Question::ValidDirectory => {
                self.findings.has_valid_directory = cluster.has_valid_directory(name)
            }
            Question::Replicas => {
                self.note_failures(name, record, &cluster);
                self.findings.replicas = self.choose(volumes, name, record).await?;
                if wanted_size(record, mode) > record.size {
                    self.findings.growth =
                        size_to_grow_to(&volumes.read_cluster().await?, name, mode);
                }
            }
        }
        Ok(Some(self.findings.succession != Succession::HolderOnline))
    }

    /// Postpones a failover for as long as [`HolderAbsence`] says. `replica` is this machine's
    /// snapshot. The holder's machine is not asked if it has lost its data (`lost`), or has shut
    /// down (`last_snapshot`).
    async fn postpone_failover(
        &mut self,
        volumes: &Volumes,
        name: &VolumeName,
        record: &VolumeRecord,
        replica: Option<State>,
    ) {
        let (succession, generation) = (&mut self.findings.succession, record.generation);
        if *succession == Succession::HolderOnline {
            self.down_since = None;
            return;
        }
        self.down_since.take_if(|(known, _)| *known != generation);
        let (_, since) = self.down_since.get_or_insert((generation, Instant::now()));
        if !matches!(succession, Succession::Successor(_)) {
            return;
        }
        let mut absence = HolderAbsence {
            duration: since.elapsed(),
            answers: false,
            spans_boot: volumes.has_booted_since_contact(name),
            is_removed: is_removed(volumes, &record.machine),
        };
        let may_return = !record.lost && record.last_snapshot.is_none();
        // ask the holder's machine only once its silence would allow the failover
        if may_return
            && absence.postponement(record, replica).is_none()
            && let Some(cluster) = &volumes.cluster
        {
            absence.answers = cluster.answers(&record.machine, ANSWER_TIMEOUT).await;
        }
        if let Some(postponed) = absence.postponement(record, replica) {
            *succession = postponed;
        }
    }

    /// Chooses the machines for the replicas, if the present ones will not do.
    async fn choose(
        &mut self,
        volumes: &Volumes,
        name: &VolumeName,
        record: &VolumeRecord,
    ) -> Result<Option<BTreeSet<MachineId>>, records::Error> {
        let users = volumes.link.users.borrow().clone().unwrap_or_default();
        let specs = users.iter().map(|user| &user.version.spec);
        let ties = Ties::find(
            name,
            specs.map(|spec| (&spec.names.record, &spec.requirements)),
        );
        // volumes whose units must share a machine need their replicas on the same machines, so
        // they follow the choice for the first of them
        let first = ties.replicated().pop_first().filter(|first| *first != name);
        let failed = self
            .failing_since
            .iter()
            .filter(|(_, since)| since.elapsed() > PATIENCE);
        let removed = record.replicas.iter().filter(|id| is_removed(volumes, id));
        let needs = ReplicaNeeds {
            units: ties.requirements().collect(),
            tied: first
                .and_then(|first| volumes.record(first))
                .map(|record| record.replicas),
            failed: failed.map(|(id, _)| id.clone()).collect(),
            removed: removed.cloned().collect(),
        };
        let is_settled = needs.are_met_by(&record.replicas);
        if is_settled && !self.has_unable_replica(volumes, &needs, record).await? {
            return Ok(None);
        }
        let further = [
            RecordKind::Cordons,
            RecordKind::Checks,
            RecordKind::Conditions,
        ];
        let chosen = needs.choose(&volumes.read_cluster_with(&further).await?, name);
        let found_nothing_better = is_settled && chosen.as_ref() == Some(&record.replicas);
        self.searched_in_vain = found_nothing_better.then(Instant::now);
        Ok(chosen)
    }

    /// Whether a replica is on a machine that could not run the units. Reads only the records of
    /// those machines. Returns false for a while after a search has found no better machine.
    async fn has_unable_replica(
        &self,
        volumes: &Volumes,
        needs: &ReplicaNeeds<'_>,
        record: &VolumeRecord,
    ) -> Result<bool, records::Error> {
        let subjects = Vec::from_iter(needs.subjects().into_iter().cloned());
        if subjects.is_empty()
            || self
                .searched_in_vain
                .is_some_and(|time| time.elapsed() < SEARCH_INTERVAL)
        {
            return Ok(false);
        }
        let machines = Vec::from_iter(record.replicas.iter().cloned());
        let known = volumes
            .registry
            .machines_with_conditions(&machines, &subjects)
            .await?;
        Ok(machines.iter().any(|id| needs.are_lacking_on(&known, id)))
    }

    fn note_failures(&mut self, name: &VolumeName, record: &VolumeRecord, known: &Cluster) {
        let replicas = known.volumes.replicas.get(name);
        let works = |id: &MachineId| {
            let replica = replicas.and_then(|replicas| replicas.get(id));
            replica.is_some_and(|replica| replica.problem.is_empty())
        };
        self.failing_since.retain(|id, _| !works(id));
        for id in record.replicas.iter().filter(|id| !works(id)) {
            self.failing_since
                .entry(id.clone())
                .or_insert_with(Instant::now);
        }
    }
}

/// Whether another machine is no longer a member. A cluster without certificates has no such list.
fn is_removed(volumes: &Volumes, id: &MachineId) -> bool {
    volumes.cluster.as_ref().is_some_and(|cluster| {
        let members = cluster.access_list.other_members();
        members.iter().all(|(member, ..)| member != id)
    })
}
