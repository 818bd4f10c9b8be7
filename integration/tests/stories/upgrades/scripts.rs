//! The scripts in `integration/compatibility` give the same results with each released version as
//! with this one. Its README describes them.

mod results;
mod script;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use integration::{Backing, Cluster, Fleet, Lab, Machine, Version, wait_for};

use super::{present, released};
use crate::support::stderr_of;
use results::Outcome;
use script::{Action, Script, Step};

/// What scripts call the machines, in the order of their IDs. That order decides placements and
/// sorts lists.
const MACHINES: [&str; 2] = ["FIRST", "SECOND"];

const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn results_are_those_of_each_released_version() -> Result<()> {
    let scripts = Script::read_all()?;
    let steps = || scripts.iter().flat_map(Script::compared_steps);
    let present = play_all("scripts", &present()?, &scripts)?;
    for (step, outcome) in steps().zip(&present) {
        println!("{}: {}\n{outcome}", step.place, step.text);
    }
    let mut problems = Vec::new();
    for version in Version::RELEASED {
        let number = version.number;
        let earlier = play_all("scripts-old", &released(version)?, &scripts).context(number)?;
        for ((step, earlier), present) in steps().zip(&earlier).zip(&present) {
            let (place, command) = (&step.place, &step.text);
            match (present.continues(earlier), step.differs_from(number)) {
                (false, false) => problems.push(format!(
                    "{place}: {command}\n-- {number}: {earlier}-- now: {present}"
                )),
                (true, true) => problems.push(format!("{place}: no difference from {number}")),
                _ => {}
            }
        }
    }
    ensure!(problems.is_empty(), "{}", problems.join("\n"));
    Ok(())
}

#[test]
fn each_difference_stands_in_the_changelog() -> Result<()> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../CHANGELOG.md");
    let changelog = std::fs::read_to_string(path)?;
    let changelog = Vec::from_iter(changelog.split_whitespace()).join(" ");
    let scripts = Script::read_all()?;
    let steps = scripts.iter().flat_map(Script::compared_steps);
    let quotes = steps.flat_map(|step| step.differences.iter().map(|it| &it.quote));
    let missing: Vec<&String> = quotes.filter(|it| !changelog.contains(*it)).collect();
    ensure!(missing.is_empty(), "not in CHANGELOG.md: {missing:#?}");
    Ok(())
}

/// Plays all scripts on a new cluster. Returns the outcomes of the compared steps.
fn play_all(name: &str, fleet: &Fleet, scripts: &[Script]) -> Result<Vec<Outcome>> {
    // under load, the default of some releases would lose a machine
    let fleet = fleet.clone().conf("agent_ttl=30s");
    let count = MACHINES.len();
    let cluster = Cluster::boot(Lab::unique(name)?, count, Backing::EmbeddedStore, &fleet)?;
    let mut machines: Vec<&Machine> = cluster.lab.machines().iter().collect();
    machines.sort_by_key(|machine| machine.id());
    let mut outcomes = Vec::new();
    for script in scripts {
        let directory = format!("/root/{}", script.name);
        let player = Player {
            machines: &machines,
            directory: &directory,
        };
        for step in &script.steps {
            let played = player.play(step);
            outcomes.extend(played.with_context(|| format!("{}: {}", step.place, step.text))?);
        }
        player.wait_for(EMPTY_THE_CLUSTER)?;
    }
    Ok(outcomes)
}

const EMPTY_THE_CLUSTER: &str = "fleetctl destroy $(fleetctl list-unit-files --no-legend --fields=unit); \
                                 test -z \"$(fleetctl list-units --no-legend)\"";

/// Plays the steps of one script.
struct Player<'a> {
    machines: &'a [&'a Machine],
    directory: &'a str,
}

impl Player<'_> {
    fn play(&self, step: &Step) -> Result<Option<Outcome>> {
        let text = &step.text;
        match &step.action {
            Action::Compare => return self.run(self.machines[0], text).map(Some),
            Action::Write(path) => {
                self.machines[0].write_file(format!("{}/{path}", self.directory), text)?;
            }
            Action::Prepare(machine) => {
                let outcome = self.run(self.machines[*machine], text)?;
                ensure!(outcome.code == Some(0), "{outcome}");
            }
            Action::Wait => self.wait_for(text)?,
        }
        Ok(None)
    }

    fn wait_for(&self, command: &str) -> Result<()> {
        wait_for(command, TIMEOUT, || {
            match self.run(self.machines[0], command) {
                Ok(outcome) if outcome.code == Some(0) => Ok(()),
                Ok(outcome) => Err(outcome.to_string()),
                Err(error) => Err(format!("{error:#}")),
            }
        })
    }

    fn run(&self, machine: &Machine, command: &str) -> Result<Outcome> {
        let directory = self.directory;
        let ids = MACHINES.iter().zip(self.machines);
        let ids = Vec::from_iter(ids.map(|(name, machine)| format!("{name}={}", machine.id())));
        let script = format!(
            "{}; api() {{ path=$1; shift; curl -s --unix-socket /run/fleet.sock \
             -H 'Content-Type: application/json' \"$@\" \"http://fleet/fleet/$path\"; }}; \
             mkdir -p {directory} && cd {directory} && {{ {command}\n}}",
            ids.join("; ")
        );
        let limit = TIMEOUT.as_secs().to_string();
        let output = machine.run(["timeout", &limit, "bash", "-o", "pipefail", "-c", &script])?;
        let stdout = String::from_utf8(output.stdout.clone());
        let stdout = stdout.map_err(|_| anyhow!("the output is no text"))?;
        Ok(Outcome {
            code: output.status.code(),
            stdout: self.without_identities(stdout),
            stderr: stderr_of(&output),
        })
    }

    /// Replaces what differs between two labs.
    fn without_identities(&self, mut text: String) -> String {
        for (name, machine) in MACHINES.iter().zip(self.machines) {
            let id = machine.id();
            text = text
                .replace(id, &format!("<{name}>"))
                .replace(&id[..8], &format!("<{name}, short>"))
                .replace(
                    &machine.address().to_string(),
                    &format!("<{name}, address>"),
                )
                .replace(machine.name(), &format!("<{name}, name>"));
        }
        text
    }
}
