//! Plays scripts on a cluster.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use integration::{Backing, Cluster, Fleet, Lab, Machine, wait_for};

use super::results::Outcome;
use super::script::{self, Action, Script, Step};
use crate::support::stderr_of;

/// What scripts call the machines, in the order of their IDs. That order decides placements and
/// sorts lists.
const MACHINES: [&str; 2] = ["FIRST", "SECOND"];

const EXAMPLES: &str = "examples.tar.gz";

const TIMEOUT: Duration = Duration::from_secs(120);

/// The key of backups stays: the cluster refuses to delete it.
const EMPTY_THE_CLUSTER: &str = "fleetctl destroy $(fleetctl list-unit-files --no-legend --fields=unit); \
     fleetctl credential list | sed '1d; /^fleet-backup-key/d' | cut -f1 | xargs -r -n1 fleetctl credential delete && \
     test -z \"$(fleetctl list-units --no-legend)\"";

/// Plays scripts on a new cluster. Returns the outcomes of the compared steps of each.
pub(crate) fn play_all(name: &str, fleet: Fleet, scripts: &[&Script]) -> Result<Vec<Vec<Outcome>>> {
    play_on(&boot(Lab::unique(name)?, fleet)?, name, scripts)
}

pub(crate) fn boot(lab: Lab, fleet: Fleet) -> Result<Cluster> {
    // no script is about the loss of a machine
    let fleet = fleet.conf("agent_ttl=30s");
    let count = MACHINES.len();
    Cluster::boot(lab, count, Backing::EmbeddedStore, &fleet)
}

/// As [`play_all`], on a cluster from [`boot`]. `name` is for the log.
pub(crate) fn play_on(
    cluster: &Cluster,
    name: &str,
    scripts: &[&Script],
) -> Result<Vec<Vec<Outcome>>> {
    let mut machines: Vec<&Machine> = cluster.lab.machines().iter().collect();
    machines.sort_by_key(|machine| machine.id());
    let play = |script: &&Script| {
        let (started, directory) = (Instant::now(), format!("/root/{}", script.name));
        let player = Player {
            machines: &machines,
            directory: &directory,
        };
        let mut outcomes = Vec::new();
        for step in &script.steps {
            let played = player.play(step);
            outcomes.extend(played.with_context(|| format!("{}: {}", step.place, step.text))?);
        }
        player.wait_for(EMPTY_THE_CLUSTER)?;
        println!("{name}: {} took {:.1?}", script.name, started.elapsed());
        Ok(outcomes)
    };
    scripts.iter().map(play).collect()
}

/// Plays the steps of one script.
struct Player<'a> {
    machines: &'a [&'a Machine],
    directory: &'a str,
}

impl Player<'_> {
    fn play(&self, step: &Step) -> Result<Option<Outcome>> {
        let text = &step.text;
        match &step.action {
            Action::Compare(_) => return self.run(self.machines[0], text).map(Some),
            Action::Write(path) => {
                self.machines[0].write_file(format!("{}/{path}", self.directory), text)?;
            }
            Action::Examples => {
                let archive =
                    std::fs::read(script::directory().join(format!("examples/{text}.tar.gz")))?;
                self.machines[0].write_file(format!("{}/{EXAMPLES}", self.directory), archive)?;
                let outcome = self.run(self.machines[0], &format!("tar -xf {EXAMPLES}"))?;
                ensure!(outcome.code == Some(0), "{outcome}");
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
             visit() {{ url=$1; shift; curl -s --noproxy '*' -m 20 -w '%{{http_code}}\\n' \
             --connect-to ::127.0.0.1: \"$@\" \"http://$url\"; }}; \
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
