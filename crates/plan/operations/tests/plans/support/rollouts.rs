//! A cluster whose services are updated, changed by the lines of [`TestCluster`] and these:
//!
//! - `release SERVICE VERSION [UNIT...]` requests a rollout to all units of a service, or to some,
//! - `restart SERVICE...` and `reload SERVICE...` request rollouts with an order,
//! - `crashes-on-order UNIT REASON` and `refuses-order UNIT REASON` make a unit fail then,
//! - `hangs VERSION` makes the start of a version last forever,
//! - `activated UNIT` lets a loaded unit run, as its socket does,
//! - `broken VERSION REASON` makes units crash with this version, `repaired VERSION` ends that,
//! - `crash UNIT REASON` makes a unit crash once with its present version,
//! - `ends VERSION ENDING` makes units end in this way with this version, such as `stopped`,
//! - `front-finds VERSION STATUS [REASON]` is what all machines find when they check a site with it,
//! - `step` plans once, `run` plans until nothing changes and lets the time pass,
//! - `agents` lets the machines carry out their assignments, which `run` does after each step,
//! - `new-leader` forgets what the planner has observed,
//! - `versions` prints the version in the record of each unit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::rollout::{RolloutStep, TargetId, TargetUpdate};
use model::{
    Assignment, DesiredState, Ending, FileRecord, MachineId, Progress, RecordChange, Rollout,
    UnitRecord,
};
use model::{UnitState, Version};
use operations::{RolloutPlan, RolloutPlanner};
use unitfile::{Hash, UnitFile, UnitName};

use test_cluster::{TestCluster, option, unit};

/// The number of steps after which a rollout counts as endless.
const MAX_STEPS: usize = 200;

#[derive(Default)]
pub(crate) struct TestRollouts {
    cluster: TestCluster,
    planner: RolloutPlanner,
    /// Why units crash with a version.
    broken: BTreeMap<Hash, String>,
    /// Why single units have crashed with a version.
    crashes: BTreeMap<(UnitName, Hash), String>,
    /// How units end with a version.
    endings: BTreeMap<Hash, Ending>,
    /// The versions whose start never ends.
    hanging: BTreeSet<Hash>,
    /// The loaded units that run.
    activated: BTreeSet<UnitName>,
    /// Why units crash after an order, and why they cannot carry it out.
    order_crashes: BTreeMap<UnitName, String>,
    order_failures: BTreeMap<UnitName, String>,
    /// What the health checks of units find with a version.
    health: BTreeMap<Hash, model::Health>,
    /// The status and the reason of the check of a site with a version.
    reach: BTreeMap<Hash, String>,
    requests: u64,
}

impl TestRollouts {
    pub(crate) fn line(&mut self, line: &str) -> String {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            ["release", service, version, units @ ..] => self.release(service, version, units),
            [verb @ ("restart" | "reload"), services @ ..] => self.order(verb, services),
            ["crashes-on-order", name, reason @ ..] => {
                drop(self.order_crashes.insert(unit(name), reason.join(" ")))
            }
            ["refuses-order", name, reason @ ..] => {
                drop(self.order_failures.insert(unit(name), reason.join(" ")))
            }
            ["hangs", version] => drop(self.hanging.insert(file(version).hash())),
            ["activated", name] => drop(self.activated.insert(unit(name))),
            ["broken", version, reason @ ..] => {
                let reason = reason.join(" ");
                self.broken.insert(file(version).hash(), reason);
            }
            ["repaired", version] => drop(self.broken.remove(&file(version).hash())),
            ["crash", name, reason @ ..] => {
                let hash = self.cluster.cluster.units[*name].hash;
                let crash = (unit(name), hash);
                self.crashes.insert(crash, reason.join(" "));
            }
            ["ends", version, ending @ ..] => {
                let ending = ending.join(" ").parse().unwrap();
                self.endings.insert(file(version).hash(), ending);
            }
            ["checks", version, status, output @ ..] => {
                let health = model::Health {
                    status: status.parse().unwrap(),
                    output: output.join(" "),
                    ..model::Health::default()
                };
                self.health.insert(file(version).hash(), health);
            }
            ["front-finds", version, result @ ..] => {
                self.reach.insert(file(version).hash(), result.join(" "));
            }
            ["agents"] => self.run_agents(),
            ["step"] => return self.step().unwrap_or_else(|| "no step\n".to_owned()),
            ["run"] => return self.run(),
            ["new-leader"] => self.planner = RolloutPlanner::default(),
            ["versions"] => return self.versions(),
            ["show-plan"] => return self.cluster.line("plan"),
            // placements are the subject of other scenarios
            ["plan"] => drop(self.cluster.line("plan")),
            _ => return self.cluster.line(line),
        }
        String::new()
    }

    /// Does what the API does with a request.
    fn release(&mut self, service: &str, version: &str, names: &[&str]) {
        self.requests += 1;
        let file = file(version);
        let (hash, names): (Hash, BTreeSet<&str>) = (file.hash(), names.iter().copied().collect());
        let record = FileRecord {
            file: Arc::new(file),
            revision: self.cluster.cluster.revision,
        };
        self.apply(RecordChange::File(hash, Some(record)));
        let mut rollout = self.rollout(service, &names, Some(hash));
        let service = unit(service);
        if let Some(previous) = self.cluster.cluster.rollouts.get(&service) {
            rollout.continue_from(previous);
        }
        self.apply(RecordChange::Rollout(service, Some(rollout)));
    }

    fn order(&mut self, verb: &str, services: &[&str]) {
        self.requests += 1;
        for (turn, service) in (0..).zip(services) {
            let rollout = Rollout {
                order: format!("{verb} {}", self.requests).parse().ok(),
                turn,
                ..self.rollout(service, &BTreeSet::new(), None)
            };
            self.apply(RecordChange::Rollout(unit(service), Some(rollout)));
        }
    }

    /// The rollout to the units of a service, or to some. Without a `version`, they keep theirs.
    fn rollout(&self, service: &str, names: &BTreeSet<&str>, version: Option<Hash>) -> Rollout {
        let units = self.cluster.cluster.units.values().filter(|unit| {
            let is_named = names.is_empty() || names.contains(unit.name.as_str());
            Rollout::service(&unit.name).as_str() == service && is_named
        });
        let mut rollout = Rollout {
            parallelism: 1,
            settle_time: Duration::from_secs(10),
            ..Rollout::new(
                self.requests.to_string().into(),
                "alice".into(),
                self.requests,
            )
        };
        for unit in units {
            let is_global = unit.requirements.as_ref().unwrap().global;
            let states = self.cluster.cluster.unit_states.get(&unit.name);
            let machines = states
                .into_iter()
                .flat_map(model::MachineStates::keys)
                .cloned();
            let machines: Vec<Option<MachineId>> = if is_global {
                machines.map(Some).collect()
            } else {
                vec![None]
            };
            for machine in machines {
                let id = TargetId {
                    unit: unit.name.clone(),
                    machine,
                };
                let update = TargetUpdate::new(unit.hash, version.unwrap_or(unit.hash));
                rollout.targets.insert(id, update);
            }
        }
        rollout
    }

    /// Plans until nothing changes any more, and lets the time pass in between.
    fn run(&mut self) -> String {
        let mut output = String::new();
        for _ in 0..MAX_STEPS {
            if let Some(changes) = self.step() {
                output += &changes;
                self.cluster.line("plan");
                self.run_agents();
                continue;
            }
            let plan = self.plan();
            match plan.replan_at {
                Some(time) => self.cluster.context.now = time,
                None => return output,
            }
        }
        panic!("the rollout does not end:\n{output}");
    }

    /// Plans and carries out the next step of each rollout. Returns `None` if there is none.
    fn step(&mut self) -> Option<String> {
        let RolloutPlan {
            steps, stand_ins, ..
        } = self.plan();
        let mut output: String = steps.iter().map(|step| self.carry_out(step)).collect();
        for (name, file) in stand_ins.iter().flat_map(|it| &it.units) {
            let version = file.as_ref().map(UnitFile::hash);
            let change = version.map_or("destroyed".to_owned(), |it| {
                format!("started   version {}", self.version(it))
            });
            output += &format!("{:>3}s {name:<20} {change}\n", self.now().as_secs());
            match version {
                Some(it) => self.apply(RecordChange::Unit(
                    name.clone(),
                    Some(UnitRecord::new(it, DesiredState::Launched)),
                )),
                None => {
                    if let Some(machine) = self.cluster.cluster.targets.get(name).cloned() {
                        self.apply(RecordChange::UnitState(name.clone(), machine, None));
                    }
                    self.cluster.line(&format!("destroy {name}"));
                }
            }
        }
        (!steps.is_empty() || !stand_ins.is_empty()).then_some(output)
    }

    fn plan(&mut self) -> RolloutPlan {
        let TestCluster {
            cluster, context, ..
        } = &self.cluster;
        self.planner.plan(cluster, context)
    }

    fn carry_out(&mut self, step: &RolloutStep) -> String {
        let output = self.print(step);
        self.cluster.cluster.revision += 1;
        let revision = self.cluster.cluster.revision;
        for (name, change) in &step.versions {
            let record = UnitRecord::from(&self.cluster.cluster.units[name]);
            let changed = change.apply(record).expect("the unit has another version");
            self.apply(RecordChange::Unit(name.clone(), Some(changed)));
        }
        let rollout = step.rollout.clone().map(|rollout| Rollout {
            revision,
            ..rollout
        });
        if let Some(rollout) = &rollout {
            assert_parallelism(rollout);
        }
        self.apply(RecordChange::Rollout(step.service.clone(), rollout));
        output
    }

    /// One line for each target that changes, and one for each event.
    fn print(&self, step: &RolloutStep) -> String {
        let now = self.now().as_secs();
        let Some(rollout) = &step.rollout else {
            return format!("{now:>3}s {} deleted\n", step.service);
        };
        let previous = &self.cluster.cluster.rollouts[&step.service].targets;
        let targets = rollout.targets.iter();
        let changed = targets.filter(|(id, target)| previous.get(id) != Some(target));
        let lines = changed.map(|(id, target)| {
            let machine = id.machine.iter().map(|machine| format!(" on {machine}"));
            let name = format!("{}{}", id.unit, machine.collect::<String>());
            let version = self.version(target.current);
            format!(
                "{now:>3}s {name:<20} {:<9} version {version}\n",
                model::progress::Spelling::ROLLOUT.name(target.state)
            )
        });
        let events = step.events.iter().map(|event| {
            let unit = event.unit.as_ref().unwrap();
            format!("{now:>3}s {unit:<20} {}: {}\n", event.kind, event.reason)
        });
        lines.chain(events).collect()
    }

    /// The machines start the units that are assigned to them.
    fn run_agents(&mut self) {
        let schedule = self.cluster.cluster.schedule.clone();
        for (machine, assignments) in &schedule {
            if !self.cluster.cluster.machines.contains_key(machine) {
                continue;
            }
            for (name, assignment) in assignments {
                let state = self.state(name, machine, assignment);
                self.apply(RecordChange::UnitState(
                    name.clone(),
                    machine.clone(),
                    Some(state),
                ));
            }
        }
        for (machine, checks) in diagnosis::machine_checks(&self.cluster.cluster, &|_| true) {
            for subject in checks.subjects.iter().map(ToString::to_string) {
                let mut results = self.reach.iter();
                let found = results.find(|(hash, _)| subject.contains(&hash.to_string()[..8]));
                if let Some((_, result)) = found {
                    self.cluster
                        .line(&format!("finds {machine} {subject} {result}"));
                }
            }
        }
    }

    /// The state of a unit after its assignment was carried out. Systemd restarts those that crash.
    fn state(&self, name: &UnitName, machine: &MachineId, assignment: &Assignment) -> UnitState {
        let ending = self.endings.get(&assignment.hash).cloned();
        let active = match assignment.desired {
            _ if self.hanging.contains(&assignment.hash) => "activating",
            DesiredState::Launched if ending.is_none() => "active",
            _ if self.activated.contains(name) => "active",
            _ => "inactive",
        };
        let crash = self.crashes.get(&(name.clone(), assignment.hash));
        let crash = crash.or_else(|| self.broken.get(&assignment.hash));
        let states = self.cluster.cluster.unit_states.get(name);
        let handled = states
            .and_then(|it| it.get(machine))
            .map_or(0, |it| it.order.serial);
        let serial = handled.max(assignment.order.map_or(0, |it| it.serial));
        let crash = crash.or(self.order_crashes.get(name).filter(|_| serial > 0));
        let failure = self.order_failures.get(name).cloned().unwrap_or_default();
        UnitState {
            active: active.into(),
            sub: if active == "activating" {
                "start-pre"
            } else {
                ""
            }
            .into(),
            current_state: assignment.desired,
            crash: crash.cloned().unwrap_or_default(),
            health: self.health.get(&assignment.hash).cloned(),
            ending,
            order: model::OrderResult { serial, failure },
            ..UnitState::running(assignment.hash)
        }
    }

    fn versions(&self) -> String {
        let units = self.cluster.cluster.units.values();
        let line = |unit: &model::Unit| {
            let versions = unit.versions.as_deref();
            let earlier = versions.map_or(&[][..], |versions| &versions.earlier);
            let earlier = earlier
                .iter()
                .map(|Version { hash, .. }| self.version(*hash));
            let earlier = match earlier.collect::<Vec<_>>().join(", ") {
                earlier if earlier.is_empty() => earlier,
                earlier => format!(", before {earlier}"),
            };
            format!(
                "{:<16} version {}{earlier}\n",
                unit.name,
                self.version(unit.hash)
            )
        };
        units.map(line).collect()
    }

    /// The text that distinguishes a unit file from others.
    fn version(&self, hash: Hash) -> String {
        let file = self.cluster.cluster.files.get(&hash);
        let text = file.and_then(|record| record.file.values("Unit", "Text").last());
        text.unwrap_or("?").to_owned()
    }

    fn now(&self) -> Duration {
        self.cluster.context.now
    }

    fn apply(&mut self, change: RecordChange) {
        self.cluster.cluster.apply(change);
    }
}

/// At most `UpdateParallelism=` targets may be changed at the same time, except while doubles serve.
fn assert_parallelism(rollout: &Rollout) {
    let in_progress = [Progress::InProgress, Progress::RollingBack];
    let targets = rollout.targets.values();
    let count = targets
        .filter(|target| in_progress.contains(&target.state))
        .count();
    assert!(
        rollout.is_out_of_service || count <= rollout.parallelism as usize,
        "{rollout:?}"
    );
}

fn file(version: &str) -> UnitFile {
    let options = version.split(',').map(|pair| {
        if pair.contains('=') {
            option(pair)
        } else {
            option(&format!("Text={pair}"))
        }
    });
    UnitFile::from_options(options.collect()).unwrap()
}
