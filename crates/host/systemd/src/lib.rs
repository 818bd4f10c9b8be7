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
//! when the job ends. If the connection is lost meanwhile, it resolves to [`JobResult::Lost`],
//! and [`Systemd::queued_job`] or [`Systemd::logged_start`] tell the rest. systemd orders only the
//! jobs that it has queued, so a caller with several units first takes a [`Hold`].
//!
//! **Changes.** Every change of a unit's status puts the unit into the [`ChangeQueue`]. The queue
//! holds names, not states, so that a burst of signals costs one look-up. After a lost connection
//! or a daemon-reload it reports all units as changed. [`Systemd::restarts`] may lag behind the
//! status; the unit then enters the queue again.
//!
//! **Unit files.** systemd keeps a unit in memory while it is active, has failed, or is referenced
//! by such a unit. These units keep the text that they were loaded with until [`Systemd::reload`];
//! [`Systemd::need_reload`] finds them. All others are read from disk again at their next start.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use model::run::Run;
use unitfile::UnitName;

mod change_queue;
mod connection;
mod containers;
mod control_groups;
mod dbus;
mod drop_ins;
mod error;
mod failed_dependency;
mod install;
mod job;
mod journal;
mod latest_run;
mod object_path;
mod own_job;
pub mod own_services;
mod process;
mod references;
mod shutdown_inhibitor;
mod start_outcome;
mod timer_stamp;
mod tools;

pub use change_queue::{ChangeQueue, ChangedUnits};
pub use connection::Bus;
pub use containers::ContainerUnits;
pub use control_groups::{ResourceUsage, groups_of, processes_of, running_containers};
pub use dbus::{DbusSystemd, Execution, Hold, RunEnd};
pub use drop_ins::DropIns;
pub use error::{JournalBusy, SystemdError};
pub use job::{Job, JobResult};
pub use model::Status;
pub use own_job::OwnJob;
pub use shutdown_inhibitor::ShutdownInhibitor;
pub use timer_stamp::TimerStamps;
pub use tools::{JournalQuery, Tools};

/// systemd's manager. The [crate page](crate) lists what holds for all calls.
#[async_trait]
pub trait Systemd: Debug + Send + Sync + 'static {
    /// Returns the status of each unit in `names`.
    ///
    /// systemd loads units that are not in memory, so the reply has an entry for every name. A unit
    /// without a unit file has the load state `not-found`.
    async fn status(&self, names: &[UnitName]) -> Result<BTreeMap<UnitName, Status>, SystemdError>;

    /// Queues a start job. systemd's limit for starts (`StartLimitBurst=`) does not apply.
    async fn start(&self, name: &UnitName) -> Result<Job, SystemdError>;

    /// Like [`start`](Self::start), for a unit that is not [in memory](Self::in_memory). systemd has
    /// counted no starts of it, which saves a call.
    async fn start_unknown(&self, name: &UnitName) -> Result<Job, SystemdError> {
        self.start(name).await
    }

    /// Keeps the jobs of these units from running until the result is dropped. If that fails, they
    /// run as they are queued.
    async fn hold_jobs(&self, _names: &BTreeSet<UnitName>) -> Hold {
        Hold::default()
    }

    /// Returns the job that systemd has for a unit at present, even if another client has queued it.
    async fn queued_job(&self, name: &UnitName) -> Result<Option<Job>, SystemdError>;

    /// Returns how the latest start job of a unit has ended, according to the journal. None if it has
    /// no such entry from `since` on.
    async fn logged_start(
        &self,
        name: &UnitName,
        since: SystemTime,
    ) -> Result<Option<JobResult>, JournalBusy>;

    /// Waits until the start of a unit has succeeded or failed; `job` is its start job.
    ///
    /// The start job of a service with `Type=simple` or `exec` ends before the program has done
    /// anything. If such a service fails within 100 ms, its start counts as failed. The result of a
    /// failed start includes the reason.
    async fn start_outcome(&self, _name: &UnitName, job: Job) -> JobResult {
        job.result().await
    }

    /// Returns how often systemd has restarted the services in `names` because of `Restart=` since
    /// they were last started by a client. Those that it has not restarted are left out.
    async fn restarts(&self, names: &[UnitName]) -> Result<BTreeMap<UnitName, u32>, SystemdError>;

    /// Whether a process of a service has failed since its latest start.
    async fn has_crashed(&self, _name: &UnitName) -> bool {
        false
    }

    /// Returns the dependency with which a failed service was stopped. A service fails if it answers
    /// SIGTERM with an error, as `docker run` does. None if the service has failed by itself.
    async fn failed_stop_cause(&self, _name: &UnitName) -> Option<UnitName> {
        None
    }

    /// Returns what the unit file of a running service does not say about its processes.
    async fn execution(&self, _name: &UnitName) -> Result<Execution, SystemdError> {
        Ok(Execution::default())
    }

    /// Returns how the main process of a service has ended, as a shell reports it: 128 is added to a
    /// signal. None if the process has not ended.
    async fn exit_status(&self, _name: &UnitName) -> Result<Option<u8>, SystemdError> {
        Ok(None)
    }

    /// Returns how the latest runs of units ended, or why systemd did not start them. Each unit
    /// comes with a time, and its earlier runs are ignored. Units that are up, have failed, or are
    /// about to start are left out.
    ///
    /// systemd remembers the run of a unit that was [started](Systemd::start) over the present
    /// connection, until this method has returned it.
    async fn endings(
        &self,
        units: &BTreeMap<UnitName, SystemTime>,
    ) -> Result<BTreeMap<UnitName, RunEnd>, SystemdError>;

    /// Makes systemd remember how the runs of these units end, as for units that were started over
    /// the present connection.
    async fn remember(&self, _names: &[UnitName]) {}

    /// Returns since when each of the units has the active state in its status. Units that have
    /// never been active are left out.
    async fn state_times(
        &self,
        units: &BTreeMap<UnitName, Status>,
    ) -> Result<BTreeMap<UnitName, SystemTime>, SystemdError>;

    /// Returns the line of the journal that explains why a unit has failed, or was restarted, after
    /// it was started at `started_at`. None if there is no such line.
    async fn explain_failure(&self, _name: &UnitName, _started_at: SystemTime) -> Option<String> {
        None
    }

    /// Whether the journal says that runs of a service have ended since `started_at`, and that none of
    /// them has failed.
    async fn has_only_exited_cleanly(&self, _name: &UnitName, _started_at: SystemTime) -> bool {
        false
    }

    /// Returns the latest run of each service in `names`, without its last line. Services that have
    /// not run since systemd loaded them are left out.
    async fn latest_runs(
        &self,
        _names: &[UnitName],
    ) -> Result<BTreeMap<UnitName, Run>, SystemdError> {
        Ok(BTreeMap::new())
    }

    /// Returns the run of a service that began at the start of `period` and ended within it, according
    /// to the journal. The times are those of [`Run`].
    async fn logged_run(&self, _name: &UnitName, _period: Range<u64>) -> Option<Run> {
        None
    }

    /// Returns the last line that a service has logged in a run that has ended.
    async fn last_line(&self, _name: &UnitName, _run: &Run) -> Option<String> {
        None
    }

    /// Returns the stamps of timers with `Persistent=yes`; none if systemd keeps none.
    fn timer_stamps(&self) -> Option<TimerStamps> {
        None
    }

    /// Queues a stop job. For a unit that systemd does not know, the job has already succeeded.
    async fn stop(&self, name: &UnitName) -> Result<Job, SystemdError>;

    /// Queues a restart of a unit that is up, as `systemctl try-restart` does. systemd's limit for
    /// starts does not apply.
    async fn try_restart(&self, name: &UnitName) -> Result<(), SystemdError>;

    /// Queues a reload of an active unit, as `systemctl reload` does.
    async fn reload_unit(&self, name: &UnitName) -> Result<Job, SystemdError>;

    /// Sends SIGKILL to the processes of a unit. Unlike a stop job, this leaves the units that require
    /// it running.
    async fn kill(&self, _name: &UnitName) -> Result<(), SystemdError> {
        Ok(())
    }

    /// Resets the `failed` state of a unit, so that systemd can remove the unit from memory.
    async fn reset_failed(&self, name: &UnitName) -> Result<(), SystemdError>;

    /// Reads all unit files again (daemon-reload).
    ///
    /// This is expensive: with 1,000 units systemd answers nothing for about two seconds.
    async fn reload(&self) -> Result<(), SystemdError>;

    /// Returns the units in `names` whose unit file has changed since systemd loaded it
    /// (`NeedDaemonReload`). Loads no unit.
    async fn need_reload(&self, names: &[UnitName]) -> Result<BTreeSet<UnitName>, SystemdError>;

    /// Returns the status of those units in `names` that systemd has in memory, with one call. Loads no
    /// unit, and finds none by an alias.
    async fn in_memory(
        &self,
        names: &[UnitName],
    ) -> Result<BTreeMap<UnitName, Status>, SystemdError>;

    /// Whether a unit in memory has this name, even as an alias. Loads no unit.
    async fn knows_name(&self, name: &UnitName) -> Result<bool, SystemdError> {
        Ok(self
            .in_memory(std::slice::from_ref(name))
            .await?
            .contains_key(name))
    }

    /// Returns the instances of a template that systemd has in memory. Loads no unit.
    async fn instances(
        &self,
        template: &UnitName,
    ) -> Result<BTreeMap<UnitName, Status>, SystemdError>;

    /// Creates the links that the `[Install]` sections of `names` ask for, and returns those that
    /// are new. They disappear at a reboot, as with `systemctl enable --runtime`.
    async fn enable(&self, names: &[UnitName]) -> Result<Vec<PathBuf>, SystemdError>;

    /// Removes the links that [`Systemd::enable`] and [`Systemd::link`] created.
    async fn disable(&self, names: &[UnitName]) -> Result<(), SystemdError>;

    /// Links unit files from outside of the [unit path](Systemd::unit_path) into it, until the next
    /// reboot.
    async fn link(&self, files: &[PathBuf]) -> Result<(), SystemdError>;

    /// Returns the time since the boot of the machine, including suspensions. It never waits for systemd.
    fn uptime(&self) -> Duration;

    /// Returns the directories in which systemd looks for unit files.
    async fn unit_path(&self) -> Result<Vec<PathBuf>, SystemdError>;

    /// Returns the queue of changed units. It has one consumer: entries are removed when they are
    /// read.
    fn changes(&self) -> Arc<ChangeQueue>;
}

/// The pattern of all instances of a template. In the patterns of systemd and journalctl, a backslash
/// stands for itself.
fn instance_pattern(template: &UnitName) -> String {
    format!("{}@*.{}", template.prefix(), template.suffix())
}
