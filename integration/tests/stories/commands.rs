//! Plays random sequences of the commands that change something, and compares the processes on the
//! machines with what the operator has asked for. `COMMAND_SEED=N` plays another sequence.
//!
//! The set has web servers whose password comes from a variable, and an API whose token comes from
//! `fleetctl credential set`. The tests of `operations` play many more sequences against the planners.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Machine, wait_for};
use testkit::{Rng, env_number};

use crate::eventually::{TIMEOUT, wait_until_destroyed};
use crate::support::{SLEEP, run_story, start_test_unit, stderr_of};

const COMMANDS: u64 = 40;
const API: &str = "api.service";
const EXTRA: &str = "extra.service";

/// Prints each service that runs on a machine, with the secret that its process has.
const PROBE: &str = "for unit in $(systemctl list-units --plain --no-legend --state=running \
     'web@*' 'api.*' 'extra.*' | cut -d' ' -f1); do \
     echo $unit $(grep -az ^SECRET= /proc/$(systemctl show -P MainPID $unit)/environ | tr -d '\\0'); done";

/// The secret of each running unit.
type Secrets = BTreeMap<String, String>;

/// What a command has said that it changes.
#[derive(Default)]
struct Announced {
    /// The units that may stop.
    stops: Vec<String>,
    /// Whether secrets may return to earlier values.
    returns_secrets: bool,
}

struct Session<'a> {
    cluster: &'a Cluster,
    rng: Rng,
    /// The latest values that the operator has given.
    password: String,
    token: String,
    has_backup: bool,
    log: String,
}

#[test]
fn commands_change_only_what_they_ask_for() -> Result<()> {
    run_story("commands-s", 2, Backing::EmbeddedStore, |cluster| {
        let mut session = Session {
            cluster,
            rng: Rng::new(env_number("COMMAND_SEED").unwrap_or(1)),
            password: String::new(),
            token: String::new(),
            has_backup: false,
            log: String::new(),
        };
        let played = session.play();
        println!("{}", session.log);
        played
    })
}

impl Session<'_> {
    fn play(&mut self) -> Result<()> {
        self.set_token(0)?;
        self.apply(0, true, "")?;
        for version in 1..=COMMANDS {
            let before = self.secrets()?;
            let announced = self.command(version, &before)?;
            self.compare(&before, &announced)?;
        }
        self.move_all_units()
    }

    fn command(&mut self, version: u64, running: &Secrets) -> Result<Announced> {
        let mut announced = Announced::default();
        let unit = self.rng.choose(&Vec::from_iter(running.keys().cloned()));
        let keep = self.rng.pick(&["", "--keep-credentials"]);
        match (self.rng.below(13), unit) {
            (0, _) => {
                let count = self.rng.range(1..=3);
                self.succeed(&format!("scale web@ {count}"))?;
                announced.stops = (count + 1..=3)
                    .map(|it| format!("web@{it}.service"))
                    .collect();
            }
            (kind @ (1 | 2), _) => {
                let subject = if kind == 1 { "--set app" } else { API };
                // there may be nothing to return to
                let (_, said) = self.run(&format!("undo {subject} {keep}"))?;
                announced.returns_secrets = said.contains("credentials return to earlier values");
                announced.stops = removed_in_plan(&said);
            }
            (3, Some(unit)) => drop(self.succeed(&format!("restart {unit}"))?),
            (4, Some(unit)) => {
                self.succeed(&format!("stop {unit}"))?;
                announced.stops.push(unit);
            }
            (5, _) => self.set_token(version)?,
            (6, _) => {
                let forgotten = self.rng.pick(&["", "--strict --var password="]);
                // without --strict, an emptied variable is only a warning
                let (succeeded, _) = self.run(&format!("apply {forgotten} app"))?;
                ensure!(!succeeded, "the password is lost");
            }
            (7 | 8, _) if self.has_backup && self.rng.percent(60) => self.restore()?,
            (7 | 8, _) => {
                self.succeed("cluster backup --force /root/fleet.backup")?;
                self.has_backup = true;
            }
            (9, _) => {
                self.apply(version, true, "--no-block")?;
                self.succeed(&format!("stop {EXTRA}"))?;
                self.wait_for_deployment()?;
                ensure!(!self.secrets()?.contains_key(EXTRA), "the stop is lost");
                announced.stops.push(EXTRA.to_owned());
            }
            _ => {
                let (has_extra, prunes) = (self.rng.percent(50), self.rng.percent(50));
                self.apply(version, has_extra, if prunes { "--prune" } else { "" })?;
                announced
                    .stops
                    .extend((prunes && !has_extra).then(|| EXTRA.to_owned()));
            }
        }
        Ok(announced)
    }

    fn apply(&mut self, version: u64, has_extra: bool, options: &str) -> Result<()> {
        let service = |credential: &str| {
            format!(
                "[Unit]\nAfter=migrate.service\n{SLEEP}Environment=VERSION={version}\n\
                 LoadCredential={credential}\nEnvironmentFile=%d/{credential}\n\
                 [X-Fleet]\nUpdateSettleSec=0\n"
            )
        };
        let (cluster, job) = (self.cluster, "[Service]\nType=oneshot\nExecStart=/bin/echo");
        cluster.write_unit("app/migrate.service", &format!("{job} {version}\n"))?;
        cluster.write_unit("app/credentials/password", "SECRET={{password}}\n")?;
        cluster.write_unit("app/web@.service", &service("password"))?;
        cluster.write_unit(&format!("app/{API}"), &service("token"))?;
        cluster.write_unit(&format!("app/{EXTRA}"), &service("password"))?;
        if !has_extra {
            cluster
                .fleetctl_machine()?
                .read(["rm", &format!("/root/units/app/{EXTRA}")])?;
        }
        if version == 0 || self.rng.percent(50) {
            self.password = format!("p{version}");
        }
        let password = self.password.clone();
        self.succeed(&format!("apply --var password={password} {options} app"))?;
        if version == 0 {
            self.succeed("scale web@ 2")?;
        }
        Ok(())
    }

    fn set_token(&mut self, version: u64) -> Result<()> {
        self.token = format!("t{version}");
        self.cluster
            .write_unit("token", &format!("SECRET={}\n", self.token))?;
        self.succeed("credential set token token").map(drop)
    }

    fn restore(&mut self) -> Result<()> {
        let running = self.secrets()?;
        self.succeed("cluster restore --yes /root/fleet.backup")?;
        self.cluster.wait_for_members(2)?;
        start_test_unit(self.cluster, "next.service")?;
        self.succeed("destroy next.service")?;
        wait_until_destroyed(self.cluster, "next.service")?;
        self.succeed("import --from-machines")?;
        // a value that no unit has is lost with the records, and the operator sets it again
        if running.get(API) != Some(&self.token) {
            self.succeed("credential set token token")?;
        }
        Ok(())
    }

    /// No unit has stopped, and none has another secret than the latest one, unless the command said so.
    fn compare(&self, before: &Secrets, announced: &Announced) -> Result<()> {
        let now = self.secrets()?;
        for (unit, secret) in before {
            let latest = if unit == API {
                &self.token
            } else {
                &self.password
            };
            match now.get(unit) {
                None => ensure!(announced.stops.contains(unit), "{unit} has stopped"),
                Some(now) => ensure!(
                    now == secret || now == latest || announced.returns_secrets,
                    "{unit} has the secret {now} in place of {secret}"
                ),
            }
        }
        Ok(())
    }

    /// Each running unit can start on the other machine, with the same secret.
    fn move_all_units(&mut self) -> Result<()> {
        let before = self.secrets()?;
        for machine in ["m1", "m2"] {
            self.succeed(&format!("drain {machine}"))?;
            self.succeed(&format!("uncordon {machine}"))?;
            let now = self.secrets()?;
            ensure!(now == before, "{now:?} in place of {before:?}");
        }
        Ok(())
    }

    fn wait_for_deployment(&self) -> Result<()> {
        wait_for("the deployment", TIMEOUT, || {
            let sets = self.cluster.fleetctl("list-sets --output json");
            match sets {
                Ok(sets) if sets.contains("\"ended\"") => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
    }

    fn secrets(&self) -> Result<Secrets> {
        let mut secrets = Secrets::new();
        for machine in self.cluster.lab.machines() {
            for (unit, secret) in secrets_on(machine)? {
                ensure!(!secrets.contains_key(&unit), "{unit} runs twice");
                secrets.insert(unit, secret);
            }
        }
        Ok(secrets)
    }

    /// Runs fleetctl. Returns whether it has succeeded, and all that it has printed.
    fn run(&mut self, line: &str) -> Result<(bool, String)> {
        let output = self.cluster.try_fleetctl(line)?;
        let said = String::from_utf8_lossy(&output.stdout).into_owned() + &stderr_of(&output);
        self.log += &format!("$ fleetctl {line}\n{said}");
        Ok((output.status.success(), said))
    }

    fn succeed(&mut self, line: &str) -> Result<String> {
        let (succeeded, said) = self.run(line)?;
        ensure!(succeeded, "{line}: {said}");
        Ok(said)
    }
}

/// Waits until each running service of a machine shows its secret. A service is running before its
/// process has executed the program with its environment, and one may end during the probe.
fn secrets_on(machine: &Machine) -> Result<Secrets> {
    let parse = |line: &str| {
        let found = line.split_once(" SECRET=");
        let (unit, secret) = found.with_context(|| format!("{line} has no secret"))?;
        Ok((unit.to_owned(), secret.to_owned()))
    };
    wait_for("the secrets of the services", TIMEOUT, || -> Result<_> {
        machine
            .read(["sh", "-c", PROBE])?
            .lines()
            .map(parse)
            .collect()
    })
}

/// The units that the plan of an undo removes or stops.
fn removed_in_plan(plan: &str) -> Vec<String> {
    let removed = |line: &str| match Vec::from_iter(line.split_whitespace())[..] {
        [unit, "remove" | "load", ..] => Some(unit.to_owned()),
        _ => None,
    };
    plan.lines().filter_map(removed).collect()
}
