//! Plays the files in `tests/scenarios`: commands, `----`, and what they print.
//!
//! | command | effect |
//! |---|---|
//! | `file UNIT V OPTION...` | defines the version `V`, with options such as `Unit.Requires=db.service`, or `files` |
//! | `found UNIT V FACT...` | an earlier agent has left it: `launched`, `stopping`, `uncertain`, `outdated`, an active state |
//! | `run UNIT V [REQUEST]`, `load UNIT V`, `remove UNIT`, `keep UNIT` | sets its intent |
//! | `edit UNIT V EARLIER OPTION...` | defines the version `V`: an earlier one with further options |
//! | `order UNIT VERB SERIAL` | orders it to restart, reload or stop |
//! | `basis confirmed`, `unconfirmed`, `outdated`, `alone`, `leaving`, `shutting-down-alone` | sets the basis of the intents |
//! | `status UNIT STATE [ENDING]`, `restarts UNIT N`, `start-failed UNIT`, `lease-expired UNIT`, `reloaded` | observations |
//! | `rejoin`, `unclaimed CLAIM`, `not-added CLAIM [PROBLEM]` | the claims are in doubt; another machine releases one; the service of an address reports |
//! | `pass UNIT`, `miss UNIT COUNT OUTPUT`, `crashed UNIT` | its health check passes or fails; it crashes during `ExecStartPost=` |
//! | `peers UNIT COUNT FAILING [AHEAD]`, `peers UNIT unknown` | what the records say about the other instances |
//! | `elsewhere UNIT MACHINE`, `handover UNIT STATE`, `awaits-fetch UNIT BOOL`, `desired UNIT STATE` | what the records say |
//! | `ready-since UNIT TIME` | the Unix time since which it has been ready on any machine |
//! | `fail UNIT ACTION KIND`, `slow UNIT`, `heal UNIT` | how its actions end |
//! | `volume PATH granted`, `volume PATH REASON` | the machine has the valid directory, or revokes it |
//! | `sleep SECONDS`, `restart-agent` | |
//! | `settle` | plans and acts until nothing happens; prints a line for each plan, then the waits |
//! | `finish` | ends the slow actions, without another plan |
//! | `state UNIT` | prints the published state |
//! | `passes UNIT COUNT`, `failed-checks UNIT` | further checks pass; prints the published counts |
//! | `rivals UNIT` | prints the units whose answers do not count for its check |
//! | `saved` | prints what the machine saves for a boot without the cluster |

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use agent_plan::{
    Action, Answer, Basis, Failure, FailureKind, FileState, Found, Intent, Intents, LeaveLimits,
    Observation, Phase, Question, StartResult, UnitEvent, Version, Wait,
};
use model::MachineId;
use model::content::Digest;
use model::handover::HandoverState;
use model::health_peers::Peers;
use model::volume::Access;
use unitfile::{Hash, UnitName};

use crate::world::{World, unit, verb};

#[test]
fn plans_are_as_in_the_scenarios() {
    testkit::scenario::play("tests/scenarios", || {
        let (world, versions) = (World::new(), BTreeMap::new());
        let mut player = Player { world, versions };
        move |line: &str| player.execute(line)
    });
}

struct Player {
    world: World,
    versions: BTreeMap<(UnitName, String), Arc<Version>>,
}

impl Player {
    fn execute(&mut self, line: &str) -> String {
        let world = &mut self.world;
        match *line.split_whitespace().collect::<Vec<_>>() {
            ["settle"] => return self.settle(),
            ["state", name] => return self.state(&unit(name)),
            ["rivals", name] => return self.rivals(&unit(name)),
            ["saved"] => return self.saved(),
            ["failed-checks", name] => {
                let health = world.machine.report(&unit(name)).unwrap().health.unwrap();
                return health
                    .failed_checks
                    .map_or("none".into(), |it| it.to_string())
                    + "\n";
            }
            ["finish"] => {
                world.slow.clear();
                world.finish();
            }
            ["restart-agent"] => world.restart_agent(),
            ["lease-expired", name] => world.observe(Observation::LeaseExpired(unit(name))),
            ["volume", path, access] => {
                let access = match access {
                    "granted" => Access::Granted,
                    reason => Access::Revoked(reason.to_owned()),
                };
                world.observe(Observation::Volumes(
                    [(path.parse().unwrap(), access)].into(),
                ));
            }
            ["rejoin"] => world.doubt_claims(),
            ["reloaded"] => world.observe(Observation::Reloaded),
            ["sleep", seconds] => world.now += Duration::from_secs_f64(seconds.parse().unwrap()),
            ["basis", basis] => self.set_basis(basis),
            [command, name, ref arguments @ ..] => {
                self.change_unit(command, &unit(name), arguments)
            }
            _ => panic!("unknown command: {line}"),
        }
        String::new()
    }

    fn change_unit(&mut self, command: &str, name: &UnitName, arguments: &[&str]) {
        let world = &mut self.world;
        let mut answer =
            |question, answer| drop(world.answers.insert((name.clone(), question), answer));
        match (command, arguments) {
            ("elsewhere", ["nowhere"]) => answer(Question::OtherCopy, Answer::OtherCopy(None)),
            ("elsewhere", ["unknown"]) => {
                answer(Question::OtherCopy, Answer::Unknown("no leader".into()))
            }
            ("elsewhere", [id]) => answer(
                Question::OtherCopy,
                Answer::OtherCopy(MachineId::parse(id).ok()),
            ),
            ("handover", [state]) => answer(Question::Handover, Answer::Handover(handover(state))),
            ("awaits-fetch", [awaits]) => answer(
                Question::Fetch,
                Answer::AwaitsFetch(awaits.parse().unwrap()),
            ),
            ("desired", [state]) => {
                answer(Question::Desired, Answer::Desired(state.parse().unwrap()))
            }
            ("listed", [listed]) => {
                answer(Question::Listing, Answer::Listed(listed.parse().unwrap()))
            }
            ("out-of-service", []) => answer(Question::OutOfService, Answer::OutOfService(true)),
            ("ready-since", [time]) => {
                answer(Question::ReadySince, Answer::ReadySince(time.parse().ok()))
            }
            ("foreign-server", [port]) => answer(
                Question::ForeignServer(port.parse().unwrap()),
                Answer::ForeignServer(true),
            ),
            ("peers", ["unknown"]) => answer(Question::Peers, Answer::Unknown("no leader".into())),
            ("peers", [count, failing, ahead @ ..]) => {
                let peers = Peers {
                    count: count.parse().unwrap(),
                    failing: failing.parse().unwrap(),
                    ahead: ahead
                        .first()
                        .map(|it| (unit(it), MachineId::parse("m2").unwrap())),
                };
                answer(Question::Peers, Answer::Peers(peers));
            }
            ("pass", []) => world.check(name, Ok(())),
            ("passes", [count]) => {
                let (run, count) = (world.check_of(name).run, count.parse().unwrap());
                world.tell(name, UnitEvent::Passed { run, count });
            }
            ("miss", [count, output]) => {
                for _ in 0..count.parse().unwrap() {
                    world.check(name, Err((*output).to_owned()));
                }
            }
            ("crashed", []) => {
                assert!(world.machine.needs_start_result(name));
                world.tell(name, UnitEvent::CrashedWhileStarting);
            }
            ("fail", [action, kind]) => drop(
                world
                    .failures
                    .insert((name.clone(), (*action).into()), failure(kind)),
            ),
            ("start-failed", []) => {
                let result = StartResult::Failed("dependency".to_owned());
                world.tell(name, UnitEvent::StartEnded(result));
            }
            ("slow", []) => drop(world.slow.insert(name.clone())),
            ("heal", []) => {
                world.slow.remove(name);
                world.failures.retain(|(unit, _), _| unit != name);
            }
            ("unclaimed", []) => world.observe(Observation::Unclaimed(name.clone())),
            ("not-added", problem) => {
                let problem = Some(problem.join(" ")).filter(|it| !it.is_empty());
                world.claims.get_mut(name).unwrap().problem = problem;
            }
            ("restarts", [count]) => world.tell(name, UnitEvent::Restarts(count.parse().unwrap())),
            ("status", [state, ending @ ..]) => {
                world.set_state(name, state);
                world.read(name, ending.join(" ").parse().ok());
            }
            ("file", [label, options @ ..]) => drop(self.define(name, label, options)),
            ("edit", [label, earlier, options @ ..]) => {
                let text = self.version(name, earlier).file.to_string();
                self.extend(name, label, text, options);
            }
            ("order", order) => {
                let order = order.join(" ").parse().unwrap();
                world.intents.orders.insert(name.clone(), order);
            }
            ("found", [label, facts @ ..]) => self.find(name, label, facts),
            _ => {
                let intent = self.intent(command, name, arguments);
                self.world.intents.units.insert(name.clone(), intent);
            }
        }
    }

    fn intent(&mut self, command: &str, name: &UnitName, arguments: &[&str]) -> Intent {
        match (command, arguments) {
            ("run", [label, request @ ..]) => Intent::Run {
                hash: self.version(name, label).hash,
                start_request: request.first().map_or(0, |it| it.parse().unwrap()),
            },
            ("load", [label]) => Intent::Load(self.version(name, label).hash),
            ("remove", []) => Intent::Remove,
            ("keep", []) => Intent::Keep,
            _ => panic!("unknown command: {command} {name} {arguments:?}"),
        }
    }

    fn define(&mut self, name: &UnitName, label: &str, options: &[&str]) -> Arc<Version> {
        self.extend(name, label, format!("[Unit]\nX-Version={label}\n"), options)
    }

    fn extend(
        &mut self,
        name: &UnitName,
        label: &str,
        mut text: String,
        options: &[&str],
    ) -> Arc<Version> {
        let files = format!("X-Fleet.FilesVersion={}", Digest::of(label.as_bytes()));
        let options = options
            .iter()
            .map(|it| if *it == "files" { files.as_str() } else { *it });
        for (section, option) in options.map(|it| it.split_once('.').unwrap()) {
            text += &format!("[{section}]\n{option}\n");
        }
        let version = self.world.store(name, &text);
        self.versions
            .insert((name.clone(), label.to_owned()), version.clone());
        version
    }

    fn version(&mut self, name: &UnitName, label: &str) -> Arc<Version> {
        let known = self
            .versions
            .get(&(name.clone(), label.to_owned()))
            .cloned();
        known.unwrap_or_else(|| self.define(name, label, &[]))
    }

    fn saved(&self) -> String {
        let line = |(name, version): (UnitName, Option<Arc<Version>>)| {
            let version = version.map_or("as before", |version| self.label(version.hash));
            format!("saved {name}: {version}\n")
        };
        let units = self.world.machine.units_to_start_alone();
        units.into_iter().map(line).collect()
    }

    fn label(&self, hash: Hash) -> &str {
        let found = self
            .versions
            .iter()
            .find(|(_, version)| version.hash == hash);
        &found.unwrap().0.1
    }

    fn find(&mut self, name: &UnitName, label: &str, facts: &[&str]) {
        let version = self.version(name, label);
        let mut found = Found {
            file: FileState::Present(version.clone()),
            ..Found::default()
        };
        let mut state = "inactive";
        for fact in facts {
            let (launched, still_active) = (true, false);
            match *fact {
                "launched" => found.phase = Phase::Launched,
                "stopping" => {
                    found.phase = Phase::Stopping {
                        launched,
                        still_active,
                    }
                }
                "uncertain" => found.file = FileState::Uncertain(version.clone()),
                "outdated" => found.is_outdated = true,
                other => state = other,
            }
        }
        self.world.disk.insert(name.clone(), found.clone());
        self.world.set_state(name, state);
        self.world.observe(Observation::Found(name.clone(), found));
        self.world.read(name, None);
    }

    fn set_basis(&mut self, basis: &str) {
        let world = &mut self.world;
        match basis {
            "confirmed" => world.intents.basis = Basis::Confirmed,
            "unconfirmed" => world.intents.basis = Basis::Unconfirmed,
            "outdated" => world.intents.basis = Basis::Outdated,
            // all versions that the scenario has defined are the last schedule
            "alone" => {
                world.intents = world
                    .machine
                    .intents_alone(&Vec::from_iter(self.versions.values().cloned()))
            }
            "leaving" | "shutting-down-alone" => {
                let limits = LeaveLimits {
                    keeps_files: basis != "leaving",
                    ..LeaveLimits::within(Duration::from_secs(60))
                };
                world.intents = Intents::leaving(world.disk.keys().cloned(), limits);
            }
            _ => panic!("unknown basis: {basis}"),
        }
    }

    fn settle(&mut self) -> String {
        let mut output = String::new();
        let plan = loop {
            let plan = self.world.plan();
            let mut by_unit: BTreeMap<&UnitName, Vec<String>> = BTreeMap::new();
            for (name, action) in &plan.actions {
                by_unit.entry(name).or_default().push(self.describe(action));
            }
            let parts = by_unit
                .iter()
                .map(|(name, actions)| format!("{name}: {}", actions.join(", ")));
            if !plan.actions.is_empty() {
                output += &(Vec::from_iter(parts).join(" | ") + "\n");
            }
            if !self.world.finish() {
                break plan;
            }
        };
        for (name, wait) in &plan.waits {
            output += &format!("- {name}: {wait}\n");
        }
        if let Some(time) = plan.wake_at {
            output += &format!("- wake in {:?}\n", time - self.world.now);
        }
        let ends = matches!(self.world.intents.basis, Basis::Alone | Basis::Leaving(_));
        if ends && plan.is_final {
            output += "- done\n";
        }
        if output.is_empty() {
            "nothing to do\n".into()
        } else {
            output
        }
    }

    fn describe(&self, action: &Action) -> String {
        let detail = match action {
            Action::Prepare(hash) => self.label(*hash).to_owned(),
            Action::Fetch(version) | Action::WriteFile(version) => {
                self.label(version.hash).to_owned()
            }
            Action::Ask(question) => format!("{question:?}"),
            Action::Note(note) => format!("{note:?}"),
            Action::Stop { may_return: true } => "(may return)".to_owned(),
            Action::RemoveFile {
                is_referenced: true,
            } => "(referenced)".to_owned(),
            _ => return verb(action).to_owned(),
        };
        format!("{} {detail}", verb(action))
    }

    fn rivals(&self, name: &UnitName) -> String {
        let rivals = self.world.machine.rivals(&self.world.check_of(name));
        if rivals.is_empty() {
            return "none\n".into();
        }
        Vec::from_iter(rivals.iter().map(|it| it.record.as_str())).join(" ") + "\n"
    }

    fn state(&self, name: &UnitName) -> String {
        let Some(state) = self.world.machine.report(name) else {
            return format!("{name} has no state\n");
        };
        let rejected = state
            .rejected_hash
            .map(|hash| format!("rejects {}", self.label(hash)));
        let summary = format!(
            "{name} is {} with {}",
            state.activity(),
            self.label(state.hash)
        );
        let restarts = (state.restarts > 0).then(|| format!("{} restarts", state.restarts));
        let order = (state.order.serial > 0).then(|| format!("order {}", state.order.serial));
        let is_unconfirmed = state.health.as_ref().is_some_and(|it| it.unconfirmed);
        let summary = summary + if is_unconfirmed { ", unconfirmed" } else { "" };
        let is_explained = state.health.is_some() || state.will_not_elapse;
        let explanation = is_explained.then(|| state.explanation());
        let strikes = state.health.as_ref().filter(|_| state.failures > 0);
        let strikes = strikes.map(|_| format!("{} failures", state.failures));
        let mut parts = vec![
            summary,
            explanation.unwrap_or_default(),
            strikes.unwrap_or_default(),
            rejected.unwrap_or_default(),
            state.problem,
            state.crash,
            state.wait,
            restarts.unwrap_or_default(),
            order.unwrap_or_default(),
            state.order.failure,
        ];
        parts.retain(|part| !part.is_empty());
        parts.join("; ") + "\n"
    }
}

fn handover(state: &str) -> HandoverState {
    match state {
        "not-reassigned" => HandoverState::NotReassigned,
        "starting" => HandoverState::Starting,
        "complete" => HandoverState::Complete,
        _ => panic!("unknown state of a handover: {state}"),
    }
}

fn failure(kind: &str) -> Failure {
    match kind {
        "transient" => Failure::transient("it failed"),
        "permanent" => Failure::permanent("it was refused"),
        "missing-unit" => Failure::new(FailureKind::MissingUnit, "a unit is missing"),
        "not-fetched" => Failure::new(FailureKind::NotFetched, "the disk is full"),
        "claimed" => Wait::Claim(MachineId::parse("m2").unwrap()).into(),
        "address-claimed" => {
            Wait::Address([192, 0, 2, 50].into(), MachineId::parse("m2").unwrap()).into()
        }
        _ => panic!("unknown kind of failure: {kind}"),
    }
}
