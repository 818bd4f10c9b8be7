//! A simulated systemd whose client can be frozen.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use fleet::Ending;
use systemd::{ChangeQueue, FakeSystemd, Job, Reply, Status, Systemd, SystemdError};
use tokio::sync::watch;
use tokio::time::Instant;
use unitfile::UnitName;

/// Passes all calls to a [`FakeSystemd`], but holds them back while fleetd is frozen.
#[derive(Debug, Clone)]
pub(crate) struct FreezableSystemd {
    inner: FakeSystemd,
    frozen: Arc<watch::Sender<bool>>,
}

impl FreezableSystemd {
    pub(crate) fn new(inner: FakeSystemd) -> FreezableSystemd {
        FreezableSystemd {
            inner,
            frozen: Arc::default(),
        }
    }

    /// The simulated systemd itself, which keeps running.
    pub(crate) fn inner(&self) -> &FakeSystemd {
        &self.inner
    }

    pub(crate) fn set_frozen(&self, frozen: bool) {
        self.frozen.send_replace(frozen);
    }

    async fn when_running<T>(&self, call: impl Reply<T>) -> Result<T, SystemdError> {
        let mut frozen = self.frozen.subscribe();
        // cannot fail: `self` keeps the sender
        let _ = frozen.wait_for(|frozen| !frozen).await;
        call.await
    }
}

impl Systemd for FreezableSystemd {
    async fn status(&self, names: &[UnitName]) -> Result<BTreeMap<UnitName, Status>, SystemdError> {
        self.when_running(self.inner.status(names)).await
    }

    async fn start(&self, name: &UnitName) -> Result<Job, SystemdError> {
        self.when_running(self.inner.start(name)).await
    }

    async fn restarts(&self, names: &[UnitName]) -> Result<BTreeMap<UnitName, u32>, SystemdError> {
        self.when_running(self.inner.restarts(names)).await
    }

    async fn endings(
        &self,
        names: &[UnitName],
    ) -> Result<BTreeMap<UnitName, Ending>, SystemdError> {
        self.when_running(self.inner.endings(names)).await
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

    async fn reset_failed(&self, name: &UnitName) -> Result<(), SystemdError> {
        self.when_running(self.inner.reset_failed(name)).await
    }

    async fn reload(&self) -> Result<(), SystemdError> {
        self.when_running(self.inner.reload()).await
    }

    async fn need_reload(&self, names: &[UnitName]) -> Result<BTreeSet<UnitName>, SystemdError> {
        self.when_running(self.inner.need_reload(names)).await
    }

    async fn in_memory(&self, names: &[UnitName]) -> Result<BTreeSet<UnitName>, SystemdError> {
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

    async fn arm_lease_timer(&self, until: Instant) -> Result<bool, SystemdError> {
        self.when_running(self.inner.arm_lease_timer(until)).await
    }

    async fn unit_path(&self) -> Result<Vec<PathBuf>, SystemdError> {
        self.when_running(self.inner.unit_path()).await
    }

    fn changes(&self) -> Arc<ChangeQueue> {
        self.inner.changes()
    }
}
