//! Calls systemd's manager over D-Bus (org.freedesktop.systemd1(5)).

pub(crate) mod ending;
mod execution;
mod hold;
mod job_calls;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use async_trait::async_trait;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use model::ActiveState;
use model::run::Run;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{Mutex, Semaphore};
use unitfile::UnitName;
use zbus::wire::Type;
use zbus::{Message, OwnedObjectPath, OwnedVariant};

use crate::connection::{self, Bus, BusConnection, MANAGER, MANAGER_PATH, SYSTEMD};
use crate::journal::{self, Subject};
use crate::references::References;
use crate::{
    ChangeQueue, Job, JobResult, Status, Systemd, SystemdError, TimerStamps, instance_pattern,
    object_path,
};

pub use ending::RunEnd;
pub use execution::Execution;
pub use hold::Hold;

/// Maximum number of concurrent start and stop calls. They keep PID 1 busy, and other clients still
/// get replies in between.
const MAX_JOB_CALLS: usize = 64;

/// Maximum number of concurrent calls. dbus-daemon refuses the 129th call that waits for a reply
/// (`max_replies_per_connection` in dbus-daemon(1)).
const MAX_CALLS: usize = 100;

/// Maximum number of concurrent searches in the journal.
const MAX_JOURNAL_READERS: usize = 2;

pub(crate) const UNIT: &str = "org.freedesktop.systemd1.Unit";
pub(crate) const SERVICE: &str = "org.freedesktop.systemd1.Service";
pub(crate) const PROPERTIES: &str = "org.freedesktop.DBus.Properties";
/// The job mode of systemctl: a new job replaces a conflicting one.
pub(crate) const REPLACE: &str = "replace";

/// A systemd instance on its bus. A lost connection is re-established in the background.
#[derive(Debug)]
pub struct DbusSystemd {
    connection: Arc<BusConnection>,
    signal_handler: tokio::task::JoinHandle<()>,
    job_calls: Semaphore,
    calls: Semaphore,
    pub(crate) journal_readers: Semaphore,
    /// The version of systemd, and the connection over which it was read. systemd leaves the bus when
    /// it is upgraded.
    pub(crate) version: Mutex<Option<(String, u32)>>,
}

#[async_trait]
impl Systemd for DbusSystemd {
    async fn status(&self, names: &[UnitName]) -> Result<BTreeMap<UnitName, Status>, SystemdError> {
        let rows: Vec<UnitRow> = self
            .call_manager("ListUnitsByNames", &as_strs(names))
            .await?;
        // systemd answers in this order, with the primary name of a unit that has several
        let status = rows.into_iter().map(UnitRow::into_status);
        Ok(names.iter().cloned().zip(status).collect())
    }

    async fn start(&self, name: &UnitName) -> Result<Job, SystemdError> {
        let resets_limit = true;
        self.queue_start(name, resets_limit).await
    }

    async fn start_unknown(&self, name: &UnitName) -> Result<Job, SystemdError> {
        let resets_limit = false;
        self.queue_start(name, resets_limit).await
    }

    async fn hold_jobs(&self, names: &BTreeSet<UnitName>) -> Hold {
        let held = self.connection.repeat_after_loss(|| self.hold(names)).await;
        held.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot order the units that change together");
            Hold::default()
        })
    }

    async fn queued_job(&self, name: &UnitName) -> Result<Option<Job>, SystemdError> {
        self.find_job(name).await
    }

    async fn logged_start(
        &self,
        name: &UnitName,
        since: SystemTime,
    ) -> Result<Option<JobResult>, crate::JournalBusy> {
        // the semaphore is never closed
        let _permit = self.journal_readers.acquire().await.ok();
        journal::logged_start(self.bus(), name, since).await
    }

    async fn start_outcome(&self, name: &UnitName, job: Job) -> JobResult {
        self.wait_for_start(name, job).await
    }

    async fn restarts(&self, names: &[UnitName]) -> Result<BTreeMap<UnitName, u32>, SystemdError> {
        let calls = names.iter().cloned().map(|name| async move {
            let signalled = self.references().signalled_run(&name);
            let restarts = match signalled {
                Some(service) => service.restarts,
                None => self.read_restarts(&name).await?,
            };
            Ok((restarts > 0).then_some((name, restarts)))
        });
        collect_concurrently(calls).await
    }

    async fn has_crashed(&self, name: &UnitName) -> bool {
        let path = object_path::path_of_unit(name.as_str());
        let result = self.property::<String>(&path, SERVICE, "Result").await;
        result.is_ok_and(|result| result != "success")
    }

    async fn failed_stop_cause(&self, name: &UnitName) -> Option<UnitName> {
        self.read_failed_stop_cause(name).await.ok()?
    }

    async fn execution(&self, name: &UnitName) -> Result<Execution, SystemdError> {
        self.read_execution(name).await
    }

    async fn exit_status(&self, name: &UnitName) -> Result<Option<u8>, SystemdError> {
        self.read_exit_status(name).await
    }

    async fn endings(
        &self,
        units: &BTreeMap<UnitName, SystemTime>,
    ) -> Result<BTreeMap<UnitName, RunEnd>, SystemdError> {
        let calls = units.clone().into_iter().map(|(name, since)| async move {
            let ending = self.ending(&name, since).await?;
            Ok(ending.map(|ending| (name, ending)))
        });
        collect_concurrently(calls).await
    }

    async fn remember(&self, names: &[UnitName]) {
        let calls = names.iter().cloned().map(|name| async move {
            let is_referenced = self.references().contains(&name);
            if !is_referenced {
                self.add_reference(&name).await;
            }
        });
        stream::iter(calls)
            .buffer_unordered(MAX_JOB_CALLS)
            .collect::<()>()
            .await;
    }

    async fn state_times(
        &self,
        units: &BTreeMap<UnitName, Status>,
    ) -> Result<BTreeMap<UnitName, SystemTime>, SystemdError> {
        let calls = units.clone().into_iter().map(|(name, status)| async move {
            let time = self.state_time(&name, status.active_state()).await?;
            Ok(time.map(|time| (name, time)))
        });
        collect_concurrently(calls).await
    }

    async fn explain_failure(&self, name: &UnitName, started_at: SystemTime) -> Option<String> {
        self.explain(name, Subject::FailedRun(started_at)).await
    }

    async fn has_only_exited_cleanly(&self, name: &UnitName, started_at: SystemTime) -> bool {
        journal::has_only_exited_cleanly(self.bus(), name, started_at).await
    }

    async fn latest_runs(
        &self,
        names: &[UnitName],
    ) -> Result<BTreeMap<UnitName, Run>, SystemdError> {
        let calls = names.iter().cloned().map(|name| async move {
            let run = self.latest_run(&name).await?;
            Ok(run.map(|run| (name, run)))
        });
        collect_concurrently(calls).await
    }

    async fn logged_run(&self, name: &UnitName, period: Range<u64>) -> Option<Run> {
        journal::logged_run(self.bus(), name, period).await
    }

    async fn last_line(&self, name: &UnitName, run: &Run) -> Option<String> {
        journal::last_line(self.bus(), name, run).await
    }

    fn timer_stamps(&self) -> Option<TimerStamps> {
        TimerStamps::of(self.bus())
    }

    async fn stop(&self, name: &UnitName) -> Result<Job, SystemdError> {
        self.queue_stop(name).await
    }

    async fn try_restart(&self, name: &UnitName) -> Result<(), SystemdError> {
        self.queue_restart(name).await
    }

    async fn reload_unit(&self, name: &UnitName) -> Result<Job, SystemdError> {
        self.queue_job("ReloadUnit", name).await
    }

    async fn kill(&self, name: &UnitName) -> Result<(), SystemdError> {
        const SIGKILL: i32 = 9;
        self.call_manager("KillUnit", &(name.as_str(), "all", SIGKILL))
            .await
    }

    async fn reset_failed(&self, name: &UnitName) -> Result<(), SystemdError> {
        let unit = name.as_str();
        let ((), reset) = tokio::join!(
            self.remove_reference(name),
            self.call_manager("ResetFailedUnit", &unit),
        );
        match reset {
            Err(error) if error.is_no_such_unit() => Ok(()),
            reset => reset,
        }
    }

    async fn reload(&self) -> Result<(), SystemdError> {
        self.call_manager("Reload", &()).await
    }

    async fn need_reload(&self, names: &[UnitName]) -> Result<BTreeSet<UnitName>, SystemdError> {
        let calls = names.iter().cloned().map(|name| async move {
            let needs_reload = self.needs_reload(&name).await?;
            Ok(needs_reload.then_some(name))
        });
        collect_concurrently(calls).await
    }

    async fn in_memory(
        &self,
        names: &[UnitName],
    ) -> Result<BTreeMap<UnitName, Status>, SystemdError> {
        self.list_matching(&as_strs(names)).await
    }

    async fn knows_name(&self, name: &UnitName) -> Result<bool, SystemdError> {
        Ok(self.object_path(name).await?.is_some())
    }

    async fn instances(
        &self,
        template: &UnitName,
    ) -> Result<BTreeMap<UnitName, Status>, SystemdError> {
        self.list_matching(&[&instance_pattern(template)]).await
    }

    async fn enable(&self, names: &[UnitName]) -> Result<Vec<PathBuf>, SystemdError> {
        self.create_links(names).await
    }

    async fn disable(&self, names: &[UnitName]) -> Result<(), SystemdError> {
        self.remove_links(names).await
    }

    async fn link(&self, files: &[PathBuf]) -> Result<(), SystemdError> {
        self.link_files(files).await
    }

    fn uptime(&self) -> std::time::Duration {
        os::time::boot_time()
    }

    async fn unit_path(&self) -> Result<Vec<PathBuf>, SystemdError> {
        let directories: Vec<String> = self.property(MANAGER_PATH, MANAGER, "UnitPath").await?;
        Ok(directories.into_iter().map(PathBuf::from).collect())
    }

    fn changes(&self) -> Arc<ChangeQueue> {
        Arc::clone(&self.connection.changes)
    }
}

impl DbusSystemd {
    /// Connects to the systemd instance on `bus`. Fails if it cannot be reached now.
    #[boxed::future]
    pub async fn connect(bus: Bus) -> Result<DbusSystemd, SystemdError> {
        let operation = "Subscribe";
        let (connection, signal_handler) = connection::open(bus)
            .await
            .map_err(|source| SystemdError::Unreachable { operation, source })?;
        Ok(DbusSystemd {
            connection,
            signal_handler,
            job_calls: Semaphore::new(MAX_JOB_CALLS),
            calls: Semaphore::new(MAX_CALLS),
            journal_readers: Semaphore::new(MAX_JOURNAL_READERS),
            version: Mutex::default(),
        })
    }

    pub(crate) fn bus(&self) -> Bus {
        self.connection.bus
    }

    pub(crate) fn shared_connection(&self) -> Arc<BusConnection> {
        Arc::clone(&self.connection)
    }

    pub(crate) fn references(&self) -> parking_lot::MutexGuard<'_, References> {
        self.connection.references.lock()
    }

    /// Returns the unique name of the connection; none if there is no connection.
    pub(crate) fn connection_name(&self) -> Option<String> {
        let connection = self.connection.get("GetNameOwner").ok()?;
        Some(connection.unique_name()?.to_string())
    }

    /// Returns the units in memory whose primary name matches a pattern. A name matches only itself.
    async fn list_matching(
        &self,
        patterns: &[&str],
    ) -> Result<BTreeMap<UnitName, Status>, SystemdError> {
        // without a pattern, systemd would list all units
        if patterns.is_empty() {
            return Ok(BTreeMap::new());
        }
        let all_states: &[&str] = &[];
        let rows: Vec<UnitRow> = self
            .call_manager("ListUnitsByPatterns", &(all_states, patterns))
            .await?;
        let named = rows.into_iter().filter_map(|row| {
            let name = UnitName::parse(&row.name).ok()?;
            Some((name, row.into_status()))
        });
        Ok(named.collect())
    }

    /// Returns since when a unit has this active state, as `systemctl status` does; none if it has
    /// never been active.
    async fn state_time(
        &self,
        name: &UnitName,
        active_state: ActiveState,
    ) -> Result<Option<SystemTime>, SystemdError> {
        let property = match active_state {
            ActiveState::Active => "ActiveEnterTimestamp",
            ActiveState::Activating | ActiveState::Restarting => "InactiveExitTimestamp",
            ActiveState::Deactivating => "ActiveExitTimestamp",
            ActiveState::Inactive | ActiveState::Failed => "InactiveEnterTimestamp",
        };
        let path = object_path::path_of_unit(name.as_str());
        match self.property::<u64>(&path, UNIT, property).await {
            Ok(0) | Err(SystemdError::Refused { .. }) => Ok(None),
            Ok(micros) => Ok(Some(UNIX_EPOCH + Duration::from_micros(micros))),
            Err(error) => Err(error),
        }
    }

    async fn needs_reload(&self, name: &UnitName) -> Result<bool, SystemdError> {
        let Some(unit) = self.object_path(name).await? else {
            return Ok(false);
        };
        match self.property(&unit, UNIT, "NeedDaemonReload").await {
            // systemd has removed the unit from memory since the previous call
            Err(SystemdError::Refused { .. }) => Ok(false),
            needs_reload => needs_reload,
        }
    }

    /// Returns the object path of a unit; none if systemd does not have it in memory.
    async fn object_path(&self, name: &UnitName) -> Result<Option<OwnedObjectPath>, SystemdError> {
        match self.call_manager("GetUnit", &name.as_str()).await {
            Ok(path) => Ok(Some(path)),
            Err(error) if error.is_no_such_unit() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reads a property of the object at `path`.
    pub(crate) async fn property<T>(
        &self,
        path: &str,
        interface: &str,
        name: &'static str,
    ) -> Result<T, SystemdError>
    where
        T: TryFrom<OwnedVariant, Error: Into<zbus::Error>>,
    {
        let value: OwnedVariant = self
            .call(path, PROPERTIES, "Get", &(interface, name))
            .await?;
        T::try_from(value).map_err(|source| SystemdError::MalformedReply {
            operation: name,
            source: source.into(),
        })
    }

    /// Waits until systemd has been unreachable for `time`.
    pub async fn unreachable_for(&self, time: Duration) {
        self.connection.lost_for(time).await;
    }

    /// Calls a method of the manager.
    pub(crate) async fn call_manager<T>(
        &self,
        method: &'static str,
        arguments: &(impl Serialize + Type + Sync),
    ) -> Result<T, SystemdError>
    where
        T: DeserializeOwned + Type,
    {
        self.call(MANAGER_PATH, MANAGER, method, arguments).await
    }

    /// Calls a method that may be repeated, even across a daemon-reexec.
    pub(crate) async fn call<T>(
        &self,
        path: &str,
        interface: &str,
        method: &'static str,
        arguments: &(impl Serialize + Type + Sync),
    ) -> Result<T, SystemdError>
    where
        T: DeserializeOwned + Type,
    {
        let call = || self.call_once(path, interface, method, arguments);
        self.connection.repeat_after_loss(call).await
    }

    /// Calls a method whose effect belongs to one connection, such as a job or a reference.
    pub(crate) async fn call_once<T>(
        &self,
        path: &str,
        interface: &str,
        method: &'static str,
        arguments: &(impl Serialize + Type + Sync),
    ) -> Result<T, SystemdError>
    where
        T: DeserializeOwned + Type,
    {
        // the semaphore is never closed
        let _permit = self.calls.acquire().await.ok();
        let reply: Message = self
            .connection
            .get(method)?
            .call_method(Some(SYSTEMD), path, Some(interface), method, arguments)
            .await
            .map_err(|error| SystemdError::from_call(method, error))?;
        reply
            .body()
            .deserialize()
            .map_err(|source| SystemdError::MalformedReply {
                operation: method,
                source,
            })
    }
}

impl Drop for DbusSystemd {
    fn drop(&mut self) {
        self.signal_handler.abort();
    }
}

/// Runs many calls at a time, and collects what they return.
async fn collect_concurrently<T, C, F>(calls: impl Iterator<Item = F>) -> Result<C, SystemdError>
where
    C: Default + Extend<T>,
    F: Future<Output = Result<Option<T>, SystemdError>>,
{
    stream::iter(calls)
        .buffer_unordered(MAX_JOB_CALLS)
        .try_filter_map(|found| async move { Ok(found) })
        .try_collect()
        .await
}

/// A row of `ListUnitsByNames` and `ListUnitsByPatterns`.
#[derive(serde::Deserialize, Type)]
pub(crate) struct UnitRow {
    pub(crate) name: String,
    _description: String,
    load: String,
    pub(crate) active: String,
    sub: String,
    _following: String,
    _path: OwnedObjectPath,
    _job_id: u32,
    pub(crate) job_type: String,
    job_path: OwnedObjectPath,
}

impl UnitRow {
    fn into_status(self) -> Status {
        Status {
            load: self.load,
            active: self.active,
            sub: self.sub,
            starting: matches!(self.job_type.as_str(), "start" | "restart"),
            stopping: self.job_type == "stop",
        }
    }
}

pub(crate) fn as_strs(names: &[UnitName]) -> Vec<&str> {
    names.iter().map(UnitName::as_str).collect()
}
