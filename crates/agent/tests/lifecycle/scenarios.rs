//! Plays the scenarios in `scenarios/`: lines that describe a machine, `----`, and the steps that
//! result.
//!
//! `UPDATE=1 cargo test -p agent --test lifecycle` rewrites the steps.

use std::collections::BTreeMap;

use agent::lifecycle::{LocalUnit, Phase, Readiness, Scheduled, Step, steps};
use fleet::{Assignment, DesiredState};
use unitfile::{Hash, UnitName};

#[test]
fn steps_are_as_in_the_scenarios() {
    testkit::scenario::play("tests/lifecycle/scenarios", || {
        let mut machine = Machine::default();
        move |line: &str| machine.execute(line)
    });
}

#[derive(Default)]
struct Machine {
    schedule: BTreeMap<UnitName, Entry>,
    units: BTreeMap<UnitName, LocalUnit>,
}

enum Entry {
    Assigned(Assignment),
    Removed,
    HandedOver,
}

impl Machine {
    /// Executes a line of a scenario, and returns its output.
    fn execute(&mut self, line: &str) -> String {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            ["assigned", name, file, desired] => {
                let assignment = assignment(file, desired);
                self.schedule
                    .insert(unit(name), Entry::Assigned(assignment));
            }
            ["removed", name] => drop(self.schedule.insert(unit(name), Entry::Removed)),
            ["handed-over", name] => drop(self.schedule.insert(unit(name), Entry::HandedOver)),
            ["local", name, facts @ ..] => drop(self.units.insert(unit(name), local_unit(facts))),
            ["steps"] => return self.steps(true),
            ["steps", "unconfirmed"] => return self.steps(false),
            _ => panic!("unknown command: {line}"),
        }
        String::new()
    }

    fn steps(&self, confirmed: bool) -> String {
        let missing = LocalUnit::default();
        let names: std::collections::BTreeSet<&UnitName> =
            self.schedule.keys().chain(self.units.keys()).collect();
        let mut output = String::new();
        for name in names {
            let scheduled = match self.schedule.get(name) {
                Some(Entry::Assigned(assignment)) => Scheduled::Assigned(assignment),
                Some(Entry::Removed) => Scheduled::Removed,
                Some(Entry::HandedOver) => Scheduled::HandedOver,
                None => Scheduled::Unknown,
            };
            let unit = self.units.get(name).unwrap_or(&missing);
            let steps = steps(scheduled, unit, confirmed);
            if !steps.is_empty() {
                let steps: String = steps.iter().map(print_step).collect();
                output += &format!("{name:<16}{steps}\n");
            }
        }
        if output.is_empty() {
            "nothing to do\n".into()
        } else {
            output
        }
    }
}

fn print_step(step: &Step) -> String {
    match step {
        Step::Stop => " stop".into(),
        Step::RemoveFile => " remove".into(),
        Step::Start => " start".into(),
        Step::WriteFile(hash) => {
            let mut files = ["v1", "v2"].into_iter();
            let file = files.find(|file| Hash::of(file) == *hash).unwrap();
            format!(" write {file}")
        }
    }
}

/// A word such as `v1` stands for a unit file with that content.
fn assignment(file: &str, desired: &str) -> Assignment {
    Assignment::new(Hash::of(file), desired.parse().unwrap())
}

fn local_unit(facts: &[&str]) -> LocalUnit {
    let mut unit = LocalUnit::default();
    for fact in facts {
        match *fact {
            "launched" => unit.phase = Phase::Launched,
            "stopping" => {
                unit.phase = Phase::Stopping {
                    launched: true,
                    still_active: false,
                }
            }
            "active" => unit.active = true,
            "triggered" => unit.triggered = true,
            "busy" => unit.readiness = Readiness::Busy,
            "failed:launched" => {
                let failed = Assignment::new(Hash::of("v1"), DesiredState::Launched);
                unit.readiness = Readiness::Failed(failed);
            }
            "no-file" => unit.file = None,
            file => unit.file = Some(Hash::of(file)),
        }
    }
    unit
}

fn unit(name: &str) -> UnitName {
    UnitName::parse(name).unwrap()
}
