//! Plays random sequences of commands, and compares the cluster with what the operator has asked for.
//!
//! The set has two directories: `back` with a migration, web servers and an API with a password, and
//! `front`. Some versions fail, and commands follow each other before a deployment has ended.
//! The password comes from a variable, which the operator sometimes forgets.
//! `COMMAND_SEEDS=10000` plays more sequences.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::deployment::SetRecord;
use model::{DesiredState, Phase};
use testkit::{Rng, env_number};

use super::directory::Directory;
use super::{SET, TestDeployments};

const JOB: &str = "migrate.service";
const TEMPLATE: &str = "web@.service";

#[test]
fn commands_change_only_what_they_ask_for() {
    for seed in 0..env_number("COMMAND_SEEDS").unwrap_or(60) {
        let (mut rng, mut session) = (Rng::new(seed), Session::default());
        session.line("machine a");
        session.line("machine b");
        for version in 1..=16 {
            session.command(&mut rng, version);
            let time = rng.percent(40).then(|| rng.range(0..=25));
            session.wait(time);
        }
        session.wait(None);
    }
}

/// What the operator has asked for.
#[derive(Default)]
struct Wishes {
    /// The units that no command has allowed to disappear.
    kept: BTreeSet<String>,
    /// The instances that `scale` has created.
    scaled: BTreeSet<String>,
    /// The versions of units since the last failure or undo.
    versions: BTreeMap<String, u64>,
    /// The password since the last failure or undo.
    password: Option<String>,
    /// The version of the migration since the last undo or pruning.
    migration: Option<u64>,
    /// The versions whose migration fails.
    without_schema: BTreeSet<u64>,
    stopped: BTreeSet<String>,
}

#[derive(Default)]
struct Session {
    test: TestDeployments,
    wishes: Wishes,
    has_restored: bool,
    log: String,
}

impl Session {
    fn line(&mut self, line: &str) {
        self.log += &format!("{line}\n{}", self.test.line(line));
    }

    fn command(&mut self, rng: &mut Rng, version: u64) {
        let set = self.set();
        // fleetctl holds the other commands back until then
        let is_at_rest = set.active().is_none()
            && self
                .test
                .world
                .cluster()
                .rollouts
                .values()
                .all(|it| !it.is_active());
        let is_replacement = set
            .deployments
            .get(1)
            .is_some_and(|it| it.phase == Phase::Replaced);
        let service = rng.pick(&["api.service", "ui.service", "web@1.service"]);
        match rng.below(13) {
            0 | 1 if is_at_rest && self.state(TEMPLATE).is_some() => self.scale(rng.range(0..=3)),
            2 => self.undo(rng.percent(50).then(|| rng.range(1..=version))),
            3 if self.state(service) == Some(DesiredState::Launched)
                && (is_at_rest || !is_replacement) =>
            {
                self.line(&format!("stop {service}"));
                self.wishes.stopped.insert(service.to_owned());
            }
            4 if is_at_rest && self.state("api.service").is_some() => {
                self.line(&format!("set-credential password p{version}"));
                self.wishes.password = Some(format!("p{version}"));
                self.wait(None);
            }
            5 | 6 if is_at_rest && self.state(JOB) == Some(DesiredState::Loaded) => {
                self.line(&format!("restart {JOB}"));
                let is_old = self
                    .wishes
                    .migration
                    .is_some_and(|it| Some(it) != self.version(JOB));
                assert!(!is_old, "an old migration runs:\n{}", self.log);
            }
            7 => self.line("backup"),
            8 if self.test.backup.is_some() => self.restore(rng.percent(70)),
            9 if self.test.world.credentials.contains_key("password") => self.forget_variable(),
            _ => self.apply(rng, version),
        }
    }

    fn apply(&mut self, rng: &mut Rng, version: u64) {
        let (back, front) = rng.pick(&[(true, true), (true, false), (false, true)]);
        let (prune, count) = (rng.percent(20), rng.percent(40).then(|| rng.range(1..=3)));
        let mut files = Vec::new();
        if back {
            let instances = count.map_or(String::new(), |it| format!("Instances={it}"));
            files.push((JOB, "Type=oneshot Takes=5".to_owned()));
            files.push((TEMPLATE, format!("After={JOB} {instances}")));
            files.push((
                "api.service",
                format!("After={JOB} LoadCredential=password"),
            ));
        }
        files.extend(front.then(|| ("ui.service", String::new())));
        self.test.directory = Directory::default();
        self.log += "# another directory\n";
        let is_surplus = |name: &str| match number(name) {
            Some(number) if back => count.is_some_and(|count| number > count),
            _ => prune && files.iter().all(|it| it.0 != name),
        };
        self.wishes.kept.retain(|name| !is_surplus(name));
        self.wishes.versions.retain(|name, _| !is_surplus(name));
        self.wishes.stopped.clear();
        for (name, options) in &files {
            let fails = rng.percent(12);
            let failure = if fails { "Fails=yes" } else { "" };
            self.line(&format!("file {name} V={version} {options} {failure}"));
            self.wishes.versions.insert((*name).to_owned(), version);
            self.wishes
                .without_schema
                .extend((fails && *name == JOB).then_some(version));
        }
        if back {
            self.line(&format!("credential password d{version}"));
        }
        if back || prune {
            self.wishes.password = back.then(|| format!("d{version}"));
            self.wishes.migration = back.then_some(version);
        }
        let prune = if prune { "--prune" } else { "" };
        let variable = if back { "--var=password" } else { "" };
        self.line(&format!("apply {prune} {variable}"));
    }

    /// fleetctl refuses the directory if the set remembers the variable. Only restored records may not.
    fn forget_variable(&self) {
        let is_refused = self.set().variables.contains("password");
        assert!(
            is_refused || self.has_restored,
            "the password becomes a placeholder:\n{}",
            self.log
        );
    }

    /// A restore and an import stop no service, change none, and repeat no job that a machine has.
    fn restore(&mut self, imports: bool) {
        self.has_restored = true;
        let machines = &self.test.world.machines;
        let (running, runs) = (machines.running(), machines.runs.clone());
        let has_job = self.test.world.cluster().unit_states.contains_key(JOB);
        self.line("restore");
        self.line("run 0");
        if imports {
            self.line("import");
            self.line("run 0");
        }
        let (machines, log) = (&self.test.world.machines, &self.log);
        let now = machines.running();
        for unit in running {
            assert!(now.contains(&unit), "{unit} has stopped:\n{log}");
        }
        assert!(!has_job || machines.runs == runs, "a job runs:\n{log}");
        self.wishes = Wishes::default();
    }

    fn scale(&mut self, count: u64) {
        let new = (1..=count).map(|it| format!("web@{it}.service"));
        let new = Vec::from_iter(new.filter(|it| self.state(it).is_none()));
        self.line(&format!("scale {TEMPLATE} {count}"));
        let Wishes {
            kept,
            scaled,
            stopped,
            ..
        } = &mut self.wishes;
        scaled.extend(new.iter().cloned());
        kept.extend(new);
        for names in [kept, stopped] {
            names.retain(|name| number(name).is_none_or(|it| it <= count));
        }
    }

    /// An undo may remove what deployments have created, and what `Instances=` leaves no room for.
    fn undo(&mut self, to: Option<u64>) {
        self.line(&to.map_or("undo".to_owned(), |it| format!("undo {it}")));
        let (set, cluster) = (self.set(), self.test.world.cluster());
        let returns_to = set.latest().and_then(|it| set.get(it.undoes?));
        let contents = set
            .deployments
            .iter()
            .filter_map(|it| cluster.deployment_content(it));
        let added = contents
            .flat_map(|it| it.units)
            .filter(|it| it.action == model::deployment::Action::Add);
        let added = BTreeSet::from_iter(added.map(|it| it.name.to_string()));
        let is_open = returns_to
            .and_then(|it| cluster.deployment_content(it))
            .is_some_and(|it| {
                let template = it.unit(TEMPLATE).filter(|it| it.exists_afterwards());
                template.is_some_and(|it| {
                    model::requirements::instances(&cluster.files[&it.hash].file).is_none()
                })
            });
        let Wishes {
            kept,
            scaled,
            without_schema,
            ..
        } = std::mem::take(&mut self.wishes);
        let stays = |name: &String| is_open && scaled.contains(name) && !added.contains(name);
        let kept = kept.into_iter().filter(stays).collect();
        self.wishes = Wishes {
            kept,
            scaled,
            without_schema,
            ..Wishes::default()
        };
    }

    /// Lets the cluster work for some seconds, or until it is at rest, and checks it.
    fn wait(&mut self, seconds: Option<u64>) {
        let output = self.test.world.run(seconds.map(Duration::from_secs));
        self.log += &format!("run {seconds:?}\n{output}");
        let set = self.set();
        if set.latest().is_some_and(|it| !it.failures.is_empty()) {
            self.wishes.versions.clear();
            self.wishes.password = None;
        }
        // a later migration supersedes one that has failed
        if set
            .latest()
            .is_some_and(|it| it.phase == Phase::Succeeded && it.undoes.is_none())
        {
            let schema = self.version(JOB).unwrap_or_default();
            self.wishes.without_schema.retain(|it| *it >= schema);
        }
        let (log, wishes) = (&self.log, &self.wishes);
        for name in &wishes.kept {
            assert!(self.state(name).is_some(), "{name} has disappeared:\n{log}");
        }
        for name in &wishes.stopped {
            assert!(
                self.state(name) != Some(DesiredState::Launched),
                "{name} runs again:\n{log}"
            );
        }
        let units = self.test.world.cluster().units.keys();
        let units = Vec::from_iter(units.map(ToString::to_string));
        for name in units
            .iter()
            .filter(|it| number(it).is_some() || *it == "api.service")
        {
            let lacks_schema = self
                .version(name)
                .is_some_and(|it| wishes.without_schema.contains(&it));
            assert!(!lacks_schema, "{name} has no schema:\n{log}");
        }
        if seconds.is_some() {
            return;
        }
        assert!(set.active().is_none(), "the deployment hangs:\n{log}");
        for (name, version) in &wishes.versions {
            assert_eq!(self.version(name), Some(*version), "{name}:\n{log}");
        }
        if wishes.password.is_some() {
            let password = self.test.world.credentials.get("password");
            assert_eq!(password, wishes.password.as_ref(), "\n{log}");
        }
        let running = units
            .into_iter()
            .filter(|it| self.state(it) == Some(DesiredState::Launched));
        self.wishes.kept = running.collect();
    }

    fn set(&self) -> SetRecord {
        let set = self.test.world.cluster().sets.get(SET);
        set.cloned().unwrap_or_default()
    }

    fn state(&self, name: &str) -> Option<DesiredState> {
        Some(self.test.world.cluster().units.get(name)?.desired)
    }

    fn version(&self, name: &str) -> Option<u64> {
        let cluster = self.test.world.cluster();
        let file = &cluster.files[&cluster.units.get(name)?.hash].file;
        file.values("Service", "V").last()?.parse().ok()
    }
}

fn number(instance: &str) -> Option<u64> {
    instance
        .strip_prefix("web@")?
        .strip_suffix(".service")?
        .parse()
        .ok()
}
