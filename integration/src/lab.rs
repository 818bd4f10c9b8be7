//! A lab: machines, their network, and programs in that network.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, bail, ensure};

use crate::cgroup::{Cgroup, PROGRAMS};
use crate::guard::{self, Guard};
use crate::machine::Machine;
use crate::network::LabNetwork;
use crate::nspawn::Booting;
use crate::record::{self, Record};
use crate::release::{BARE, Release, WITH_ADDONS, WITH_COMPOSE, WITH_PODMAN, WITH_TWO_POSTGRES};
use crate::{Uplink, evidence, root};

/// How many machines boot at the same time. More are not faster, and may exceed systemd's own time
/// limits.
const PARALLEL_BOOTS: usize = 8;

/// Machines in one network. Dropping the lab removes it, unless it is kept.
///
/// Several labs can run at the same time with the same addresses: each has its own namespaces,
/// control groups and directory.
#[derive(Debug)]
pub struct Lab {
    record: Record,
    folder: PathBuf,
    machines: Vec<Machine>,
    guard: Option<Guard>,
}

impl Lab {
    /// Creates a lab without machines. It is removed when this process ends.
    ///
    /// Also removes labs whose owners have ended. A name has 1 to 32 of `a-z`, `0-9` and `-`.
    ///
    /// # Errors
    /// This process is not root, the name is invalid or in use, or the host lacks a required
    /// program.
    pub fn create(name: &str) -> Result<Lab> {
        Self::create_seeded(name, name)
    }

    /// Like [`create`](Self::create), under a name that no other lab has: `stem-PID`, with a number
    /// after it if this process has used the stem before.
    ///
    /// The machine ids depend on the stem alone, so they are the same in every run.
    ///
    /// # Errors
    /// As [`create`](Self::create).
    pub fn unique(stem: &str) -> Result<Lab> {
        static USES: Mutex<BTreeMap<String, u32>> = Mutex::new(BTreeMap::new());
        let mut uses = USES.lock().unwrap_or_else(PoisonError::into_inner);
        let count = *uses
            .entry(stem.into())
            .and_modify(|it| *it += 1)
            .or_insert(1);
        drop(uses);
        let name = match count {
            1 => format!("{stem}-{}", std::process::id()),
            _ => format!("{stem}-{}-{count}", std::process::id()),
        };
        Self::create_seeded(&name, stem)
    }

    fn create_seeded(name: &str, seed: &str) -> Result<Lab> {
        ensure!(
            nix::unistd::geteuid().is_root(),
            "a lab needs root: network namespaces, control groups, systemd-nspawn"
        );
        guard::sweep()?;
        let release = std::env::var("FLOTILLA_RELEASE").ok();
        release.as_deref().map_or(Ok(()), Release::create)?;
        let record = Record::claim(name, seed, release)?;
        let mut lab = Self::from_record(record);
        lab.guard = Some(Guard::watch(name, &lab.folder)?);
        root::raise_limits()?;
        Cgroup::create_for_lab(name)?;
        Cgroup::of(name, PROGRAMS).create()?;
        lab.network().create()?;
        Ok(lab)
    }

    /// Makes new machines run the host's docker instead of a script that stands in for it.
    ///
    /// docker fetches the images of Docker Hub from port 5000 of the [lab's address](Self::address).
    ///
    /// # Errors
    /// The record cannot be written.
    pub fn with_docker(mut self) -> Result<Lab> {
        self.record.docker = true;
        self.record.write()?;
        Ok(self)
    }

    /// Makes the machines run Debian 13 with podman, which trusts the lab's
    /// [registry](crate::ImageRegistry).
    ///
    /// # Errors
    /// The release cannot be created, or the record cannot be written.
    pub fn with_podman(mut self) -> Result<Lab> {
        Release::create(WITH_PODMAN)?;
        self.record.release = Some(WITH_PODMAN.to_owned());
        self.record.write()?;
        Ok(self)
    }

    /// As [`with_podman`](Self::with_podman), and with Caddy, PostgreSQL and Redis.
    ///
    /// # Errors
    /// The release cannot be created, or the record cannot be written.
    pub fn with_addons(mut self) -> Result<Lab> {
        Release::create(WITH_ADDONS)?;
        self.record.release = Some(WITH_ADDONS.to_owned());
        self.record.write()?;
        Ok(self)
    }

    /// Makes the machines run Debian 13 with Patroni, and with PostgreSQL 15 beside its own 17.
    ///
    /// # Errors
    /// The lab has machines of another kind, or the release cannot be created.
    pub fn with_two_postgres(self) -> Result<Lab> {
        self.with_release(WITH_TWO_POSTGRES.to_owned())
    }

    /// Makes the machines run Debian 13 with Docker and Docker Compose.
    ///
    /// # Errors
    /// The release cannot be created, or the record cannot be written.
    pub fn with_compose(mut self) -> Result<Lab> {
        Release::create(WITH_COMPOSE)?;
        self.record.release = Some(WITH_COMPOSE.to_owned());
        self.with_docker()
    }

    /// Makes the machines bare: each has its own copy of a minimal Debian, such as `trixie`, with
    /// systemd, logind, sshd, sudo and Python. Its apt installs what the lab
    /// [offers](Self::offer_packages).
    ///
    /// # Errors
    /// The lab has machines of another kind, or the release cannot be created.
    pub fn with_bare_machines(self, codename: &str) -> Result<Lab> {
        self.with_release(format!("{codename}{BARE}"))
    }

    pub(crate) fn with_release(mut self, release: String) -> Result<Lab> {
        ensure!(
            self.machines.is_empty() || self.record.release.as_ref() == Some(&release),
            "lab {} has machines of another kind; choose another name",
            self.name()
        );
        Release::create(&release)?;
        self.record.release = Some(release);
        self.record.write()?;
        Ok(self)
    }

    /// Whether the machines are [bare](Self::with_bare_machines).
    pub fn is_bare(&self) -> bool {
        let release = self.record.release.as_deref().map(Release::named);
        release.is_some_and(|release| release.is_bare())
    }

    /// Connects the machines through a router, like rented servers: `m1` with the first uplink, and so
    /// on. The last uplink is also that of all further machines. They get no `public_ip=`.
    ///
    /// # Errors
    /// The lab has machines already, or the router cannot be set up.
    pub fn with_router(mut self, uplinks: &[Uplink]) -> Result<Lab> {
        ensure!(self.machines.is_empty(), "only a new lab can get a router");
        self.network().add_router()?;
        self.record.uplinks = uplinks.to_vec();
        self.record.write()?;
        Ok(self)
    }

    /// Opens a lab that another process has created. Dropping the result does not remove the lab.
    ///
    /// # Errors
    /// The lab does not exist, or its record cannot be read.
    pub fn open(name: &str) -> Result<Lab> {
        let record = Record::read(name)?.with_context(|| format!("there is no lab {name:?}"))?;
        Ok(Self::from_record(record))
    }

    /// All labs on this host, by name.
    ///
    /// # Errors
    /// The folder of labs or a record in it cannot be read.
    pub fn list() -> Result<Vec<Lab>> {
        Ok(record::all()?.into_iter().map(Self::from_record).collect())
    }

    fn from_record(record: Record) -> Lab {
        let mut lab = Lab {
            folder: record.folder(),
            machines: Vec::new(),
            guard: None,
            record,
        };
        lab.machines = (1..=lab.record.machines)
            .map(|number| Machine::new(&lab.record, number))
            .collect();
        lab
    }

    /// Boots new machines until there are `count`, and waits until they are ready.
    ///
    /// # Errors
    /// A machine cannot be created or does not boot; the message has the end of its console log.
    pub fn boot(&mut self, count: usize) -> Result<()> {
        self.boot_with(count, |_| Ok(()))
    }

    /// Like [`boot`](Self::boot), but calls `prepare` for each new machine before it boots.
    ///
    /// # Errors
    /// As [`boot`](Self::boot), and those of `prepare`.
    pub fn boot_with(
        &mut self,
        count: usize,
        prepare: impl Fn(&Machine) -> Result<()>,
    ) -> Result<()> {
        let new: Vec<_> = (self.machines.len() + 1..=count)
            .map(|number| Machine::new(&self.record, number))
            .collect();
        let all = self.machines.iter().chain(&new);
        let hosts = String::from_iter(all.map(|it| format!("{} {}\n", it.address(), it.name())));
        for machine in &new {
            machine.make_root(&hosts)?;
            prepare(machine).with_context(|| format!("preparing {}", machine.name()))?;
        }
        self.add(&new)?;
        boot_all(&new)
    }

    fn add(&mut self, new: &[Machine]) -> Result<()> {
        self.machines.extend_from_slice(new);
        self.record.machines = self.machines.len();
        self.record.write()
    }

    /// The machine with a name such as `m1`.
    ///
    /// # Errors
    /// The lab has no such machine.
    pub fn machine(&self, name: &str) -> Result<&Machine> {
        match self.machines.iter().find(|machine| machine.name() == name) {
            Some(machine) => Ok(machine),
            None => bail!(
                "lab {} has no machine {name:?}: it has {}",
                self.name(),
                self.names()
            ),
        }
    }

    fn names(&self) -> String {
        let names: Vec<_> = self.machines.iter().map(Machine::name).collect();
        if names.is_empty() {
            "none".to_owned()
        } else {
            names.join(", ")
        }
    }

    /// All machines, in order.
    pub fn machines(&self) -> &[Machine] {
        &self.machines
    }

    /// The name.
    pub fn name(&self) -> &str {
        &self.record.name
    }

    /// The directory with the lab's record, the machines' disks and consoles, and etcd's data.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The address of the lab's own namespace, where [`command`](Self::command) runs.
    pub fn address(&self) -> Ipv4Addr {
        LabNetwork::ADDRESS
    }

    /// Whether the lab remains when the process that created it ends.
    pub fn is_kept(&self) -> bool {
        self.record.owner.is_none()
    }

    /// The file with which a thread joins the lab's network (`setns`).
    pub fn network_namespace(&self) -> String {
        self.network().path()
    }

    /// A command that runs on this host, but in the lab's network. It is killed when the lab is
    /// removed.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        self.network()
            .command(&Cgroup::of(self.name(), PROGRAMS), program)
    }

    /// A command on the outside host of a lab [with a router](Lab::with_router), which has
    /// 198.51.100.2 and 2001:db8:ffff::2. [`command`](Lab::command) runs on the router itself, whose
    /// interfaces have the names of the machines.
    pub fn outside(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Cgroup::of(self.name(), PROGRAMS).command("nsenter");
        let namespace = format!("--net={}.outside", self.network_namespace());
        command.args([&namespace, "--"]).arg(program);
        command
    }

    pub(crate) fn network(&self) -> LabNetwork {
        LabNetwork::of(self.name())
    }

    /// Keeps the lab when this process ends. Only [`down`](Self::down) removes it then.
    ///
    /// # Errors
    /// The record cannot be written, or the guard does not answer.
    pub fn keep(&mut self) -> Result<()> {
        // another process owns the lab, or it is kept already
        let Some(guard) = self.guard.take() else {
            return Ok(());
        };
        self.record.owner = None;
        self.record.write()?;
        guard.release()
    }

    /// Removes the lab with its processes, namespaces, control groups and directory.
    ///
    /// # Errors
    /// Something cannot be removed; the message names it.
    pub fn down(mut self) -> Result<()> {
        self.take_down()
    }

    fn take_down(&mut self) -> Result<()> {
        let saved = evidence::save(self);
        guard::tear_down(self.name(), &self.folder)?;
        self.guard.take().map_or(Ok(()), Guard::release).and(saved)
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        // only a lab that this process owns has a guard
        if self.guard.is_none() {
            return;
        }
        if let Err(error) = self.take_down() {
            eprintln!("removing lab {}: {error:#}", self.name());
        }
    }
}

fn boot_all(machines: &[Machine]) -> Result<()> {
    for batch in machines.chunks(PARALLEL_BOOTS) {
        let booting: Vec<Booting> = batch.iter().map(Machine::start).collect::<Result<_>>()?;
        booting.into_iter().try_for_each(Booting::wait)?;
    }
    Ok(())
}
