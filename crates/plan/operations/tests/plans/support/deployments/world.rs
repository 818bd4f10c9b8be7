//! The records, the leader and the machines together.

use std::sync::Arc;
use std::time::Duration;

use deployment_plan::{Plan, withdrawn_job};
use model::DesiredState;
use model::credentials::{used_credentials, with_credential_versions};
use model::deployment::{CredentialAction, DeploymentStep, Write};
use model::requirements::instance_file;
use model::rollout::{RolloutStep, needs_rollout};
use model::{Cluster, FileRecord, RecordChange, Rollout, UnitRecord, Version};
use operations::{DeploymentPlan, DeploymentPlanner, RolloutPlanner, withdrawn_credentials};
use unitfile::{Hash, UnitFile};

use super::SET;
use super::directory::Credentials;
use super::machines::{Machines, describe};
use test_cluster::{TestCluster, unit};

/// The number of plans after which a deployment counts as endless.
const MAX_PLANS: usize = 2_000;

#[derive(Default)]
pub(super) struct World {
    pub(super) test: TestCluster,
    /// The latest versions.
    pub(super) credentials: Credentials,
    pub(super) machines: Machines,
    /// The second planner checks each group in each plan.
    pub(super) deployments: [DeploymentPlanner; 2],
    pub(super) rollouts: RolloutPlanner,
    /// Whether each leader dies after its first write for a deployment.
    leaders_die: bool,
    output: String,
}

impl World {
    pub(super) fn cluster(&self) -> &Cluster {
        &self.test.cluster
    }

    pub(super) fn with_dying_leaders(&self) -> World {
        let mut world = World {
            credentials: self.credentials.clone(),
            machines: self.machines.clone(),
            leaders_die: true,
            ..World::default()
        };
        world.test.cluster = self.test.cluster.clone();
        world.test.context = self.test.context.clone();
        world
    }

    /// Does what the registry does with a plan.
    pub(super) fn record(&mut self, plan: &Plan) {
        let mut deployment = plan.deployment.clone();
        for part in plan.content.split() {
            let id = (Arc::clone(&deployment.id), deployment.parts);
            self.apply(RecordChange::DeploymentPart(
                id,
                Some(Arc::new(stored(&part))),
            ));
            deployment.parts += 1;
        }
        for file in plan.files.values() {
            self.put_file(UnitFile::clone(file));
        }
        let mut record = self.cluster().sets.get(SET).cloned().unwrap_or_default();
        record.variables.clone_from(&plan.variables);
        if let Some(dropped) = record.push(deployment) {
            for index in 0..dropped.parts {
                self.apply(RecordChange::DeploymentPart(
                    (dropped.id.clone(), index),
                    None,
                ));
            }
        }
        self.apply(RecordChange::Set(SET.into(), Some(record)));
    }

    /// Does what fleetctl and the API do for `fleetctl credential set`.
    pub(super) fn set_credential(&mut self, name: &str, version: &str) {
        self.credentials.insert(name.to_owned(), version.to_owned());
        for (_, unit) in self.cluster().units.clone() {
            let file = &self.cluster().files[&unit.hash].file;
            if used_credentials(file).iter().all(|it| it.name != name) {
                continue;
            }
            let file = with_credential_versions(file, &self.credentials);
            let hash = self.put_file(file.clone());
            if needs_rollout(self.cluster(), &unit, &file, unit.desired, None) {
                let mut rollout = Rollout::new(version.into(), "bob".into(), 1);
                rollout.add_update(self.cluster(), &unit, (hash, Some(&file)), None);
                self.apply(RecordChange::Rollout(unit.name, Some(rollout)));
            } else {
                let mut record = UnitRecord::from(&unit);
                match unit.versions.as_ref().map(|it| it.present.clone()) {
                    Some(present) => record.replace_version(Version { hash, ..present }),
                    // an imported unit
                    None => record.hash = hash,
                }
                self.apply(RecordChange::Unit(unit.name, Some(record)));
            }
        }
    }

    pub(super) fn stop(&mut self, name: &str) {
        let mut record = UnitRecord::from(&self.cluster().units[name]);
        record.desired = record.desired.min(DesiredState::Loaded);
        self.apply(RecordChange::Unit(unit(name), Some(record)));
    }

    /// Starts a job that is only loaded.
    pub(super) fn restart(&mut self, name: &str) {
        let job = &self.cluster().units[name];
        let mut record = UnitRecord::from(job);
        if let Some(withdrawn) = withdrawn_job(self.cluster(), job) {
            record.restore_version(withdrawn.hash);
        }
        record.desired = DesiredState::Launched;
        self.apply(RecordChange::Unit(unit(name), Some(record)));
    }

    /// Creates and destroys instances, up to the ninth.
    pub(super) fn scale(&mut self, template: &str, count: u32) {
        let hash = self.cluster().units[template].hash;
        let hash = self.put_file(instance_file(&self.cluster().files[&hash].file));
        for number in 1..=9 {
            let name = unit(&template.replace('@', &format!("@{number}")));
            let from = self.cluster().units.get(&name).map(UnitRecord::from);
            let mut record = UnitRecord::new(hash, DesiredState::Launched);
            record.set = Some(SET.into());
            let to = (number <= count).then_some(record);
            if from.is_some() != to.is_some() {
                let machine = None;
                self.write(&Write::Unit {
                    name,
                    from,
                    to,
                    machine,
                });
            }
        }
    }

    pub(super) fn put_file(&mut self, file: UnitFile) -> Hash {
        let (hash, file, revision) = (file.hash(), Arc::new(file), self.cluster().revision);
        self.apply(RecordChange::File(
            hash,
            Some(FileRecord { file, revision }),
        ));
        hash
    }

    /// Runs the loop of the leader, and lets the time pass while nothing changes. Times are printed
    /// from the beginning of the run.
    pub(super) fn run(&mut self, limit: Option<Duration>) -> String {
        let start = self.test.context.now;
        for _ in 0..MAX_PLANS {
            let (revision, now) = (self.cluster().revision, self.test.context.now);
            let (lines, next) = self.plan();
            for line in lines {
                self.output += &format!("{:>4}s {line}\n", (now - start).as_secs());
            }
            if self.cluster().revision > revision {
                continue;
            }
            let end = limit.map(|limit| start + limit);
            match next.filter(|next| end.is_none_or(|end| *next < end)) {
                Some(next) => self.test.context.now = next,
                None => {
                    self.test.context.now = end.unwrap_or(now);
                    return std::mem::take(&mut self.output);
                }
            }
        }
        panic!("the deployment does not end:\n{}", self.output);
    }

    /// Plans the deployments, and checks that dormant groups make no difference.
    fn plan_deployments(&mut self) -> DeploymentPlan {
        let ([usual, awake], cluster) = (&mut self.deployments, &self.test.cluster);
        // registrations that were written again wake all groups
        let registered_again = Cluster {
            machines: cluster.machines.clone().into_iter().collect(),
            ..cluster.clone()
        };
        let plan = usual.plan(cluster, &self.test.context);
        assert_eq!(plan, awake.plan(&registered_again, &self.test.context));
        plan
    }

    /// Lets each planner and each machine act once. Returns what has happened, and when to look again.
    fn plan(&mut self) -> (Vec<String>, Option<Duration>) {
        let schedule = scheduler::plan(self.cluster(), &self.test.context);
        for change in schedule
            .changes
            .iter()
            .flat_map(model::Change::record_changes)
        {
            self.apply(change);
        }
        let deployments = self.plan_deployments();
        let events = deployments.steps.iter().flat_map(|step| &step.events);
        let mut lines: Vec<String> = events
            .map(|it| format!("{}: {}", it.kind, it.reason))
            .collect();
        for step in &deployments.steps {
            self.advance_deployment(step);
        }
        let rollouts = self.rollouts.plan(&self.test.cluster, &self.test.context);
        rollouts
            .steps
            .iter()
            .for_each(|it| self.advance_rollout(it));
        let (changes, happened) = self
            .machines
            .work(&self.test.cluster, self.test.context.now);
        changes.into_iter().for_each(|change| self.apply(change));
        lines.extend(happened);
        let times = [
            deployments.replan_at,
            rollouts.replan_at,
            self.machines.next_change(),
        ];
        (lines, times.into_iter().flatten().min())
    }

    pub(super) fn advance_deployment(&mut self, step: &DeploymentStep) {
        for credential in &step.credentials {
            let (name, version) = (credential.name.clone(), credential.version.clone());
            match credential.action {
                CredentialAction::Delete => self.credentials.remove(&name),
                _ => self.credentials.insert(name, version),
            };
        }
        if let Some(record) = &step.record {
            self.apply(RecordChange::Set(step.set.clone(), Some(stored(record))));
        }
        let mut writes = step.writes.len();
        if self.leaders_die {
            writes = usize::from(step.record.is_none());
            (self.deployments, self.rollouts) = Default::default();
        }
        step.writes
            .iter()
            .take(writes)
            .for_each(|it| self.write(it));
    }

    fn advance_rollout(&mut self, step: &RolloutStep) {
        if let Some(withdrawal) = withdrawn_credentials(self.cluster(), step) {
            for value in withdrawal.values {
                self.credentials.insert(value.name, value.previous);
            }
            withdrawal.writes.iter().for_each(|write| self.write(write));
        }
        for (name, change) in &step.versions {
            let record = UnitRecord::from(&self.cluster().units[name]);
            let record = change.apply(record).expect("the unit has another version");
            self.apply(RecordChange::Unit(name.clone(), Some(record)));
        }
        self.apply(RecordChange::Rollout(
            step.service.clone(),
            step.rollout.clone(),
        ));
    }

    pub(super) fn write(&mut self, write: &Write) {
        match write.clone() {
            Write::Rollout {
                service, rollout, ..
            } => {
                self.apply(RecordChange::Rollout(service, Some(rollout)));
            }
            Write::Unit {
                name,
                from,
                to,
                machine,
            } => {
                assert_eq!(from, self.cluster().units.get(&name).map(UnitRecord::from));
                if to.is_none() {
                    self.apply(RecordChange::Destroyed(
                        name.clone(),
                        Some(self.cluster().revision),
                    ));
                }
                if let Some(machine) = machine {
                    self.apply(RecordChange::MoveRequest(
                        name.clone(),
                        Some(machine.into()),
                    ));
                }
                self.apply(RecordChange::Unit(name, to));
            }
        }
    }

    pub(super) fn apply(&mut self, change: RecordChange) {
        self.test.cluster.revision += 1;
        self.test.cluster.apply(change);
    }

    pub(super) fn units(&self) -> String {
        let cluster = self.cluster();
        let units = cluster.units.values().map(|unit| {
            let states = cluster.unit_states.get(&unit.name).into_iter();
            let activities = states
                .flat_map(model::MachineStates::values)
                .map(|it| it.activity().as_str());
            let activities = activities.collect::<Vec<_>>().join(" ");
            let version = describe(&unit.name, &cluster.files[&unit.hash].file);
            format!("{version:<32} {:<8} {activities}", unit.desired)
                .trim_end()
                .to_owned()
                + "\n"
        });
        let credentials = self.credentials.iter();
        let credentials =
            credentials.map(|(name, version)| format!("credential {name}:{version}\n"));
        units.chain(credentials).collect()
    }

    pub(super) fn history(&self) -> String {
        let deployments = self.cluster().sets[SET].deployments.iter();
        let outcomes: Vec<_> = deployments
            .map(|it| format!("{} {}", it.number, it.phase))
            .collect();
        outcomes.join(", ") + "\n"
    }

    /// What must not depend on the deaths of leaders.
    pub(super) fn outcome(&self) -> String {
        format!(
            "{}{}{:?}\n",
            self.units(),
            self.history(),
            self.machines.runs
        )
    }
}

/// A value as it is read from its record.
fn stored<T: serde::Serialize + serde::de::DeserializeOwned>(value: &T) -> T {
    serde_json::from_slice(&serde_json::to_vec(value).unwrap()).unwrap()
}
