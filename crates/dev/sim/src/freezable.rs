//! A simulated systemd whose client can be frozen, at once or at one of its next calls.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use async_trait::async_trait;
use fake_systemd::FakeSystemd;
use model::run::Run;
use systemd::{ChangeQueue, Job, JobResult, JournalBusy, RunEnd, Status, Systemd, SystemdError};
use tokio::sync::watch;
use unitfile::UnitName;

/// Passes the calls of one fleetd to a [`FakeSystemd`], but holds them back while fleetd is frozen.
#[derive(Debug, Clone)]
pub(crate) struct FreezableSystemd {
    inner: FakeSystemd,
    gate: Arc<watch::Sender<Gate>>,
}

#[derive(Debug, Default)]
struct Gate {
    is_frozen: bool,
    /// How many more requests and replies pass; none if there is no limit.
    remaining: Option<u64>,
    /// Whether a request or a reply is held back because `remaining` has reached zero.
    is_hung: bool,
}

impl FreezableSystemd {
    pub(crate) fn new(inner: FakeSystemd) -> FreezableSystemd {
        FreezableSystemd {
            inner,
            gate: Arc::default(),
        }
    }

    pub(crate) fn set_frozen(&self, frozen: bool) {
        self.gate.send_modify(|gate| gate.is_frozen = frozen);
    }

    /// Holds back all requests and replies after this many; none lets them pass again.
    pub(crate) fn hang_after(&self, messages: Option<u64>) {
        self.gate
            .send_modify(|gate| (gate.remaining, gate.is_hung) = (messages, false));
    }

    /// Waits until [`hang_after`](Self::hang_after) has taken effect.
    pub(crate) async fn hung(&self) {
        // cannot fail: `self` keeps the sender
        let _ = self.gate.subscribe().wait_for(|gate| gate.is_hung).await;
    }

    async fn when_running<T>(&self, call: impl Future<Output = T>) -> T {
        self.pass().await;
        let reply = call.await;
        self.pass().await;
        reply
    }

    async fn pass(&self) {
        self.gate.send_if_modified(|gate| {
            gate.is_hung = gate.remaining == Some(0);
            gate.remaining = gate.remaining.map(|it| it.saturating_sub(1));
            gate.is_hung
        });
        let mut gate = self.gate.subscribe();
        // cannot fail: `self` keeps the sender
        let _ = gate.wait_for(|it| !it.is_frozen && !it.is_hung).await;
    }
}

#[async_trait]
impl Systemd for FreezableSystemd {
    async fn status(&self, names: &[UnitName]) -> Result<BTreeMap<UnitName, Status>, SystemdError> {
        self.when_running(self.inner.status(names)).await
    }

    async fn start(&self, name: &UnitName) -> Result<Job, SystemdError> {
        self.when_running(self.inner.start(name)).await
    }

    async fn start_outcome(&self, name: &UnitName, job: Job) -> JobResult {
        self.when_running(self.inner.start_outcome(name, job)).await
    }

    async fn failed_stop_cause(&self, name: &UnitName) -> Option<UnitName> {
        self.when_running(self.inner.failed_stop_cause(name)).await
    }

    async fn remember(&self, names: &[UnitName]) {
        self.when_running(self.inner.remember(names)).await;
    }

    async fn latest_runs(
        &self,
        names: &[UnitName],
    ) -> Result<BTreeMap<UnitName, Run>, SystemdError> {
        self.when_running(self.inner.latest_runs(names)).await
    }

    async fn restarts(&self, names: &[UnitName]) -> Result<BTreeMap<UnitName, u32>, SystemdError> {
        self.when_running(self.inner.restarts(names)).await
    }

    async fn queued_job(&self, name: &UnitName) -> Result<Option<Job>, SystemdError> {
        self.when_running(self.inner.queued_job(name)).await
    }

    async fn logged_start(
        &self,
        name: &UnitName,
        since: SystemTime,
    ) -> Result<Option<JobResult>, JournalBusy> {
        self.when_running(self.inner.logged_start(name, since))
            .await
    }

    async fn endings(
        &self,
        units: &BTreeMap<UnitName, SystemTime>,
    ) -> Result<BTreeMap<UnitName, RunEnd>, SystemdError> {
        self.when_running(self.inner.endings(units)).await
    }

    async fn state_times(
        &self,
        units: &BTreeMap<UnitName, Status>,
    ) -> Result<BTreeMap<UnitName, SystemTime>, SystemdError> {
        self.when_running(self.inner.state_times(units)).await
    }

    async fn stop(&self, name: &UnitName) -> Result<Job, SystemdError> {
        self.when_running(self.inner.stop(name)).await
    }

    async fn try_restart(&self, name: &UnitName) -> Result<(), SystemdError> {
        self.when_running(self.inner.try_restart(name)).await
    }

    async fn reload_unit(&self, name: &UnitName) -> Result<Job, SystemdError> {
        self.when_running(self.inner.reload_unit(name)).await
    }

    async fn reset_failed(&self, name: &UnitName) -> Result<(), SystemdError> {
        self.when_running(self.inner.reset_failed(name)).await
    }

    async fn reload(&self) -> Result<(), SystemdError> {
        self.when_running(self.inner.reload()).await
    }

    async fn need_reload(&self, names: &[UnitName]) -> Result<BTreeSet<UnitName>, SystemdError> {
        self.when_running(self.inner.need_reload(names)).await
    }

    async fn in_memory(
        &self,
        names: &[UnitName],
    ) -> Result<BTreeMap<UnitName, Status>, SystemdError> {
        self.when_running(self.inner.in_memory(names)).await
    }

    async fn instances(
        &self,
        template: &UnitName,
    ) -> Result<BTreeMap<UnitName, Status>, SystemdError> {
        self.when_running(self.inner.instances(template)).await
    }

    async fn enable(&self, names: &[UnitName]) -> Result<Vec<PathBuf>, SystemdError> {
        self.when_running(self.inner.enable(names)).await
    }

    async fn disable(&self, names: &[UnitName]) -> Result<(), SystemdError> {
        self.when_running(self.inner.disable(names)).await
    }

    async fn link(&self, files: &[PathBuf]) -> Result<(), SystemdError> {
        self.when_running(self.inner.link(files)).await
    }

    fn uptime(&self) -> std::time::Duration {
        self.inner.uptime()
    }

    async fn unit_path(&self) -> Result<Vec<PathBuf>, SystemdError> {
        self.when_running(self.inner.unit_path()).await
    }

    fn changes(&self) -> Arc<ChangeQueue> {
        self.inner.changes()
    }
}
