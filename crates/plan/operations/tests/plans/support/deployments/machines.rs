//! Machines that carry out their assignments. A unit fails if
//!
//! - its file has `Fails=yes`, or `Fails=NAME` with its own name,
//! - it has a credential of the version `bad`,
//! - another unit with the same `Lock=` runs on its machine.
//!
//! Its start, or the run of a job, takes `Takes=` seconds.

use std::collections::BTreeMap;
use std::time::Duration;

use model::credentials::used_credentials;
use model::{Assignment, Cluster, DesiredState, Ending, Kind, MachineId, RecordChange, UnitState};
use unitfile::{UnitFile, UnitName};

#[derive(Clone, Default)]
pub(super) struct Machines {
    units: BTreeMap<(MachineId, UnitName), Process>,
    /// How often each job has begun to run, by name and version.
    pub(super) runs: BTreeMap<String, u32>,
}

#[derive(Clone)]
struct Process {
    assignment: Assignment,
    file: UnitFile,
    status: Status,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Status {
    Loaded,
    StartingUntil(Duration),
    Running,
    Finished,
    Failed(&'static str),
}

impl Machines {
    /// Returns the changes to the records, and a line for each thing that has happened.
    pub(super) fn work(
        &mut self,
        cluster: &Cluster,
        now: Duration,
    ) -> (Vec<RecordChange>, Vec<String>) {
        let (mut changes, mut lines) = (Vec::new(), Vec::new());
        for (machine, names) in &cluster.removals {
            for name in names {
                let process = self.units.remove(&(machine.clone(), name.clone()));
                if process.is_some_and(|it| it.is_up()) {
                    lines.push(format!("{name} stops"));
                }
                changes.push(RecordChange::UnitState(name.clone(), machine.clone(), None));
                changes.push(RecordChange::Assignment(
                    machine.clone(),
                    name.clone(),
                    None,
                ));
            }
        }
        let schedules = cluster.schedule.iter();
        for (machine, units) in schedules.filter(|it| cluster.machines.contains_key(it.0)) {
            for (name, assignment) in units {
                let key = (machine.clone(), name.clone());
                lines.extend(self.follow(cluster, &key, assignment, now));
                lines.extend(self.end_start(&key, now));
                let state = self.units[&key].state();
                let states = cluster.unit_states.get(name);
                if states.and_then(|states| states.get(machine)) != Some(&state) {
                    changes.push(RecordChange::UnitState(key.1, key.0, Some(state)));
                }
            }
        }
        (changes, lines)
    }

    /// The files of all units that the machines have.
    pub(super) fn files(&self) -> impl Iterator<Item = &UnitFile> {
        self.units.values().map(|it| &it.file)
    }

    /// The services that run, each with its version and its machine.
    pub(super) fn running(&self) -> Vec<String> {
        let running = self.units.iter();
        let running = running.filter(|(_, it)| it.status == Status::Running);
        let line = |((machine, name), it): (&(MachineId, UnitName), &Process)| {
            format!("{} on {machine}", describe(name, &it.file))
        };
        running.map(line).collect()
    }

    /// When the next start or run ends.
    pub(super) fn next_change(&self) -> Option<Duration> {
        let ends = self.units.values().filter_map(|it| match it.status {
            Status::StartingUntil(time) => Some(time),
            _ => None,
        });
        ends.min()
    }

    fn follow(
        &mut self,
        cluster: &Cluster,
        key: &(MachineId, UnitName),
        assignment: &Assignment,
        now: Duration,
    ) -> Option<String> {
        let (name, previous) = (&key.1, self.units.get(key));
        let was_up = previous.is_some_and(Process::is_up);
        if previous.is_some_and(|previous| previous.assignment == *assignment) {
            return None;
        }
        let file = UnitFile::clone(&cluster.files[&assignment.hash].file);
        let version = describe(name, &file);
        let (status, line) = if assignment.desired == DesiredState::Launched {
            if Kind::of(name, &file).is_job() {
                *self.runs.entry(version.clone()).or_default() += 1;
            }
            let takes = value(&file, "Takes").map_or(0, |it| it.parse().unwrap());
            let line = (takes > 0).then(|| format!("{version} starts"));
            (
                Status::StartingUntil(now + Duration::from_secs(takes)),
                line,
            )
        } else {
            (Status::Loaded, was_up.then(|| format!("{name} stops")))
        };
        let assignment = assignment.clone();
        let process = Process {
            assignment,
            file,
            status,
        };
        self.units.insert(key.clone(), process);
        line
    }

    fn end_start(&mut self, key: &(MachineId, UnitName), now: Duration) -> Option<String> {
        let ((machine, name), Process { file, status, .. }) = (key, &self.units[key]);
        if !matches!(status, Status::StartingUntil(time) if *time <= now) {
            return None;
        }
        let is_locked = value(file, "Lock").is_some_and(|lock| {
            let mut others = self.units.iter().filter(|(it, _)| it.0 == *machine);
            others.any(|(_, it)| {
                it.status == Status::Running && value(&it.file, "Lock") == Some(lock)
            })
        });
        let mut credentials = used_credentials(file).into_iter();
        let is_broken = value(file, "Fails").is_some_and(|it| it == "yes" || it == name.as_str())
            || credentials.any(|it| it.version.as_deref() == Some("bad"));
        let (status, text) = match Kind::of(name, file) {
            _ if is_broken => (Status::Failed("exit status 1"), "fails"),
            _ if is_locked => (Status::Failed("the lock is taken"), "fails"),
            Kind::Job { remains: false } => (Status::Finished, "has run"),
            _ => (Status::Running, "runs"),
        };
        let line = format!("{} {text} on {machine}", describe(name, file));
        self.units.get_mut(key).unwrap().status = status;
        Some(line)
    }
}

impl Process {
    fn is_up(&self) -> bool {
        matches!(self.status, Status::Running | Status::StartingUntil(_))
    }

    fn state(&self) -> UnitState {
        let (active, sub, crash) = match self.status {
            Status::Loaded | Status::Finished => ("inactive", "dead", ""),
            Status::StartingUntil(_) => ("activating", "start", ""),
            Status::Running => ("active", "running", ""),
            Status::Failed(reason) => ("failed", "failed", reason),
        };
        let record = serde_json::json!({
            "load": "loaded", "active": active, "sub": sub, "hash": self.assignment.hash, "crash": crash,
        });
        UnitState {
            current_state: self.assignment.desired,
            starting: active == "activating",
            ending: (self.status == Status::Finished).then_some(Ending::Finished),
            start_request: self.assignment.start_request,
            ..serde_json::from_value(record).unwrap()
        }
    }
}

/// A unit with what tells its versions apart, such as `web@1.service v2 primary conf:3`.
pub(super) fn describe(name: &UnitName, file: &UnitFile) -> String {
    let mut words = vec![name.to_string()];
    words.extend(value(file, "V").map(|version| format!("v{version}")));
    words.extend(value(file, "Role").map(str::to_owned));
    let credentials = used_credentials(file).into_iter();
    words.extend(credentials.map(|it| format!("{}:{}", it.name, it.version.unwrap())));
    words.join(" ")
}

fn value<'a>(file: &'a UnitFile, option: &'a str) -> Option<&'a str> {
    file.values("Service", option).last()
}
