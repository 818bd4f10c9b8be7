//! Runs generated units with containers on the member `m1`, and on a plain systemd on `m2`. The member may
//! differ only by ending a container that systemd has leaked. `CONTAINER_SEED=N` plays other units.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Lab, Machine, wait_for};
use testkit::{Rng, env_number};

use super::import_image;
use crate::eventually::TIMEOUT;
use crate::support::fleet;

/// `NAME SECONDS` needs that long to save its data after SIGTERM. With `never`, it ignores the signal.
const PROGRAM: &str = r#"trap '[ $2 = never ] || { sleep $2; echo >/out/$1.saved; exit; }' TERM
rm -f /out/$1.saved; echo >/out/$1.up
while :; do sleep 0.2; done
"#;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Attached,
    /// `--detach` in a unit that stays active.
    Detached,
    /// `ExecStartPre=` starts the container, and the unit waits for it.
    Awaited,
    /// `ExecStartPre=` creates the container, and the unit starts it.
    Created,
    /// A job that leaves its container running.
    Job,
}

const FORMS: [Form; 5] = [
    Form::Attached,
    Form::Detached,
    Form::Awaited,
    Form::Created,
    Form::Job,
];

#[derive(Debug)]
struct Unit {
    name: String,
    form: Form,
    /// `--rm`, `--restart=always` or nothing.
    option: &'static str,
    /// The second argument of [`PROGRAM`].
    stop_time: &'static str,
    has_stop_command: bool,
    /// Whether an administrator runs a container with the same name.
    is_taken: bool,
}

impl Unit {
    fn generate(rng: &mut Rng, name: String, form: Form) -> Unit {
        let is_taken = rng.one_in(5);
        let options: &[_] = match form {
            // it must survive a restart of the engine
            Form::Job => &["--restart=always"],
            _ => &["--rm", "--rm", "--restart=always", ""],
        };
        Unit {
            name,
            form,
            option: rng.pick(options),
            stop_time: rng.pick(&["0", "2", "never"]),
            has_stop_command: !is_taken && form != Form::Job && rng.one_in(3),
            is_taken,
        }
    }

    fn text(&self, engine: &str) -> String {
        let Unit {
            name,
            option,
            stop_time,
            ..
        } = self;
        let rest = format!(
            "{option} --name {name} --network none -v /out:/out box sh /out/program {name} {stop_time}"
        );
        // a container that saves its data gets ample time on a busy host
        let timeout = if *stop_time == "never" { 6 } else { 60 };
        let mut text = format!("[Service]\nTimeoutStopSec={timeout}\n");
        if *option != "--rm" && !self.is_taken {
            text += &format!("ExecStartPre=-{engine} rm --force {name}\n");
        }
        text += &match self.form {
            Form::Attached => format!("ExecStart={engine} run {rest}\n"),
            Form::Detached => {
                format!("Type=oneshot\nRemainAfterExit=yes\nExecStart={engine} run -d {rest}\n")
            }
            Form::Awaited => {
                format!("ExecStartPre={engine} run -d {rest}\nExecStart={engine} wait {name}\n")
            }
            Form::Created => {
                format!("ExecStartPre={engine} create {rest}\nExecStart={engine} start -a {name}\n")
            }
            Form::Job => {
                format!("Type=oneshot\nKillMode=process\nExecStart={engine} run -d {rest}\n")
            }
        };
        if self.has_stop_command {
            text += &format!("ExecStop={engine} stop -t {} {name}\n", timeout / 2);
        }
        if engine == "docker" {
            text += "[Unit]\nRequires=docker.service\nAfter=docker.service\n";
        }
        text
    }

    /// Whether its container outlives a stop.
    fn stays(&self) -> bool {
        self.is_taken || self.form == Form::Job
    }
}

struct Round<'a> {
    cluster: &'a Cluster,
    /// The member and the plain machine.
    machines: [&'a Machine; 2],
    engine: &'static str,
    units: Vec<Unit>,
}

impl Round<'_> {
    fn play(&self, restarts_engine: bool, disturbance: &str) -> Result<()> {
        let ([member, plain], engine) = (self.machines, self.engine);
        for unit in &self.units {
            let (name, text) = (&unit.name, unit.text(engine));
            self.cluster.write_unit(&format!("{name}.service"), &text)?;
            plain.write_file(format!("/etc/systemd/system/{name}.service"), text)?;
            for machine in self.machines.iter().filter(|_| unit.is_taken) {
                let options = "-d --label admin --restart=always --stop-timeout 0 --network none";
                shell(
                    machine,
                    &format!("{engine} run {options} --name {name} box sleep 9999"),
                )?;
            }
        }
        let ids = || shell(member, &format!("{engine} ps --quiet --filter=label=admin"));
        let (foreign, all) = (ids()?, self.names(|_| true));
        self.start(&all)?;
        plain.run(["sh", "-c", &format!("systemctl start {all}")])?;
        self.compare()?;

        let restarted = self.names(|unit| !unit.stays());
        if engine == "docker" && restarts_engine {
            for machine in self.machines {
                shell(
                    machine,
                    "rm /out/*.up; systemctl reset-failed; systemctl restart docker.service",
                )?;
            }
            self.wait_until_up(&restarted)?;
        }
        shell(member, "systemctl restart fleet.service")?;
        self.cluster.wait_for_members(1)?;
        self.cluster
            .try_fleetctl(&format!("stop --no-block {all}"))?;
        shell(plain, &format!("systemctl stop --no-block {all}"))?;
        wait_for("the first stop", TIMEOUT, || {
            shell(
                member,
                &format!("systemctl is-active {restarted} | grep -vx active"),
            )
        })?;
        shell(member, disturbance)?;
        self.wait_until_stopped(&all)?;
        self.compare()?;
        self.ensure_saved()?;

        // the names are free again, which they need not be on the plain machine
        shell(member, "rm -f /out/*.up")?;
        self.start(&restarted)?;
        self.cluster.fleetctl(&format!("destroy {all}"))?;
        self.wait_until_stopped(&all)?;
        ensure!(
            ids()? == foreign,
            "an administrator's container was replaced"
        );
        Ok(())
    }

    fn names(&self, is_selected: impl Fn(&Unit) -> bool) -> String {
        let selected = self.units.iter().filter(|unit| is_selected(unit));
        Vec::from_iter(selected.map(|unit| format!("{}.service", unit.name))).join(" ")
    }

    /// Starts units on the member, and waits until each container handles its signals.
    fn start(&self, names: &str) -> Result<()> {
        // this fails if a name is taken
        self.cluster.try_fleetctl(&format!("start {names}"))?;
        self.wait_until_up(names)
    }

    fn wait_until_up(&self, names: &str) -> Result<()> {
        let started = self
            .units
            .iter()
            .filter(|unit| !unit.is_taken && names.contains(&unit.name));
        let files = Vec::from_iter(started.map(|unit| format!("/out/{}.up", unit.name)));
        wait_for("the containers", TIMEOUT, || {
            shell(self.machines[0], &format!("ls /out {}", files.join(" ")))
        })
        .map(drop)
    }

    fn running(&self, machine: &Machine) -> Result<BTreeSet<String>> {
        let list = machine.read([self.engine, "ps", "--format={{.Names}}"])?;
        let is_own = |name: &&str| self.units.iter().any(|unit| unit.name == *name);
        Ok(list.lines().filter(is_own).map(str::to_owned).collect())
    }

    fn wait_until_stopped(&self, names: &str) -> Result<()> {
        let staying = self.units.iter().filter(|unit| unit.stays());
        let expected = BTreeSet::from_iter(staying.map(|unit| unit.name.clone()));
        let is_down =
            format!("! systemctl is-active {names} | grep -E '^(active|activating|deactivating)$'");
        wait_for("the stops", TIMEOUT, || shell(self.machines[0], &is_down))?;
        // a unit that is down has no container any more
        let running = self.running(self.machines[0])?;
        ensure!(
            running == expected,
            "after the stop, {running:?} run instead of {expected:?}"
        );
        Ok(())
    }

    /// The same units are active on both machines, and only leaked containers are missing on the member.
    fn compare(&self) -> Result<()> {
        let [member, plain] = self.machines;
        wait_for("the same units and containers", TIMEOUT, || {
            let (own, others) = (self.running(member)?, self.running(plain)?);
            for unit in &self.units {
                let state = |machine: &Machine| {
                    machine.property(&format!("{}.service", unit.name), "ActiveState")
                };
                let is_active = [state(member)?, state(plain)?].map(|it| it == "active");
                ensure!(
                    is_active[0] == is_active[1],
                    "{unit:?} is active: {is_active:?}"
                );
                let is_leaked = !is_active[1] && !unit.stays();
                let runs = [own.contains(&unit.name), others.contains(&unit.name)];
                ensure!(
                    runs[0] == (runs[1] && !is_leaked),
                    "{unit:?} has a container: {runs:?}"
                );
            }
            Ok(())
        })
    }

    /// Each container that systemd lets save its data does so on the member too, and so do those that it
    /// has leaked.
    fn ensure_saved(&self) -> Result<()> {
        let leaked = self.running(self.machines[1])?;
        for unit in self
            .units
            .iter()
            .filter(|unit| !unit.stays() && unit.stop_time != "never")
        {
            let has_saved = self
                .machines
                .map(|it| it.read_file(format!("/out/{}.saved", unit.name)).is_ok());
            ensure!(
                has_saved[0] || !(has_saved[1] || leaked.contains(&unit.name)),
                "{unit:?} was killed"
            );
        }
        Ok(())
    }
}

fn shell(machine: &Machine, script: &str) -> Result<String> {
    machine.read(["sh", "-ec", script])
}

fn play(lab: Lab, engine: &'static str, seeds: u64) -> Result<()> {
    let mut cluster = Cluster::boot(lab, 1, Backing::EmbeddedStore, &fleet()?)?;
    cluster.lab.boot(2)?;
    let machines = [cluster.machine("m1")?, cluster.machine("m2")?];
    for machine in machines {
        import_image(machine, engine)?;
        machine.write_file("/out/program", PROGRAM)?;
    }
    let first = env_number("CONTAINER_SEED").unwrap_or(1);
    for seed in first..first + seeds {
        let mut rng = Rng::new(seed);
        let forms = FORMS.into_iter().chain([rng.pick(&FORMS)]).enumerate();
        let units =
            forms.map(|(number, form)| Unit::generate(&mut rng, format!("s{seed}u{number}"), form));
        let round = Round {
            cluster: &cluster,
            machines,
            engine,
            units: units.collect(),
        };
        let disturbance = rng.pick(&[
            "systemctl kill --kill-who=main --signal=KILL fleet.service",
            "systemctl daemon-reexec",
        ]);
        round.play(seed % 2 == 0, disturbance).with_context(|| {
            let journal =
                machines[0].read(["journalctl", "--lines=200", &format!("--unit=s{seed}u*")]);
            format!(
                "seed {seed}: {:#?}\n{}",
                round.units,
                journal.unwrap_or_default()
            )
        })?;
    }
    Ok(())
}

#[test]
fn docker_behaves_as_under_a_plain_systemd() -> Result<()> {
    play(Lab::unique("plain-docker")?.with_docker()?, "docker", 2)
}

#[test]
fn podman_behaves_as_under_a_plain_systemd() -> Result<()> {
    play(Lab::unique("plain-podman")?.with_podman()?, "podman", 2)
}

mod long {
    use super::{Lab, Result, play};

    #[test]
    fn many_units_with_docker_behave_as_under_a_plain_systemd() -> Result<()> {
        play(Lab::unique("plain-docker-l")?.with_docker()?, "docker", 12)
    }

    #[test]
    fn many_units_with_podman_behave_as_under_a_plain_systemd() -> Result<()> {
        play(Lab::unique("plain-podman-l")?.with_podman()?, "podman", 12)
    }
}
