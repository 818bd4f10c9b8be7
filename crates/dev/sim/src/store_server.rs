//! The cluster's store, which can be killed, restarted and restored from a backup.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context as _, Result};
use records::Channel;
use store::{MemoryLog, Service, Store};
use tokio::sync::watch;
use tower::ServiceExt as _;
use tower::util::BoxCloneSyncService;

/// The store and its log. Clones refer to the same store.
#[derive(Clone)]
pub(crate) struct StoreServer {
    log: Arc<Mutex<MemoryLog>>,
    running: Arc<watch::Sender<Option<RunningStore>>>,
}

struct RunningStore {
    store: Store,
    /// Kept, because creating a service costs as much as many calls.
    service: Service,
}

impl StoreServer {
    /// Starts an empty store.
    pub(crate) async fn start() -> Result<StoreServer> {
        let server = StoreServer {
            log: Arc::new(Mutex::new(MemoryLog::new())),
            running: Arc::default(),
        };
        server.restart().await?;
        Ok(server)
    }

    /// Kills the store. Unanswered requests may or may not have been executed.
    pub(crate) async fn kill(&self) {
        if let Some(running) = self.running.send_replace(None) {
            // a log in memory cannot fail
            let _ = running.store.close().await;
        }
    }

    /// Starts the store with its log, unless it runs.
    pub(crate) async fn restart(&self) -> Result<()> {
        if !self.is_running() {
            let log = self.lock_log().clone();
            let store = Store::on(&log).await?;
            let service = store.service();
            self.running
                .send_replace(Some(RunningStore { store, service }));
        }
        Ok(())
    }

    /// Copies all committed data.
    pub(crate) fn backup(&self) -> MemoryLog {
        self.lock_log().copy()
    }

    /// Replaces the store's data with a backup.
    pub(crate) async fn restore(&self, backup: MemoryLog) -> Result<()> {
        self.kill().await;
        *self.lock_log() = backup;
        self.restart().await
    }

    /// Writes a backup to a file, as `fleetctl cluster backup` does.
    pub(crate) async fn write_backup(&self, path: &Path) -> Result<()> {
        let copy = Store::on(&self.backup()).await?;
        copy.backup(path).await?;
        Ok(copy.close().await?)
    }

    /// Continues with such a file, as `fleetctl cluster restore` does on a new machine.
    pub(crate) async fn restore_file(&self, path: &Path) -> Result<()> {
        let machine = tempfile::tempdir()?;
        let directory = machine.path().join("store");
        store::restore(path, &directory).await?;
        let log = store::copy_records(&directory).await?;
        self.restore(log.context("the restore has left no store")?)
            .await
    }

    fn lock_log(&self) -> MutexGuard<'_, MemoryLog> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The service that answers requests; `None` while the store is down.
    pub(crate) fn service(&self) -> Option<Service> {
        let running = self.running.borrow();
        running.as_ref().map(|running| running.service.clone())
    }

    /// Whether the store runs.
    pub(crate) fn is_running(&self) -> bool {
        self.running.borrow().is_some()
    }

    /// Waits until the store is killed.
    pub(crate) async fn killed(&self) {
        let mut running = self.running.subscribe();
        // cannot fail: `self` keeps the sender
        drop(running.wait_for(Option::is_none).await);
    }

    /// A connection that no fault affects. Requests wait while the store is down.
    pub(crate) fn reliable_channel(&self) -> Channel {
        let server = self.clone();
        Channel::Custom(BoxCloneSyncService::new(tower::service_fn(
            move |request| {
                let mut running = server.running.subscribe();
                async move {
                    let service = {
                        let running = running.wait_for(Option::is_some).await?;
                        running.as_ref().map(|running| running.service.clone())
                    }
                    .ok_or("the store is down")?;
                    service.oneshot(request).await
                }
            },
        )))
    }
}
