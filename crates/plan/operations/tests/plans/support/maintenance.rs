//! A cluster whose machines go down and come back, changed by the lines of [`TestCluster`] and these:
//!
//! - `shutdown MACHINE` hands its units over and switches it off, `power-cut MACHINE` only does the latter,
//! - `quick-shutdown MACHINE` ends before the leader plans,
//! - `boot MACHINE` registers it with a new boot, and `new-leader` forgets what the planner has seen,
//! - `reboot MACHINE...` requests a reboot, and `cancel` its end; `force` adds that option,
//! - `remove MACHINE` removes it from the cluster, and `check UNIT STATUS` is the verdict of a health check,
//! - `broken UNIT MACHINE` makes a unit fail there,
//! - `no-spare` keeps the store from losing a machine, until `spare`,
//! - `busy JOB` keeps a job running until `done JOB`, and `reports UNIT LINE` does so with another state,
//! - `run` plans until nothing changes, with machines that follow their schedules and reboot when told,
//! - `restore` tells the planner that the records come from a backup,
//! - `where` prints the units of each machine, and `awaited` what the reboot waits for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::maintenance::{REBOOT_JOB, Reboot};
use model::operation::Edit;
use model::{ChangeSet, DesiredState, FileRecord, LostMachine, RecordChange, UnitRecord};
use operations::MaintenancePlanner;

use test_cluster::{TestCluster, machine_id};

/// The number of rounds after which planning counts as endless.
const MAX_ROUNDS: usize = 200;

#[derive(Default)]
pub(crate) struct TestMaintenance {
    test: TestCluster,
    planner: MaintenancePlanner,
    broken: BTreeSet<(String, String)>,
    /// The line by which the machine of a unit reports it, in place of `runs`.
    reports: BTreeMap<String, String>,
    health: BTreeMap<String, String>,
    lacks_spare: bool,
}

impl TestMaintenance {
    pub(crate) fn line(&mut self, line: &str) -> String {
        match *line.split_whitespace().collect::<Vec<_>>() {
            ["shutdown", machine] => {
                self.test.line(&format!("leaving {machine}"));
                let output = self.run();
                self.line(&format!("power-cut {machine}"));
                return output;
            }
            ["quick-shutdown", machine] => {
                let lost = LostMachine {
                    since: self.test.context.now,
                    announced: true,
                    ..LostMachine::default()
                };
                self.test
                    .apply(RecordChange::Lost(machine_id(machine), Some(lost)));
                self.line(&format!("power-cut {machine}"));
            }
            ["power-cut", machine] => {
                self.test.line(&format!("lose {machine}"));
                self.run_agents();
            }
            ["boot", machine] => self.boot(machine),
            ["new-leader"] => {
                (self.planner, self.test.changes) = (MaintenancePlanner::default(), ChangeSet::All);
            }
            ["reboot", ref machines @ ..] => self.set_reboot(Reboot {
                author: "alice".to_owned(),
                command: "upgrade".to_owned(),
                timeout: Duration::from_secs(1800),
                machines: machines.iter().map(|it| machine_id(it)).collect(),
                ..Reboot::default()
            }),
            ["force"] => self.set_reboot(Reboot {
                force: true,
                ..self.test.cluster.reboot.clone().unwrap()
            }),
            ["remove", machine] => {
                let mut reboot = self.test.cluster.reboot.clone().unwrap();
                reboot.remove(&machine_id(machine));
                self.set_reboot(reboot);
                self.test.line(&format!("uncordon {machine}"));
            }
            ["check", unit, status] => drop(self.health.insert(unit.into(), status.into())),
            ["cancel"] => self.set_reboot(Reboot {
                cancelled_by: Some("bob".to_owned()),
                ..self.test.cluster.reboot.clone().unwrap()
            }),
            ["broken", unit, machine] => drop(self.broken.insert((unit.into(), machine.into()))),
            ["restore"] => {
                let mut output = String::new();
                while let Some(step) = self.planner.abandon(&self.test.cluster, &self.test.context)
                {
                    output += &self.commit(step);
                }
                return output;
            }
            ["busy", unit] => drop(self.reports.insert(unit.into(), "runs-job".into())),
            ["reports", unit, line] => drop(self.reports.insert(unit.into(), line.into())),
            ["done", unit] => drop(self.reports.remove(unit)),
            ["no-spare"] => self.lacks_spare = true,
            ["spare"] => self.lacks_spare = false,
            ["run"] => return self.run(),
            ["awaited"] => {
                let turn = self.test.cluster.reboot.clone().unwrap().turn.unwrap();
                return format!("waiting for {}\n", turn.awaited);
            }
            ["where"] => return self.placements(),
            _ => return self.test.line(line),
        }
        String::new()
    }

    fn run(&mut self) -> String {
        let mut output = String::new();
        for _ in 0..MAX_ROUNDS {
            let before = format!(
                "{:?}",
                (&self.test.cluster.unit_states, &self.test.cluster.schedule)
            );
            let mut has_step = false;
            while let Some(step) = self.next_step() {
                output += &self.commit(step);
                has_step = true;
            }
            self.test.changes = ChangeSet::default();
            self.test.line("plan");
            self.run_agents();
            let after = format!(
                "{:?}",
                (&self.test.cluster.unit_states, &self.test.cluster.schedule)
            );
            if !has_step && before == after && self.next_step().is_none() {
                return output;
            }
        }
        panic!("planning does not end:\n{output}");
    }

    fn next_step(&mut self) -> Option<Edit> {
        let TestCluster {
            cluster,
            changes,
            context,
            ..
        } = &self.test;
        self.planner
            .plan(cluster, changes, context, &|| !self.lacks_spare)
    }

    fn commit(&mut self, step: Edit) -> String {
        step.reboot.into_iter().for_each(|it| self.set_reboot(it));
        let mut changes = Vec::new();
        changes.extend(
            step.displaced
                .into_iter()
                .map(|(id, it)| RecordChange::Displaced(id, it)),
        );
        changes.extend(
            step.cordons
                .into_iter()
                .map(|(id, it)| RecordChange::Cordon(id, it)),
        );
        changes.extend(
            step.moves
                .into_iter()
                .map(|(unit, id)| RecordChange::MoveRequest(unit, id.map(Into::into))),
        );
        for (unit, file) in step.units {
            let Some(file) = file else {
                self.test.line(&format!("destroy {unit}"));
                continue;
            };
            let (hash, file, revision) = (file.hash(), Arc::new(file), self.test.cluster.revision);
            changes.push(RecordChange::File(
                hash,
                Some(FileRecord { file, revision }),
            ));
            changes.push(RecordChange::Unit(
                unit,
                Some(UnitRecord::new(hash, DesiredState::Launched)),
            ));
        }
        changes
            .into_iter()
            .for_each(|change| self.test.apply(change));
        let events = step.events.iter().map(|event| {
            let unit = event
                .unit
                .as_ref()
                .map(|it| format!("{it}: "))
                .unwrap_or_default();
            format!(
                "{} {}: {unit}{}\n",
                event.kind,
                event.machine.as_ref().unwrap(),
                event.reason
            )
        });
        events.collect()
    }

    fn set_reboot(&mut self, reboot: Reboot) {
        self.test
            .apply(RecordChange::Reboot(Some(Box::new(reboot))));
    }

    fn boot(&mut self, machine: &str) {
        self.line(&format!("power-cut {machine}"));
        self.test.line(&format!("machine {machine}"));
        let mut record = self.test.cluster.machines[machine].clone();
        record.boot_id = record.generation.to_string();
        self.test
            .apply(RecordChange::Machine(machine_id(machine), Some(record)));
    }

    /// Lets each machine report what its schedule asks for.
    fn run_agents(&mut self) {
        let cluster = self.test.cluster.clone();
        let is_up = |machine| cluster.machines.get(machine).is_some_and(|it| !it.leaving);
        for (unit, states) in &cluster.unit_states {
            for machine in states.keys().filter(|it| !is_up(*it)) {
                self.test.line(&format!("stopped {machine} {unit}"));
            }
        }
        for (machine, units) in cluster.removals.iter().filter(|(it, _)| is_up(*it)) {
            units
                .iter()
                .for_each(|unit| drop(self.test.line(&format!("removed {machine} {unit}"))));
        }
        for (machine, units) in cluster.schedule.iter().filter(|(it, _)| is_up(*it)) {
            for unit in units.keys() {
                if self
                    .broken
                    .contains(&(unit.to_string(), machine.to_string()))
                {
                    self.test.line(&format!("fails {machine} {unit} 0"));
                } else if let Some(line) = self.reports.get(unit.as_str()) {
                    self.test.line(&format!("{line} {machine} {unit}"));
                } else if let Some(status) = self.health.get(unit.as_str()) {
                    self.test
                        .line(&format!("health {machine} {unit} {status} 0"));
                } else if unit.as_str() == REBOOT_JOB {
                    self.boot(machine.as_str());
                    break;
                } else {
                    self.test.line(&format!("runs {machine} {unit}"));
                }
            }
        }
    }

    fn placements(&self) -> String {
        let cluster = &self.test.cluster;
        let lines = cluster.machines.keys().map(|machine| {
            let units = cluster.schedule.get(machine).into_iter().flatten();
            let names = String::from_iter(units.map(|(unit, _)| format!(" {}", unit.stem())));
            let cordon = cluster.cordons.get(machine).map_or("", |_| " (cordoned)");
            format!("{machine}{cordon}:{names}\n")
        });
        lines.collect()
    }
}
