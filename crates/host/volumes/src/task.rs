//! The work on volumes that needs all rights of root: `fleetd volume task`.
//!
//! The first line of the standard input is the task, in JSON; it may contain secrets. A task prints
//! reports, one on each line, and fails with a message on its standard error. It ends when its input is
//! closed. Every task can be interrupted at any point and repeated.
//!
//! A *session* is a connection from another machine, which a task serves on its input and output.
//!
//! | file | content |
//! |---|---|
//! | `command` | runs programs |
//! | `connect` | a task's end of a session |
//! | `prepare`, `directory`, `old` | replaces the directory of a volume; sets states aside |
//! | `writing` | opens and closes the directory for writing |
//! | `owners` | keeps the names of owners |
//! | `rsync` | copies a directory from its holder |
//! | `pool` | the image with btrfs that contains a replicated volume |
//! | `snapshots`, `subvolumes` | the snapshots in that image; the subvolumes of programs |
//! | `send`, `receive` | both ends of a session for snapshots |
//! | `source` | keeps two senders away from one snapshot |
//! | `compare`, `digest` | finds a replica that differs from its holder's data |
//! | `restic`, `backup` | a repository; makes and restores backups |
//! | `freeze` | holds the processes of units while their files are read |

mod backup;
mod command;
mod compare;
mod connect;
mod digest;
mod directory;
mod freeze;
mod old;
mod owners;
mod pool;
mod prepare;
mod receive;
mod restic;
mod rsync;
mod send;
mod snapshots;
mod source;
mod subvolumes;
mod writing;

use std::fs::{self, File};
use std::io::{self, BufRead, Read, Write};
use std::os::fd::AsFd;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use model::MachineId;
use model::volume::{Closing, OldDirectory, OldKind, OtherWriter, Replica, State, VolumeName};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use volume_plan::{Claim, Pass, Pull, Source};

pub(crate) use self::backup::{ResticTask, Store};
pub(crate) use self::command::is_installed;
pub(crate) use self::directory::History;
pub(crate) use self::freeze::Writer;
pub(crate) use self::restic::snapshots::{Listing, Snapshot};
pub(crate) use self::restic::{Location, Repository, TEST_REPOSITORY, Target};
use crate::place::{Place, Volume};
use crate::protocol::Reading;

/// The problem of a replica after [`Report::Differs`].
pub(crate) const DIFFERS: &str =
    "its data is damaged or differs from the unit's; it will be copied again";

/// Something that a task does.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Task {
    /// Succeeds if the machine can mount an image with btrfs.
    ProbeBtrfs,
    /// Changes a volume, after all earlier changes have ended.
    Change(Volume, Change, Box<History>),
    /// Inspects a volume, prepares a claim on it, frees space or deletes data.
    Upkeep(Volume, Upkeep),
    /// Reports the processes that write to a volume outside of these units.
    ListWriters(Volume, Vec<unitfile::UnitName>),
    /// Ends the writing to a volume.
    Close(Volume, Closing),
    /// Ends the writers of a volume, and reports a snapshot with all writes of this generation.
    LastSnapshot(Volume, State),
    /// Reports such a snapshot, and leaves the writers alone.
    Snapshot(Volume, State),
    /// Uses a repository.
    Restic(Box<Repository>, ResticTask),
    /// Serves a session: lets a machine read this generation of a volume.
    Send {
        volume: Volume,
        held: State,
        pass: Pass,
        reading: Reading,
        to: MachineId,
        /// Whether that machine can receive snapshots with sparse files.
        takes_holes: bool,
    },
    /// Serves a session: lets a machine copy this machine's replica, up to this generation.
    SendReplica(Volume, u64),
    /// Serves a session: tells a machine the digest of the snapshot with this generation and number.
    SendDigest(VolumeName, u64, u64),
    /// Serves a session: lets a machine use the backups on this one.
    KeepBackups,
    /// Serves a session: writes these backups to the disk.
    SyncBackups,
}

/// A step that changes the files of a volume. `volume_plan::Step` describes each variant.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Change {
    /// Copies from the holder. The duration is the time, on the holder's clock, up to which the
    /// previous pass has copied all changes ([`Report::Copied`]); zero for the first pass.
    Pull(Pull, Duration),
    Install(Claim),
    SetAside(OldKind),
    Discard,
    Pack(u64),
    Mount,
    Open,
    Relocate,
    Grow(u64),
    Unpack,
}

/// What an operator, or the age of a directory, asks of a volume.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Upkeep {
    /// Reports the replica in the image, if there is an image.
    Inspect,
    /// Prepares the data at this location to become the volume, and reports [`Report::Prepared`].
    Prepare(volume_plan::Location),
    /// Prepares an empty directory in the same way.
    PrepareEmpty,
    /// Frees space in an image that is nearly full.
    MakeRoom,
    /// Reserves all space of the image again.
    Reserve,
    /// Deletes the volume with all that belongs to it.
    Remove,
    /// Deletes all that was set aside.
    RemoveOld,
    /// Deletes these directories, whose time is over.
    Expire(Vec<OldDirectory>),
}

/// A line that a task prints.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Report {
    /// What the task is doing, for people.
    Progress(String),
    /// The copy has all changes before this time of the holder.
    Copied(Duration),
    /// What the machine has on its disk.
    Found(Replica),
    /// A snapshot that the sender has just sent or confirmed.
    Replica(Replica),
    /// A snapshot begins to arrive.
    Receiving,
    /// The next snapshot does not fit beside the newest one.
    Obstructed,
    /// The replica is as recent as the holder could make it.
    CaughtUp,
    /// The same, but the replica is being compared with the holder's data. A move waits for that.
    Comparing,
    /// Why an attempt to compare has failed.
    NotCompared(String),
    /// The replica differs from the holder's data, and needs a full copy.
    Differs,
    /// A directory is ready for a claim.
    Prepared(Source),
    /// These processes write to a volume outside of its units.
    Writers(Vec<OtherWriter>),
    /// The ID of a snapshot of restic.
    Stored(String),
    /// What a repository has.
    Listing(Listing),
    /// Why a repository fails its check.
    Damage(String),
    /// The rest of the output is a tar archive.
    Archive,
}

/// Runs `fleetd volume ARGUMENTS`. Only fleetd and its tasks use that command.
pub fn main(arguments: &[String]) -> ExitCode {
    let result = match arguments.split_first() {
        Some((verb, _)) if verb == "task" => read_task().and_then(Task::carry_out),
        Some((verb, _)) if verb == "thaw" => freeze::thaw().and_then(|()| backup::remove_scratch()),
        Some((verb, rest)) if verb == "connect" => connect::relay(rest),
        _ => Err(anyhow::anyhow!("did you mean \"fleetctl volume\"?")),
    };
    result.map_or_else(
        |error| {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

/// Reads the task from the first line of the input. It reads nothing beyond that line, because
/// another program may need the rest.
fn read_task() -> Result<Task> {
    let input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    read_line(&mut io::BufReader::with_capacity(1, input))
}

/// Makes the programs that this task starts stay in its SELinux domain, if that is the one of init
/// scripts, as in Debian's policy. rsync would otherwise be confined as a daemon, which may not run
/// `fleetd volume connect`. Only threads that are created afterwards inherit the setting.
fn keep_selinux_domain() {
    let context = fs::read_to_string("/proc/thread-self/attr/current").unwrap_or_default();
    if context.contains(":initrc_t") {
        // if the policy forbids this, a program that fails reports its own error
        _ = fs::write("/proc/thread-self/attr/exec", context);
    }
}

impl Task {
    fn carry_out(self) -> Result<()> {
        keep_selinux_domain();
        if !self.reads_input() {
            std::thread::spawn(|| {
                // exit when fleetd closes the input; systemd then ends the programs that the task
                // has started
                let _ = io::stdin().read(&mut [0]);
                std::process::exit(1);
            });
        }
        match self {
            Task::ProbeBtrfs => pool::probe(),
            Task::Change(volume, change, history) => change.carry_out(&volume, &history),
            Task::Upkeep(volume, upkeep) => {
                directory::carry_out_upkeep(&Place::find(&volume)?, upkeep)
            }
            Task::ListWriters(volume, units) => writing::list(&Place::find(&volume)?, &units),
            Task::Close(volume, closing) => writing::close(&Place::find(&volume)?, closing),
            Task::Snapshot(volume, held) => send::take_last_snapshot(&volume, held),
            Task::LastSnapshot(volume, held) => {
                writing::quiesce(&Place::find(&volume)?)?;
                send::take_last_snapshot(&volume, held)
            }
            Task::Restic(repository, task) => backup::carry_out(&repository, task),
            Task::Send {
                volume,
                held,
                pass,
                reading,
                to,
                takes_holes,
            } => {
                let place = Place::find(&volume)?;
                match reading {
                    Reading::Changes(since) => rsync::send_changes(&place, since, pass),
                    Reading::Rsync(arguments) => rsync::send(&place, &arguments),
                    Reading::Snapshots => send::follow(&volume, held, pass, &to, takes_holes),
                }
            }
            Task::SendReplica(volume, generation) => send::replica(&volume.name, generation),
            Task::SendDigest(volume, generation, number) => {
                compare::send_digest(&volume, snapshots::Snapshot { generation, number })
            }
            Task::KeepBackups => restic::keep_backups(),
            Task::SyncBackups => restic::sync_backups(),
        }
    }

    fn reads_input(&self) -> bool {
        matches!(
            self,
            Task::Send { .. }
                | Task::SendReplica(..)
                | Task::KeepBackups
                | Task::Restic(_, ResticTask::StoreDump(_))
        )
    }
}

impl Change {
    fn carry_out(self, volume: &Volume, history: &History) -> Result<()> {
        let _lock = command::lock(&volume.name)?;
        let place = Place::find(volume)?;
        match self {
            Change::Pull(pull, since) => match pull.size {
                Some(size) => receive::replicate(&place, &pull, &history.lineage, size),
                None => rsync::pull(&place, volume.layout, &pull, since),
            },
            Change::Install(claim) => directory::install(&place, claim, history),
            Change::SetAside(kind) => directory::set_aside(&place, kind, history),
            Change::Discard => directory::discard(&place, history),
            Change::Pack(size) => directory::pack(&place, size, history),
            Change::Mount => directory::mount(&place, history),
            Change::Open => writing::open(&place),
            Change::Relocate => directory::relocate(&place),
            Change::Grow(size) => pool::Pool::require(&place.name)?.grow(size),
            Change::Unpack => directory::copy_to_restored(&place, &place.directory),
        }
    }
}

fn report(report: &Report) -> Result<()> {
    write_line(&mut io::stdout(), report)
}

fn write_line(output: &mut impl Write, value: &impl Serialize) -> Result<()> {
    let mut line = serde_json::to_vec(value)?;
    line.push(b'\n');
    output.write_all(&line)?;
    Ok(output.flush()?)
}

fn read_line<T: DeserializeOwned>(input: &mut impl BufRead) -> Result<T> {
    let mut line = String::new();
    if input.read_line(&mut line)? == 0 {
        bail!("the connection has ended");
    }
    serde_json::from_str(&line).context("malformed message")
}
