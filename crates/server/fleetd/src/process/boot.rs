//! The first start of fleetd after a boot, which may take several attempts.
//!
//! An attempt may fail, or wait for the store, before it gets as far as the agent. The machine then
//! starts its global and sticky units all the same, after the delay that an agent would wait for the
//! records. The only machine of a cluster does better: see `embedded_store::only_machine`.

use std::convert::Infallible;
use std::time::Duration;

use os::state_file::StateFile;
use os::time::boot_time;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::Process;
use crate::config::Config;
use crate::daemon::{ISOLATION_DELAY, Shutdown, TaskGroup};
use crate::registry_connection;

/// How long the starts may keep fleetd from its next attempt. systemd continues them without it.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// A boot whose fleetd has not got as far as its agent yet.
#[derive(Serialize, Deserialize)]
enum Boot {
    /// The first attempt began at this uptime.
    Waiting(Duration),
    StartedAlone,
}

impl Process {
    fn boot(&self) -> StateFile<Boot> {
        StateFile::public(self.paths.directories.marks.with_file_name("boot.json"))
    }

    /// Whether fleetd has not run since the machine booted.
    pub(super) fn is_first_start(&self) -> bool {
        // the agent creates the directory, and a reboot deletes it
        !self.paths.directories.marks.exists() || self.boot().exists()
    }

    pub(super) fn begin_attempt(&self) {
        if self.is_first_start() && !self.boot().exists() {
            log_failure(self.boot().write(&Boot::Waiting(boot_time())));
        }
    }

    /// Call this when the agent runs.
    pub(super) fn end_boot(&self) {
        log_failure(self.boot().remove());
    }

    /// Returns the time until the units start alone; none if they will not.
    fn time_until_alone(&self) -> Option<Duration> {
        match self.boot().get()? {
            Boot::Waiting(since) => Some((since + ISOLATION_DELAY).saturating_sub(boot_time())),
            Boot::StartedAlone => None,
        }
    }

    /// Starts the units alone when that is due. Run this while an attempt waits.
    pub(super) async fn start_alone_in_time(&self, config: &Config) -> Infallible {
        if let Some(time) = self.time_until_alone() {
            sleep(time).await;
            self.start_alone_if_due(config).await;
        }
        std::future::pending().await
    }

    /// Starts the units alone if that is due. Call this after an attempt has failed.
    pub(super) async fn start_alone_if_due(&self, config: &Config) {
        if self.time_until_alone() != Some(Duration::ZERO) {
            return;
        }
        match self.start_alone(config).await {
            Ok(()) => log_failure(self.boot().write(&Boot::StartedAlone)),
            Err(error) => tracing::error!("cannot start units without the cluster: {error:#}"),
        }
    }

    /// Runs a daemon without records and without an API, until it has started the units.
    #[boxed::future]
    async fn start_alone<'a>(&'a self, config: &'a Config) -> anyhow::Result<()> {
        let machine = self.describe_machine(config)?;
        let id = machine.id.clone();
        if !agent::has_units_to_start_alone(&self.paths.directories, &id) {
            return Ok(());
        }
        let records = (registry_connection::unreachable().await?, None);
        let dns_tasks = TaskGroup::default();
        let started = self.start_daemon(config, machine, records, None, &dns_tasks, Vec::new());
        let (daemon, _) = started.await?;
        let result = timeout(START_TIMEOUT, daemon.agent().start_isolated(&id)).await;
        daemon.stop(Shutdown::KeepUnits).await;
        Ok(result.unwrap_or(Ok(()))?)
    }
}

fn log_failure(result: std::io::Result<()>) {
    if let Err(error) = result {
        tracing::warn!(%error, "cannot note the progress of the boot");
    }
}
