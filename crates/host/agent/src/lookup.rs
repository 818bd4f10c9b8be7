//! Reads what the planner needs from the cluster's records: unit files, and units on other machines.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use agent_plan::{Answer, Failure, Observation, Question, UnitEvent};
use model::handover::{HandoverState, awaits_fetch, handover_state};
use model::health_peers::Peers;
use model::{DesiredState, MachineId, Rollout};
use records::{RecordKind, Registry};
use unitfile::{Hash, UnitFile, UnitName};

use crate::failure::with_causes;

/// Reads the unit files that are not among the `known` ones.
pub(crate) async fn fetch_files(
    registry: &Registry,
    units: Vec<(UnitName, Hash)>,
    known: BTreeMap<Hash, Arc<UnitFile>>,
) -> Vec<(UnitName, UnitEvent)> {
    let hashes = units.iter().map(|(_, hash)| *hash);
    let unknown: BTreeSet<Hash> = hashes.filter(|hash| !known.contains_key(hash)).collect();
    let read = if unknown.is_empty() {
        Ok(BTreeMap::new())
    } else {
        let files = registry.files(&Vec::from_iter(unknown)).await;
        files.map_err(|error| Failure::transient(with_causes(&error)))
    };
    let file = |hash: Hash| {
        let file = match known.get(&hash) {
            Some(file) => Some(file),
            None => read.as_ref().map_err(Failure::clone)?.get(&hash),
        };
        let missing = || Failure::transient(format!("unit file {hash} is not in the registry"));
        file.cloned().ok_or_else(missing)
    };
    let prepared = |(name, hash)| (name, UnitEvent::Prepared(file(hash)));
    units.into_iter().map(prepared).collect()
}

/// Answers the planner's questions for one machine.
pub(crate) struct Asker {
    pub(crate) registry: Registry,
    /// This machine; none if it is not a member of the cluster.
    pub(crate) machine: Option<MachineId>,
    pub(crate) is_leaving: bool,
    /// The directory with a file for each unit of the cluster.
    pub(crate) receipts: PathBuf,
}

type Answers = Result<Vec<Answer>, records::Error>;

impl Asker {
    /// Returns an answer for each unit.
    pub(crate) async fn ask(&self, question: Question, units: Vec<UnitName>) -> Vec<Observation> {
        let answers = match question {
            Question::OtherCopy => self.other_copies(&units).await,
            Question::Handover => self.handovers(&units).await,
            Question::Fetch => self.fetches(&units).await,
            Question::Desired => self.desired_states(&units).await,
            Question::ReadySince => self.ready_times(&units).await,
            Question::OutOfService => self.are_out_of_service(&units).await,
            Question::Listing => self.listings(&units).await,
            Question::Peers => self.peers(&units).await,
            Question::ForeignServer(port) => Ok(vec![self.foreign_server(port).await; units.len()]),
        };
        let unknown = |error| vec![Answer::Unknown(with_causes(&error)); units.len()];
        let answers = answers.unwrap_or_else(unknown);
        let answered = |(unit, answer)| Observation::Answered(unit, question, answer);
        units.into_iter().zip(answers).map(answered).collect()
    }

    /// Whether only programs of the machine itself, and no units of the cluster, listen on a port.
    async fn foreign_server(&self, port: u16) -> Answer {
        let mut listeners = network::Listeners::default();
        let is_known = listeners.scan(&self.receipts).await.is_ok();
        Answer::ForeignServer(is_known && listeners.is_of_machine(port))
    }

    /// For each unit, another machine on which it runs, starts or stops.
    async fn other_copies(&self, units: &[UnitName]) -> Answers {
        let states = self.registry.unit_states(units).await?;
        let answer = |unit| {
            let mut states = states.get(unit).into_iter().flatten();
            let other = states
                .find(|(id, state)| Some(*id) != self.machine.as_ref() && state.occupies_machine());
            Answer::OtherCopy(other.map(|(id, _)| id.clone()))
        };
        Ok(units.iter().map(answer).collect())
    }

    /// For each unit, whether the records still send clients to this machine's copy.
    async fn listings(&self, units: &[UnitName]) -> Answers {
        let states = self.registry.unit_states(units).await?;
        let own = |unit| states.get(unit)?.get(self.machine.as_ref()?);
        let is_listed = |unit| own(unit).is_some_and(|state| state.is_ready() && !state.withdrawn);
        Ok(units.iter().map(is_listed).map(Answer::Listed).collect())
    }

    /// For each unit that leaves this machine, whether its next machine has started it. While the
    /// leader does not know that this machine leaves, it may yet reassign the unit, so "not
    /// reassigned" is no final answer.
    async fn handovers(&self, units: &[UnitName]) -> Answers {
        let Some(machine) = &self.machine else {
            // no other machine takes over from one that is not a member
            return Ok(vec![Answer::Handover(HandoverState::Complete); units.len()]);
        };
        let cluster = self.registry.placements(units).await?;
        let is_undecided = self.is_leaving && self.is_leader_unaware(machine).await?;
        let answer = |unit: &UnitName| match handover_state(&cluster, unit.as_str(), machine) {
            HandoverState::NotReassigned if is_undecided => {
                Answer::Unknown("the leader does not know that this machine leaves".to_owned())
            }
            state => Answer::Handover(state),
        };
        Ok(units.iter().map(answer).collect())
    }

    /// For each unit, whether its next machine must still fetch its version.
    async fn fetches(&self, units: &[UnitName]) -> Answers {
        let Some(machine) = &self.machine else {
            return Ok(vec![Answer::AwaitsFetch(false); units.len()]);
        };
        let cluster = self.registry.placements(units).await?;
        let awaits = |unit: &UnitName| awaits_fetch(&cluster, unit.as_str(), machine);
        Ok(units.iter().map(awaits).map(Answer::AwaitsFetch).collect())
    }

    /// Whether another machine leads, and has not recorded that `machine` leaves. That leader may
    /// have failed: it stays in the records until its lease ends.
    async fn is_leader_unaware(&self, machine: &MachineId) -> Result<bool, records::Error> {
        let kinds = [RecordKind::Leader, RecordKind::LostMachines];
        let cluster = self.registry.snapshot(&kinds).await?;
        Ok(!cluster.lost_machines.contains_key(machine)
            && cluster.leader.is_some_and(|leader| leader != *machine))
    }

    /// For each unit, whether the other instances of its service fail their health checks too.
    async fn peers(&self, units: &[UnitName]) -> Answers {
        let states = self.registry.service_states(units).await?;
        let answer = |unit| {
            let machine = self.machine.as_ref();
            let peers = machine.map(|machine| Peers::in_service(&states, unit, machine));
            Answer::Peers(peers.unwrap_or_default())
        };
        Ok(units.iter().map(answer).collect())
    }

    /// For each unit, since when it has been ready on any machine.
    async fn ready_times(&self, units: &[UnitName]) -> Answers {
        let states = self.registry.unit_states(units).await?;
        let answer = |unit| {
            let states = states
                .get(unit)
                .into_iter()
                .flat_map(model::MachineStates::values);
            let ready = states.filter(|state| state.is_ready());
            let times = ready.map(|state| {
                state
                    .health
                    .as_ref()
                    .map_or(state.since, |health| health.since)
            });
            Answer::ReadySince(times.min())
        };
        Ok(units.iter().map(answer).collect())
    }

    async fn are_out_of_service(&self, units: &[UnitName]) -> Answers {
        let services = units.iter().map(Rollout::service);
        let stored = self.registry.rollouts(services.clone().collect()).await?;
        let answer = |service| {
            let rollout = stored
                .get(&service)
                .and_then(|stored| stored.rollout.as_ref());
            Answer::OutOfService(
                rollout.is_some_and(|rollout| rollout.is_out_of_service && rollout.is_active()),
            )
        };
        Ok(services.map(answer).collect())
    }

    async fn desired_states(&self, units: &[UnitName]) -> Answers {
        let cluster = self.registry.placements(units).await?;
        let answer = |name| {
            let unit = cluster.units.get(name);
            Answer::Desired(unit.map_or(DesiredState::Inactive, |unit| unit.desired))
        };
        Ok(units.iter().map(answer).collect())
    }
}
