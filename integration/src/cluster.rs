//! A fleet cluster on the machines of a lab, with the operations that stories and benchmarks need.

use std::fmt;
use std::process::Output;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use crate::{Fleet, Lab, Machine, wait_for};

/// The working directory of fleetctl, with the unit files.
pub(crate) const UNIT_FILES: &str = "/root/units";

/// The time limit for machines to join and for units to reach an expected state.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// The kind of store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backing {
    /// The embedded stores of the machines, which replicate the records.
    EmbeddedStore,
    /// A real etcd outside of the machines.
    Etcd,
}

impl fmt::Display for Backing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Backing::EmbeddedStore => "the embedded store",
            Backing::Etcd => "etcd",
        })
    }
}

/// A fleet cluster on the machines of a lab.
#[derive(Debug)]
pub struct Cluster {
    /// The lab with the machines.
    pub lab: Lab,
    pub(crate) backing: Backing,
}

/// One line of `fleetctl list-units`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// Unit name.
    pub unit: String,
    /// Name of the machine in the lab, such as `m2`, or its id if the lab does not have it.
    pub machine: String,
    /// systemd's ActiveState.
    pub active: String,
    /// systemd's SubState.
    pub sub: String,
}

impl Cluster {
    /// Boots `count` machines with fleet and waits until all have joined.
    ///
    /// # Errors
    /// A machine does not come up or does not join in time.
    pub fn boot(lab: Lab, count: usize, backing: Backing, fleet: &Fleet) -> Result<Cluster> {
        let mut cluster = Cluster { lab, backing };
        if backing == Backing::Etcd && !cluster.lab.etcd().is_running() {
            cluster.lab.start_etcd()?;
        }
        cluster.grow(count, fleet)?;
        if backing == Backing::EmbeddedStore && count >= 3 {
            cluster.wait_for_votes()?;
        }
        Ok(cluster)
    }

    /// Waits until enough members of the embedded store vote for it to survive the loss of one.
    ///
    /// # Errors
    /// The time limit is exceeded.
    pub fn wait_for_votes(&self) -> Result<()> {
        if matches!(self.backing, Backing::Etcd) {
            return Ok(());
        }
        wait_for("the store to tolerate a failure", TIMEOUT, || {
            match self.fleetctl("cluster status") {
                Ok(status) if status.contains("may fail") => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
    }

    /// Boots machines until there are `count`, and waits until all running ones have joined. Each
    /// machine has its name in its metadata, as `name=m1`.
    ///
    /// # Errors
    /// As [`boot`](Self::boot).
    pub fn grow(&mut self, count: usize, fleet: &Fleet) -> Result<()> {
        let previous = self.lab.machines().len();
        let etcd = (self.backing == Backing::Etcd).then(|| self.lab.etcd().url());
        self.lab.boot_with(count, |machine| {
            let name = format!("metadata=name={}", machine.name());
            let fleet = fleet.clone().conf(name);
            machine.install(&match &etcd {
                Some(url) => fleet.conf(format!("etcd_servers={url}")),
                None => fleet.disabled(),
            })
        })?;
        if self.backing == Backing::EmbeddedStore {
            self.join_machines(previous)?;
        }
        let running = self
            .lab
            .machines()
            .iter()
            .filter(|machine| machine.is_running());
        self.wait_for_members(running.count())
    }

    /// Gives the machines the certificates that credentials and files need. With the embedded store,
    /// they have them already.
    ///
    /// # Errors
    /// A machine cannot join.
    pub fn ensure_certificates(&self) -> Result<()> {
        match self.backing {
            Backing::EmbeddedStore => Ok(()),
            Backing::Etcd => self.join_machines(0),
        }
    }

    /// Replaces fleet on a running machine, which keeps using the cluster's store.
    ///
    /// # Errors
    /// As [`Machine::replace_fleet`].
    pub fn replace_fleet(&self, machine: &str, fleet: Fleet) -> Result<()> {
        self.machine(machine)?.replace_fleet(&match self.backing {
            Backing::EmbeddedStore => fleet,
            Backing::Etcd => fleet.conf(format!("etcd_servers={}", self.lab.etcd().url())),
        })
    }

    /// Makes the machines from index `first` on members, with the commands of the README.
    fn join_machines(&self, first: usize) -> Result<()> {
        let (founder, others) = match (first, self.lab.machines()) {
            (0, [founder, others @ ..]) => (Some(founder), others),
            (_, machines) => (None, machines.get(first..).unwrap_or_default()),
        };
        let output = match founder {
            Some(founder) => founder.read(["fleetctl", "cluster", "init"])?,
            None => self.fleetctl("cluster token")?,
        };
        let join = output.lines().last().context("no join command")?;
        std::thread::scope(|scope| {
            let join = |machine: &Machine| machine.read(["sh", "-c", join]).map(drop);
            let joining: Vec<_> = others
                .iter()
                .map(|machine| scope.spawn(move || join(machine)))
                .collect();
            joining
                .into_iter()
                .try_for_each(|joined| match joined.join() {
                    Ok(joined) => joined,
                    Err(panic) => std::panic::resume_unwind(panic),
                })
        })
    }

    /// Runs `etcdctl` on the cluster's records, and returns its output whether it succeeds or not.
    ///
    /// # Errors
    /// No machine runs, or `etcdctl` is not installed.
    pub fn etcdctl(&self, arguments: &[&str]) -> Result<Output> {
        let (url, mut command) = match self.backing {
            Backing::EmbeddedStore => {
                // etcdctl accepts only relative paths of unix sockets
                let script = "cd /run/fleet && ETCDCTL_API=3 exec etcdctl \"$@\"";
                let machine = self.fleetctl_machine()?;
                let command = machine.command(["sh", "-c", script, "sh"])?;
                ("unix://store.sock".to_owned(), command)
            }
            Backing::Etcd => {
                let mut command = self.lab.command("etcdctl");
                command.env("ETCDCTL_API", "3");
                (self.lab.etcd().url(), command)
            }
        };
        let output = command.args(["--endpoints", &url]).args(arguments).output();
        output.context("running etcdctl")
    }

    /// The machine of that name.
    ///
    /// # Errors
    /// The lab has none.
    pub fn machine(&self, name: &str) -> Result<&Machine> {
        self.lab.machine(name)
    }

    /// The machine that runs fleetctl commands: the first that is up.
    ///
    /// # Errors
    /// All machines are down.
    pub fn fleetctl_machine(&self) -> Result<&Machine> {
        let running = self
            .lab
            .machines()
            .iter()
            .find(|machine| machine.is_running());
        running.context("no machine of the lab runs")
    }

    /// Writes a unit file to the directory where [`fleetctl`](Self::fleetctl) runs.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn write_unit(&self, name: &str, text: &str) -> Result<()> {
        self.fleetctl_machine()?
            .write_file(format!("{UNIT_FILES}/{name}"), text)
    }

    /// Runs `fleetctl` with the given arguments, and returns its output whether it succeeds or not.
    ///
    /// # Errors
    /// No machine runs.
    pub fn try_fleetctl(&self, line: &str) -> Result<Output> {
        let script = format!("mkdir -p {UNIT_FILES} && cd {UNIT_FILES} && exec fleetctl {line}");
        self.fleetctl_machine()?.run(["sh", "-c", &script])
    }

    /// Runs `fleetctl`, which must succeed, and returns its standard output.
    ///
    /// # Errors
    /// The command fails; the message has its output.
    pub fn fleetctl(&self, line: &str) -> Result<String> {
        let output = self.try_fleetctl(line)?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        ensure!(
            output.status.success(),
            "fleetctl {line}: {}\n{}{}",
            output.status,
            text(&output.stdout),
            text(&output.stderr)
        );
        Ok(text(&output.stdout))
    }

    /// Writes a unit file and starts it.
    ///
    /// # Errors
    /// `fleetctl start` fails.
    pub fn start(&self, name: &str, text: &str) -> Result<String> {
        self.write_unit(name, text)?;
        self.fleetctl(&format!("start {name}"))
    }

    /// The rows of `fleetctl list-units`.
    ///
    /// # Errors
    /// The command fails.
    pub fn units(&self) -> Result<Vec<Row>> {
        self.units_seen_by(self.fleetctl_machine()?)
    }

    /// The rows of `fleetctl list-units`, run on a machine.
    ///
    /// # Errors
    /// The command fails.
    pub fn units_seen_by(&self, machine: &Machine) -> Result<Vec<Row>> {
        let fields = "--fields=unit,machine,active,sub";
        let table = machine.read(["fleetctl", "list-units", "--no-legend", "--full", fields])?;
        table.lines().map(|line| self.row(line)).collect()
    }

    fn row(&self, line: &str) -> Result<Row> {
        let mut cells = line
            .split('\t')
            .filter(|cell| !cell.is_empty())
            .map(str::to_owned);
        let mut cell = || {
            cells
                .next()
                .with_context(|| format!("a short row of list-units: {line:?}"))
        };
        Ok(Row {
            unit: cell()?,
            machine: self.name_of(&cell()?),
            active: cell()?,
            sub: cell()?,
        })
    }

    fn name_of(&self, shown: &str) -> String {
        let id = shown.split('/').next().unwrap_or(shown);
        let known = self
            .lab
            .machines()
            .iter()
            .find(|machine| machine.id() == id);
        known.map_or(shown, Machine::name).to_owned()
    }

    /// Waits until a unit is `active` on exactly one machine, and returns that machine's name.
    ///
    /// # Errors
    /// The time limit is exceeded; the message has the last state.
    pub fn wait_active(&self, unit: &str) -> Result<String> {
        self.wait_where(unit, "is active on one machine", |rows| match rows {
            [row] if row.active == "active" => Some(row.machine.clone()),
            _ => None,
        })
    }

    /// Waits until `check` returns a value for the unit's rows of `fleetctl list-units`, and
    /// returns it.
    ///
    /// # Errors
    /// The time limit is exceeded; the message has the last state.
    pub fn wait_where<T>(
        &self,
        unit: &str,
        what: &str,
        check: impl Fn(&[Row]) -> Option<T>,
    ) -> Result<T> {
        wait_for(&format!("{unit} {what}"), TIMEOUT, || {
            let rows = self.units().map_err(|error| format!("{error:#}"))?;
            let rows: Vec<Row> = rows.into_iter().filter(|row| row.unit == unit).collect();
            check(&rows).ok_or_else(|| format!("{rows:?}"))
        })
    }

    /// Waits until `fleetctl list-machines` shows `count` machines.
    ///
    /// # Errors
    /// The time limit is exceeded.
    pub fn wait_for_members(&self, count: usize) -> Result<()> {
        let joined = wait_for(&format!("{count} members"), TIMEOUT, || {
            let table = self
                .fleetctl("list-machines --no-legend")
                .map_err(|error| format!("{error:#}"))?;
            if table.lines().count() == count {
                Ok(())
            } else {
                Err(table)
            }
        });
        joined.or_else(|error| bail!("{error:#}\n{}", self.logs()))
    }

    /// The logs of every fleetd, and of its own services.
    pub fn logs(&self) -> String {
        self.journals("fleet*")
    }

    /// The journal of a unit on every machine.
    pub fn journals(&self, unit: &str) -> String {
        let log = |machine: &Machine| {
            let journal = machine
                .journal(unit)
                .unwrap_or_else(|error| format!("{error:#}"));
            format!("---- {} ----\n{journal}\n", machine.name())
        };
        self.lab.machines().iter().map(log).collect()
    }
}

impl Machine {
    /// A property of a unit, as `systemctl show` prints it.
    ///
    /// # Errors
    /// The machine is down.
    pub fn property(&self, unit: &str, property: &str) -> Result<String> {
        self.read([
            "systemctl",
            "show",
            "--value",
            "--timestamp=us",
            "--property",
            property,
            unit,
        ])
    }

    /// The PID of a service's main process within the machine; `0` if there is none.
    ///
    /// # Errors
    /// The machine is down.
    pub fn main_pid(&self, unit: &str) -> Result<String> {
        self.property(unit, "MainPID")
    }
}
