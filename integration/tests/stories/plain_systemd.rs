//! Starts and stops generated batches of units with fleetctl on `m1`, and with one transaction of a
//! plain systemd on `m2`. Meanwhile `m1` loses systemd, D-Bus or fleetd for a moment. Both must run the
//! same commands in a valid order, and load the same properties. `BATCH_SEED=N` plays other batches.

mod batch;

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Lab, Machine, wait_for};
use testkit::{Rng, env_number};

use self::batch::{Kind, LOG, Unit};
use crate::eventually::TIMEOUT;
use crate::support::{SLEEP, fleet, stderr_of};

const DISTURBANCES: [&str; 4] = [
    "systemctl daemon-reexec",
    "systemctl restart dbus.service",
    "systemctl restart fleet.service",
    "systemctl kill --kill-who=main --signal=KILL fleet.service",
];

const SLICE: &str = "[Slice]\nTasksMax=500\n";

/// One batch on both machines.
struct Round<'a> {
    cluster: &'a Cluster,
    member: &'a Machine,
    plain: &'a Machine,
    prefix: String,
    units: Vec<Unit>,
}

impl Round<'_> {
    fn names(&self) -> String {
        Vec::from_iter(self.units.iter().map(|unit| unit.name.as_str())).join(" ")
    }

    fn install(&self, name: &str, text: &str) -> Result<()> {
        self.cluster.write_unit(name, text)?;
        self.plain
            .write_file(format!("/etc/systemd/system/{name}"), text)
    }

    fn play(&self, rng: &mut Rng, disturbances: [&str; 2]) -> Result<()> {
        for unit in &self.units {
            self.install(&unit.name, &unit.text())?;
        }
        let has_started = self.run("start", "Wants", rng, disturbances[0])?;
        ensure!(
            !has_started,
            "the start has succeeded, although a job has failed"
        );
        self.compare_reports()?;
        let slice = format!("{}.slice", self.prefix);
        self.install(&slice, SLICE)?;
        self.cluster.fleetctl(&format!("start {slice}"))?;
        shell(self.plain, "systemctl daemon-reload")?;
        let show = format!(
            "systemctl show -p Id,ActiveState,Slice,TasksMax,FragmentPath {slice} {}",
            self.names()
        );
        let (own, plain) = (shell(self.member, &show)?, shell(self.plain, &show)?);
        ensure!(
            own == plain,
            "systemd has loaded\n{own}\nand the plain one\n{plain}"
        );
        ensure!(
            self.run("stop", "Conflicts", rng, disturbances[1])?,
            "the stop has failed"
        );
        self.cluster
            .fleetctl(&format!("destroy {slice} {}", self.names()))
            .map(drop)
    }

    /// Starts or stops all units on both machines, and compares the logs. Returns whether fleetctl has
    /// succeeded.
    fn run(&self, verb: &str, option: &str, rng: &mut Rng, disturbance: &str) -> Result<bool> {
        let (names, target) = (self.names(), format!("{}-{verb}.target", self.prefix));
        let text = format!("[Unit]\n{option}={names}\nAfter={names}\n");
        self.plain
            .write_file(format!("/etc/systemd/system/{target}"), text)?;
        shell(
            self.plain,
            &format!(": >{LOG}; systemctl start --no-block {target}"),
        )?;
        shell(self.member, &format!(": >{LOG}"))?;
        let delay = Duration::from_millis(rng.range(0..=3000));
        println!(
            "{verb} of {}: \"{disturbance}\" after {delay:?}",
            self.prefix
        );
        let output = thread::scope(|scope| {
            let command = scope.spawn(|| self.cluster.try_fleetctl(&format!("{verb} {names}")));
            wait_for("the first unit", TIMEOUT, || {
                shell(self.member, &format!("test -s {LOG}"))
            })?;
            thread::sleep(delay);
            shell(self.member, disturbance)?;
            command.join().unwrap()
        })?;
        println!("{}", stderr_of(&output));
        let (own, plain) = (self.log(self.member, verb)?, self.log(self.plain, verb)?);
        let difference = Vec::from_iter(own.iter().chain(&plain).filter(|line| {
            let count = |log: &[String]| log.iter().filter(|other| other == line).count();
            count(&own) != count(&plain)
        }));
        ensure!(difference.is_empty(), "the logs differ in {difference:?}");
        Ok(output.status.success())
    }

    /// Returns the lines of a machine's log when no job is left, after a check of their order.
    fn log(&self, machine: &Machine, verb: &str) -> Result<Vec<String>> {
        let script = format!(
            "test -z \"$(systemctl list-jobs --no-legend '{}*')\"; cat {LOG}",
            self.prefix
        );
        let text = wait_for("the end of all jobs", TIMEOUT, || shell(machine, &script))?;
        let lines = Vec::from_iter(text.lines().map(str::to_owned));
        let position = |edge: &str, unit: &str| {
            lines
                .iter()
                .position(|line| *line == format!("{edge} {verb} {unit}"))
        };
        for unit in &self.units {
            for other in &unit.after {
                let (first, second) = if verb == "start" {
                    (other, &unit.name)
                } else {
                    (&unit.name, other)
                };
                if let Some((end, begin)) = position("end", first).zip(position("begin", second)) {
                    ensure!(
                        end < begin,
                        "{}: the {verb} of {second} has not waited for {first}",
                        machine.name()
                    );
                }
            }
        }
        Ok(lines)
    }

    /// The cluster calls a unit running or finished if, and only if, it has started on the plain machine.
    fn compare_reports(&self) -> Result<()> {
        let log = self.log(self.plain, "start")?;
        wait_for("true reports", TIMEOUT, || {
            let list = self
                .cluster
                .fleetctl("list-units --no-legend --fields unit,activity")?;
            for unit in &self.units {
                let line = list.lines().find(|line| line.starts_with(&unit.name));
                let line = line.with_context(|| format!("{} is not listed", unit.name))?;
                let has_started = unit.kind != Kind::FailingJob
                    && log.contains(&format!("end start {}", unit.name));
                let is_good_news = line.ends_with("running") || line.ends_with("finished");
                ensure!(is_good_news == has_started, "{line}");
            }
            Ok(())
        })
    }
}

fn shell(machine: &Machine, script: &str) -> Result<String> {
    machine.read(["sh", "-ec", script])
}

/// Plays a round for each size. The disturbances take turns.
fn play(name: &str, seed: u64, sizes: &[usize]) -> Result<()> {
    let mut cluster = Cluster::boot(Lab::unique(name)?, 1, Backing::EmbeddedStore, &fleet()?)?;
    cluster.lab.boot(2)?;
    let mut rng = Rng::new(env_number("BATCH_SEED").unwrap_or(seed));
    for (number, size) in sizes.iter().enumerate() {
        let prefix = format!("batch{number}");
        let round = Round {
            cluster: &cluster,
            member: cluster.machine("m1")?,
            plain: cluster.machine("m2")?,
            units: batch::generate(&mut rng, &prefix, *size),
            prefix,
        };
        let disturbances = [number, number * 3].map(|turn| DISTURBANCES[turn % DISTURBANCES.len()]);
        let played = round.play(&mut rng, disturbances);
        played.with_context(|| {
            format!(
                "round {number}; the log of m1:\n{}",
                round.member.journal("fleet").unwrap_or_default()
            )
        })?;
    }
    cycle_starts_and_stops(&cluster)
}

/// `systemctl` starts and stops two units that are each ordered after the other.
fn cycle_starts_and_stops(cluster: &Cluster) -> Result<()> {
    for (name, other) in [("hen", "egg"), ("egg", "hen")] {
        let text = format!("[Unit]\nAfter={other}.service\n{SLEEP}");
        cluster.write_unit(&format!("{name}.service"), &text)?;
    }
    cluster.fleetctl("start hen.service egg.service")?;
    cluster.fleetctl("stop hen.service egg.service").map(drop)
}

#[test]
fn a_batch_behaves_as_in_one_transaction() -> Result<()> {
    play("plain-systemd", 1, &[100, 10])
}

mod long {
    use super::*;

    #[test]
    fn many_batches_behave_as_in_one_transaction() -> Result<()> {
        play(
            "plain-systemd-l",
            2,
            &[100, 20, 100, 20, 20, 100, 20, 100, 200],
        )
    }
}
