//! The units that write to volumes, and what they have written.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;

use anyhow::{Context, Result};
use integration::{Cluster, Machine};

use super::history::{History, MAX_LOSS_SECONDS, Writes, parse_writes};

/// The names of the units, which are also those of their sets and volumes, and their first modes.
pub(super) const UNITS: [(&str, Mode); 2] =
    [("alpha", Mode::Follow), ("beta", Mode::SMALLEST_IMAGE)];

/// The index of the unit that begins with a replicated volume.
pub(super) const REPLICATED: usize = 1;

/// A `VolumeSize=` that no machine can provide.
pub(super) const TOO_MANY_MEGABYTES: u32 = 50_000;

const WRITER: &str = "/usr/bin/python3 -IS /mnt/shared/writer.py";

/// A `VolumeMode=`.
#[derive(Debug, Clone, Copy)]
pub(super) enum Mode {
    Follow,
    /// With `VolumeSize=` in megabytes.
    Replicate(u32),
}

impl Mode {
    pub(super) const SMALLEST_IMAGE: Mode = Mode::Replicate(256);
}

/// A unit with one volume.
pub(super) struct Unit {
    pub(super) name: &'static str,
    /// The directory that the machines have at `/mnt/shared`.
    shared: PathBuf,
    pub(super) history: History,
    /// The events that `history` has been checked against.
    pub(super) events: BTreeSet<String>,
    /// The writes of earlier sequences.
    pub(super) earlier: Writes,
    /// Those of them that were on no disk at the end of the previous sequence.
    pub(super) gone: Writes,
    /// The writes whose last copy this sequence has destroyed with a disk.
    pub(super) destroyed: Writes,
    /// What each machine had when it was last seen running.
    disks: BTreeMap<String, Writes>,
}

/// Starts the units, and backs them up.
pub(super) fn start(cluster: &Cluster) -> Result<Vec<Unit>> {
    let shared = cluster.fleetctl_machine()?.shared_storage();
    fs::write(shared.join("writer.py"), include_str!("writer.py"))?;
    fs::create_dir(shared.join("backups"))?;
    cluster.fleetctl("volume target /mnt/shared/backups")?;
    let start = |(name, mode)| {
        let unit = Unit {
            name,
            shared: shared.clone(),
            history: History::default(),
            events: BTreeSet::new(),
            earlier: Writes::new(),
            gone: Writes::new(),
            destroyed: Writes::new(),
            disks: BTreeMap::new(),
        };
        fs::create_dir(shared.join(name))?;
        unit.set_stop_time(0)?;
        cluster.fleetctl(&unit.prepare_apply(mode)?)?;
        cluster.fleetctl(&format!("volume backup {name}"))?;
        Ok(unit)
    };
    UNITS.into_iter().map(start).collect()
}

/// The writes in the directories of a machine that match shell patterns.
pub(super) fn writes_in(machine: &Machine, patterns: &str) -> Result<Writes> {
    let files = machine.read(["sh", "-c", &format!("{WRITER} read {patterns}")])?;
    parse_writes(files.split_whitespace())
}

impl Unit {
    /// Writes the unit file, and returns the arguments of fleetctl that apply it.
    pub(super) fn prepare_apply(&self, mode: Mode) -> Result<String> {
        let name = self.name;
        let (mode, options) = match mode {
            Mode::Follow => ("follow", String::new()),
            Mode::Replicate(size) => (
                "replicate",
                format!("VolumeSize={size}M\nVolumeMaxLossSec={MAX_LOSS_SECONDS}\n"),
            ),
        };
        let text = format!(
            "[Unit]\nStartLimitIntervalSec=0\n\
             [Service]\nExecStart={WRITER} write /var/lib/{name} /mnt/shared/{name}.log {mode}\n\
             StateDirectory={name}\nRestart=always\nRestartSec=3\n\
             [X-Fleet]\nVolumeMode={mode}\n{options}"
        );
        fs::write(self.shared.join(format!("{name}/{name}.service")), text)?;
        Ok(format!("apply /mnt/shared/{name}"))
    }

    /// Logs that the operator accepts older data, and returns the arguments of fleetctl for
    /// `volume VERB`.
    pub(super) fn prepare_choice(&self, verb: &str) -> Result<String> {
        let mut log = File::options().append(true).open(self.log_file())?;
        log.write_all(b"choice\n")?;
        Ok(format!("volume {verb} --yes {}", self.name))
    }

    /// The arguments of fleetctl that write beside the unit.
    pub(super) fn exec_arguments(&self) -> String {
        let name = self.name;
        format!("exec {name} {WRITER} write /var/lib/{name} /mnt/shared/{name}.log exec </dev/null")
    }

    /// Sets for how long the unit keeps writing after SIGTERM.
    pub(super) fn set_stop_time(&self, seconds: u32) -> Result<()> {
        Ok(fs::write(
            self.log_file().with_extension("log.stop"),
            seconds.to_string(),
        )?)
    }

    fn log_file(&self) -> PathBuf {
        self.shared.join(format!("{}.log", self.name))
    }

    /// The complete lines of the log.
    pub(super) fn log(&self) -> Result<String> {
        let mut log = fs::read_to_string(self.log_file()).context("reading the writers' log")?;
        log.truncate(log.rfind('\n').map_or(0, |end| end + 1));
        Ok(log)
    }

    pub(super) fn acknowledged(&self) -> Result<Writes> {
        let log = self.log()?;
        let writes = log
            .lines()
            .filter_map(|it| it.strip_prefix("wrote ")?.split_once(' '));
        writes
            .map(|(writer, number)| Ok((writer.parse()?, number.parse()?)))
            .collect()
    }

    /// The machine and the `VolumeMode=` with which the unit has started last.
    pub(super) fn last_start(&self) -> Result<(String, String)> {
        let start = self.log()?.lines().rev().find_map(|line| {
            let mut words = line.strip_prefix("start ")?.split(' ').map(str::to_owned);
            words.nth(1).zip(words.next())
        });
        start.context("the unit has never started")
    }

    /// The machine that is `offset` places after the one on which the unit has started last.
    pub(super) fn machine<'a>(&self, cluster: &'a Cluster, offset: usize) -> Result<&'a Machine> {
        let ((last, _), machines) = (self.last_start()?, cluster.lab.machines());
        let index = machines.iter().position(|it| it.name() == last);
        Ok(
            &machines[(index.context("the unit has started on no machine of the lab")? + offset)
                % machines.len()],
        )
    }

    /// Notes what a running machine has in complete states of the volume.
    pub(super) fn note_disk(&mut self, machine: &Machine) -> Result<()> {
        let name = self.name;
        let states = format!(
            "/var/lib/{name} /var/lib/.fleet/{name}/*-[0-9]* \
             $(ls /var/lib/fleet-volumes/{name}-*/snapshots/*.ok | sed 's/.ok$//')"
        );
        self.disks
            .insert(machine.name().to_owned(), writes_in(machine, &states)?);
        Ok(())
    }

    /// Excuses the writes that no other machine has, whether that runs or not.
    pub(super) fn account_for_lost_disk(
        &mut self,
        cluster: &Cluster,
        lost: &Machine,
    ) -> Result<()> {
        let mut destroyed = self.acknowledged()?;
        self.disks.remove(lost.name());
        for machine in cluster.lab.machines().iter().filter(|it| it.is_running()) {
            self.note_disk(machine)?;
            // the next power cut must not take what was counted; a pattern may match nothing
            machine.run(["sh", "-c", "sync -f /var/lib/fleet-volumes/*/ /var/lib"])?;
        }
        destroyed.retain(|write| self.disks.values().all(|disk| !disk.contains(write)));
        self.destroyed.extend(destroyed);
        Ok(())
    }
}
