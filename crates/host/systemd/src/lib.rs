//! systemd's manager as the agent uses it: jobs, unit status, daemon-reload and `[Install]` links.
//!
//! [`Systemd`] is the interface. It has two implementations:
//!
//! - [`DbusSystemd`] calls the manager over D-Bus (org.freedesktop.systemd1(5)). It reconnects by
//!   itself.
//! - `FakeSystemd` of the crate `fake-systemd` follows the same rules in memory, for tests.
//!
//! `tests/conformance` runs one suite against both, and compares them on generated sequences of
//! operations.
//!
//! [`Tools`] runs `journalctl` and `systemctl status` for people.
//!
//! # Guarantees
//!
//! **Calls.** Calls may be made concurrently; systemd receives them in the order in which their
//! futures are first polled. A call either takes effect or returns a [`SystemdError`]. With
//! [`SystemdError::Unreachable`] it may have taken effect: ask for the unit's
//! [status](Systemd::status).
//!
//! **Jobs.** [`Systemd::start`] and [`Systemd::stop`] return as soon as the job is queued, and
//! replace a conflicting job (mode `replace`, as systemctl does). The returned [`Job`] resolves
//! when the job ends. If the connection is lost meanwhile, it resolves to [`JobResult::Lost`].
//!
//! **Changes.** Every change of a unit's status puts the unit into the [`ChangeQueue`]. The queue
//! holds names, not states, so that a burst of signals costs one look-up. After a lost connection
//! or a daemon-reload it reports all units as changed.
//!
//! **Unit files.** systemd keeps a unit in memory while it is active, has failed, or is referenced
//! by such a unit. These units keep the text that they were loaded with until [`Systemd::reload`];
//! [`Systemd::need_reload`] finds them. All others are read from disk again at their next start.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use model::Ending;
use model::run::Run;
use tokio::time::Instant;
use unitfile::UnitName;

mod change_queue;
mod connection;
mod control_groups;
mod dbus;
mod drop_ins;
mod ending;
mod error;
mod execution;
mod failed_dependency;
mod install;
mod job;
mod journal;
mod latest_run;
mod lease_timer;
mod object_path;
mod own_job;
mod process;
mod references;
mod shutdown_inhibitor;
mod start_outcome;
mod timer_stamp;
mod tools;

pub use change_queue::{ChangeQueue, ChangedUnits};
pub use connection::Bus;
pub use control_groups::{ResourceUsage, kill_processes};
pub use dbus::DbusSystemd;
pub use drop_ins::DropIns;
pub use error::SystemdError;
pub use execution::Execution;
pub use job::{Job, JobResult};
pub use lease_timer::{LEASE_END_SERVICE, LEASE_GUARD_SERVICE, LEASE_TARGET, LeaseClock};
pub use model::Status;
pub use own_job::OwnJob;
pub use shutdown_inhibitor::ShutdownInhibitor;
pub use timer_stamp::TimerStamps;
pub use tools::{JournalQuery, Tools};

/// systemd's manager. The [crate page](crate) lists what holds for all calls.
pub trait Systemd: Send + Sync + 'static {
    /// Returns the status of each unit in `names`.
    ///
    /// systemd loads units that are not in memory, so the reply has an entry for every name. A unit
    /// without a unit file has the load state `not-found`.
    fn status(&self, names: &[UnitName]) -> impl Reply<BTreeMap<UnitName, Status>>;

    /// Queues a start job. systemd's limit for starts (`StartLimitBurst=`) does not apply.
    fn start(&self, name: &UnitName) -> impl Reply<Job>;

    /// Waits until the start of a unit has succeeded or failed; `job` is its start job.
    ///
    /// The start job of a service with `Type=simple` or `exec` ends before the program has done
    /// anything. If such a service fails within 100 ms, its start counts as failed. The result of a
    /// failed start includes the reason.
    fn start_outcome(&self, _name: &UnitName, job: Job) -> impl Future<Output = JobResult> + Send {
        job.result()
    }

    /// Returns how often systemd has restarted the services in `names` because of `Restart=` since
    /// they were last started by a client. Those that it has not restarted are left out.
    fn restarts(&self, names: &[UnitName]) -> impl Reply<BTreeMap<UnitName, u32>>;

    /// Whether a process of a service has failed since its latest start.
    fn has_crashed(&self, _name: &UnitName) -> impl Future<Output = bool> + Send {
        std::future::ready(false)
    }

    /// Returns what the unit file of a running service does not say about its processes.
    fn execution(&self, _name: &UnitName) -> impl Reply<Execution> {
        std::future::ready(Ok(Execution::default()))
    }

    /// Returns how the main process of a service has ended, as a shell reports it: 128 is added to a
    /// signal. None if the process has not ended.
    fn exit_status(&self, _name: &UnitName) -> impl Reply<Option<u8>> {
        std::future::ready(Ok(None))
    }

    /// Returns how the latest runs of units ended, or why systemd did not start them. Units that are
    /// up, have failed, or are about to start are left out.
    ///
    /// systemd remembers it for units that were [started](Systemd::start) over the present
    /// connection, until this method has returned it.
    fn endings(&self, names: &[UnitName]) -> impl Reply<BTreeMap<UnitName, Ending>>;

    /// Makes systemd remember how the runs of these units end, as for units that were started over
    /// the present connection.
    fn remember(&self, _names: &[UnitName]) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Returns since when each of the units has the active state in its status. Units that have
    /// never been active are left out.
    fn state_times(
        &self,
        units: &BTreeMap<UnitName, Status>,
    ) -> impl Reply<BTreeMap<UnitName, SystemTime>>;

    /// Returns the line of the journal that explains why a unit has failed, or was restarted, after
    /// it was started at `started_at`. None if there is no such line.
    fn explain_failure(
        &self,
        _name: &UnitName,
        _started_at: SystemTime,
    ) -> impl Future<Output = Option<String>> + Send {
        std::future::ready(None)
    }

    /// Whether the journal says that runs of a service have ended since `started_at`, and that none of
    /// them has failed.
    fn has_only_exited_cleanly(
        &self,
        _name: &UnitName,
        _started_at: SystemTime,
    ) -> impl Future<Output = bool> + Send {
        std::future::ready(false)
    }

    /// Returns the latest run of each service in `names`, without its last line. Services that have
    /// not run since systemd loaded them are left out.
    fn latest_runs(&self, _names: &[UnitName]) -> impl Reply<BTreeMap<UnitName, Run>> {
        std::future::ready(Ok(BTreeMap::new()))
    }

    /// Returns the run of a service that began at the start of `period` and ended within it, according
    /// to the journal. The times are those of [`Run`].
    fn logged_run(
        &self,
        _name: &UnitName,
        _period: Range<u64>,
    ) -> impl Future<Output = Option<Run>> + Send {
        std::future::ready(None)
    }

    /// Returns the last line that a service has logged in a run that has ended.
    fn last_line(
        &self,
        _name: &UnitName,
        _run: &Run,
    ) -> impl Future<Output = Option<String>> + Send {
        std::future::ready(None)
    }

    /// Returns the stamps of timers with `Persistent=yes`; none if systemd keeps none.
    fn timer_stamps(&self) -> Option<TimerStamps> {
        None
    }

    /// Queues a stop job. For a unit that systemd does not know, the job has already succeeded.
    fn stop(&self, name: &UnitName) -> impl Reply<Job>;

    /// Queues a restart of a unit that is up, as `systemctl try-restart` does. systemd's limit for
    /// starts does not apply.
    fn try_restart(&self, name: &UnitName) -> impl Reply<()>;

    /// Queues a reload of an active unit, as `systemctl reload` does.
    fn reload_unit(&self, name: &UnitName) -> impl Reply<Job>;

    /// Sends SIGKILL to the processes of a unit. Unlike a stop job, this leaves the units that require
    /// it running.
    fn kill(&self, _name: &UnitName) -> impl Reply<()> {
        std::future::ready(Ok(()))
    }

    /// Resets the `failed` state of a unit, so that systemd can remove the unit from memory.
    fn reset_failed(&self, name: &UnitName) -> impl Reply<()>;

    /// Reads all unit files again (daemon-reload).
    ///
    /// This is expensive: with 1,000 units systemd answers nothing for about two seconds.
    fn reload(&self) -> impl Reply<()>;

    /// Returns the units in `names` whose unit file has changed since systemd loaded it
    /// (`NeedDaemonReload`). Loads no unit.
    fn need_reload(&self, names: &[UnitName]) -> impl Reply<BTreeSet<UnitName>>;

    /// Returns the units in `names` that systemd has in memory. Loads no unit.
    fn in_memory(&self, names: &[UnitName]) -> impl Reply<BTreeSet<UnitName>>;

    /// Returns the instances of a template that systemd has in memory. Loads no unit.
    fn instances(&self, template: &UnitName) -> impl Reply<BTreeMap<UnitName, Status>>;

    /// Creates the links that the `[Install]` sections of `names` ask for, and returns those that
    /// are new. They disappear at a reboot, as with `systemctl enable --runtime`.
    fn enable(&self, names: &[UnitName]) -> impl Reply<Vec<PathBuf>>;

    /// Removes the links that [`Systemd::enable`] and [`Systemd::link`] created.
    fn disable(&self, names: &[UnitName]) -> impl Reply<()>;

    /// Links unit files from outside of the [unit path](Systemd::unit_path) into it, until the next
    /// reboot.
    fn link(&self, files: &[PathBuf]) -> impl Reply<()>;

    /// Makes systemd stop all units that require [`LEASE_TARGET`] at the time `until`, even if this
    /// process is dead or frozen by then. Replaces the time of the previous call, and starts the
    /// target.
    ///
    /// Returns true if no timer was running, or if it elapsed before this call: the units may have
    /// been stopped. If `until` has passed when systemd handles the call, the target does not stay
    /// active.
    fn arm_lease_timer(&self, until: Instant) -> impl Reply<bool>;

    /// Returns the directories in which systemd looks for unit files.
    fn unit_path(&self) -> impl Reply<Vec<PathBuf>>;

    /// Returns the queue of changed units. It has one consumer: entries are removed when they are
    /// read.
    fn changes(&self) -> Arc<ChangeQueue>;
}

/// The pattern of all instances of a template, as systemd and journalctl understand it.
fn instance_pattern(template: &UnitName) -> String {
    let prefix = template.prefix().replace('\\', r"\\");
    format!("{prefix}@*.{}", template.suffix())
}

/// The future of a call to systemd.
pub trait Reply<T>: Future<Output = Result<T, SystemdError>> + Send {}

impl<T, F: Future<Output = Result<T, SystemdError>> + Send> Reply<T> for F {}
