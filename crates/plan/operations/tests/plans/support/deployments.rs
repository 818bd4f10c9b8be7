//! A cluster to which the set `shop` is deployed, changed by the lines of [`TestCluster`] and these:
//!
//! - `file NAME OPTION...` writes a file of the directory, `remove NAME...` deletes files. `V=2` is the
//!   version; [`machines`] lists the options that say how the unit behaves,
//! - `credential NAME VERSION` writes a credential of the directory,
//! - `apply [--prune] [--atomic] [--canary] [--var=NAME]` and `undo [NUMBER]` send requests and print
//!   their plans; `refuse` is an `apply` that is refused, and `promote` ends a pause,
//! - `set-credential NAME VERSION` does what `fleetctl credential set` does,
//! - `stop UNIT`, `scale TEMPLATE COUNT` and `restart JOB` do what these commands do,
//! - `backup` keeps the records, `restore` returns to them, and `import` writes those of the orphans,
//! - `undo --with-data [NUMBER]` also restores; `step` lets the holder of a volume finish the due step,
//!   and `step PROBLEM` fails it; `apply --no-backup` has no steps,
//! - `run` plans until nothing changes, `run SECONDS` for this time,
//! - `units` prints the units and the latest credentials, `history` the deployments.
//!
//! Each `run` without a time is repeated with a leader that dies after each write. The outcome must be
//! the same.

mod backup;
mod commands;
mod directory;
mod machines;
mod world;

use std::time::Duration;

use deployment_plan::{Effect, Origin, Plan, Request};
use model::RecordChange;
use model::deployment::{
    self, Action, BackupPolicy, DataTask, Refused, StepOutcome, VariableNames,
};

use backup::Backup;
use directory::Directory;
use world::World;

const SET: &str = "shop";

#[derive(Default)]
pub(crate) struct TestDeployments {
    world: World,
    directory: Directory,
    requests: u64,
    backup: Option<Backup>,
}

impl TestDeployments {
    pub(crate) fn line(&mut self, line: &str) -> String {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            ["file", name, options @ ..] => self.directory.write(name, options),
            ["remove", names @ ..] => names.iter().for_each(|it| self.directory.remove(it)),
            ["credential", name, version] => self.directory.write_credential(name, version),
            ["set-credential", name, version] => self.world.set_credential(name, version),
            ["apply", flags @ ..] => return self.apply(flags),
            ["undo", "--with-data", to @ ..] => return self.undo(to, true),
            ["undo", to @ ..] => return self.undo(to, false),
            ["step", problem @ ..] => return self.step(&problem.join(" ")),
            ["stop", name] => self.world.stop(name),
            ["scale", template, count] => self.world.scale(template, count.parse().unwrap()),
            ["restart", job] => self.world.restart(job),
            ["promote"] => self.promote(),
            ["backup"] => self.backup = Some(self.world.backup()),
            ["restore"] => self.world.restore(self.backup.clone().unwrap()),
            ["import"] => self.world.import(),
            ["refuse"] => self.refuse(),
            ["run"] => return self.run(),
            ["run", seconds] => {
                let time = Duration::from_secs(seconds.parse().unwrap());
                return self.world.run(Some(time));
            }
            ["units"] => return self.world.units(),
            ["history"] => return self.world.history(),
            _ => return self.world.test.line(line),
        }
        String::new()
    }

    fn run(&mut self) -> String {
        let mut disturbed = self.world.with_dying_leaders();
        let (output, disturbed_output) = (self.world.run(None), disturbed.run(None));
        assert!(
            self.world.outcome() == disturbed.outcome(),
            "new leaders change the outcome:\n{output}{}\n{disturbed_output}{}",
            self.world.outcome(),
            disturbed.outcome()
        );
        // requests come from a machine whose clock is ahead of the leader's
        let deployments = self
            .world
            .cluster()
            .sets
            .values()
            .flat_map(|it| &it.deployments);
        for deployment in deployments.filter(|it| !it.phase.is_active()) {
            assert!(deployment.ended >= deployment.time, "{deployment:?}");
        }
        output
    }

    fn apply(&mut self, flags: &[&str]) -> String {
        let prune = flags.contains(&"--prune");
        let variables = flags.iter().filter_map(|it| it.strip_prefix("--var="));
        let request = Request {
            set: SET.into(),
            variables: VariableNames {
                filled: variables.map(str::to_owned).collect(),
                ..VariableNames::default()
            },
            units: self.directory.units(),
            credentials: self.directory.credentials(&self.world.credentials, prune),
            own_credentials: self.directory.credential_names(),
            prune,
            is_set_given: true,
            atomic: flags.contains(&"--atomic"),
            canary: flags.contains(&"--canary"),
            backups: if flags.contains(&"--no-backup") {
                BackupPolicy::Skip
            } else {
                BackupPolicy::Require
            },
            origin: self.origin(),
            ..Request::default()
        };
        self.send(&request)
    }

    fn undo(&mut self, to: &[&str], with_data: bool) -> String {
        let to = to.first().map(|it| it.parse().unwrap());
        let origin = self.origin();
        let cluster = self.world.cluster();
        let request = Request::undo(cluster, SET, to, &[], origin);
        match request.and_then(|it| {
            if with_data {
                it.with_data(cluster)
            } else {
                Ok(it)
            }
        }) {
            Ok(request) => format!(
                "undo to {}: {}",
                request.undoes.unwrap(),
                self.send(&request)
            ),
            Err(error) => format!("refused: {error}\n"),
        }
    }

    fn step(&mut self, problem: &str) -> String {
        let mut record = self.world.cluster().sets[SET].clone();
        let latest = &mut record.deployments[0];
        let index = latest.due_step().unwrap().0;
        let step = &mut latest.steps[index];
        let running = self.world.machines.running();
        assert!(!step.is_restore() || running.is_empty(), "{running:?}");
        step.outcome = Some(if problem.is_empty() {
            if let DataTask::BackUp(backup) | DataTask::AttemptBackup(backup) = &mut step.task {
                backup.id = format!("before-{}", latest.number);
            }
            StepOutcome::Done(step.task.backup().unwrap().id.clone())
        } else {
            StepOutcome::Failed(problem.to_owned())
        });
        let line = step.describe() + "\n";
        self.world
            .apply(RecordChange::Set(SET.into(), Some(record)));
        line
    }

    fn promote(&mut self) {
        let mut record = self.world.cluster().sets[SET].clone();
        record.deployments[0].promote();
        self.world
            .apply(RecordChange::Set(SET.into(), Some(record)));
    }

    fn refuse(&mut self) {
        let mut record = self.world.cluster().sets[SET].clone();
        let (time, author) = (0, "alice".into());
        record.refused = Some(Refused { time, author });
        self.world
            .apply(RecordChange::Set(SET.into(), Some(record)));
    }

    fn origin(&mut self) -> Origin {
        self.requests += 1;
        Origin {
            id: format!("{:04}", self.requests).into(),
            author: "alice".into(),
            time: self.world.test.context.now + Duration::from_secs(1),
            ..Origin::default()
        }
    }

    fn send(&mut self, request: &Request) -> String {
        let plan = match deployment_plan::plan(self.world.cluster(), request) {
            Ok(plan) => plan,
            Err(errors) => return errors.iter().map(|it| format!("refused: {it}\n")).collect(),
        };
        match plan.effect {
            Effect::Join(number) => format!("joins deployment {number}\n"),
            Effect::Unchanged(number) => format!("unchanged since deployment {number}\n"),
            Effect::Record => {
                self.world.record(&plan);
                format!("deployment {}\n{}", plan.deployment.number, print(&plan))
            }
        }
    }
}

/// One line for each unit that changes, with its stage.
fn print(plan: &Plan) -> String {
    let content = &plan.content;
    let units = content.units.iter();
    let mut units: Vec<_> = units.filter(|it| it.action != Action::Unchanged).collect();
    units.sort_by_key(|unit| (!unit.action.is_change(), content.stage_of(unit)));
    let line = |unit: &deployment::DeployedUnit| {
        let stage = match content.stage_of(unit) {
            0 => "-".to_owned(),
            stage => stage.to_string(),
        };
        format!("  {stage} {:<8} {}\n", unit.action, unit.name)
    };
    units.into_iter().map(line).collect()
}
