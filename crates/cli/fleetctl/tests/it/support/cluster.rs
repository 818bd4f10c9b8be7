//! A cluster of real daemons in this process. Only the store's disk and systemd are in memory.
//!
//! Its clock advances only while all its tasks wait, so a busy host changes nothing in it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use agent::Directories;
use api::Api;
use axum::extract::Request;
use axum::response::Response;
use axum::{Extension, Router};
use fake_systemd::FakeSystemd;
use fleetd::config::Config;
use fleetd::daemon::{Daemon, Parts};
use members::Caller;
use model::{Machine, MachineId};
use records::{Channel, RecordKind, Registry};
use store::Store;
use systemd::Tools;
use tempfile::TempDir;
use tokio::runtime::{Builder, Handle};
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};
use tower::ServiceExt;

/// Number of items per page of API v1.
const PAGE_SIZE: u16 = 3;
/// By the cluster's clock, a unit that starts at once has started or failed after this time.
const SETTLE_TIME: Duration = Duration::from_millis(300);
const CLOCK_STEP: Duration = Duration::from_millis(20);

/// Starts the thread for clusters. It ends when the guard is dropped.
pub(super) fn start_runtime() -> (Handle, DropGuard) {
    let runtime = Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()
        .unwrap();
    let (handle, stop) = (runtime.handle().clone(), CancellationToken::new());
    // fleetctl has the real time, and the cluster must not run ahead of it
    let pace = async {
        loop {
            sleep(CLOCK_STEP).await;
            tokio::task::spawn_blocking(|| std::thread::sleep(CLOCK_STEP))
                .await
                .unwrap();
        }
    };
    let run = stop.clone().run_until_cancelled_owned(pace);
    std::thread::spawn(move || runtime.block_on(run));
    (handle, stop.drop_guard())
}

pub(super) struct TestCluster {
    store: Store,
    /// It belongs to no machine, so that it also answers while there is none.
    api: Router,
    daemons: Mutex<Vec<(Daemon, FakeSystemd)>>,
    directory: TempDir,
}

impl TestCluster {
    pub(super) async fn new() -> Self {
        let store = Store::in_memory().await.unwrap();
        let api = Api::new(
            connect(&store).await,
            PAGE_SIZE,
            || true,
            CancellationToken::new(),
        );
        TestCluster {
            store,
            api: api.router().layer(Extension(Caller::Local)),
            daemons: Mutex::default(),
            directory: tempfile::tempdir().unwrap(),
        }
    }

    /// Answers a request. The answer to a change comes when the machines have acted on it.
    pub(super) async fn respond(&self, request: Request) -> Response {
        let is_change = matches!(request.method().as_str(), "PUT" | "DELETE")
            || request.uri().path().ends_with("/undo")
            || (request.method() == "POST" && request.uri().path().ends_with("/deployments"));
        let response = self.api.clone().oneshot(request).await.unwrap();
        if is_change {
            sleep(SETTLE_TIME).await;
        }
        response
    }

    /// Adds a machine, given as `ID [ADDRESS [KEY=VALUE...]]`. The key `name` is also its host name.
    pub(super) async fn add_machine(&self, description: &str) {
        let mut words = description.split(' ');
        let mut machine = Machine::new(MachineId::parse(words.next().unwrap()).unwrap());
        machine.address = words.next().unwrap_or_default().to_owned();
        let pairs = words.filter_map(|pair| pair.split_once('='));
        machine.metadata = pairs
            .map(|(key, value)| (key.into(), value.into()))
            .collect();
        machine.hostname = machine.metadata.get("name").cloned().unwrap_or_default();
        machine.version = machine.metadata.get("version").cloned().unwrap_or_default();
        let networks = ["10.0.0.0/24", "fd00::/64"].map(|network| network.parse().unwrap());
        machine.networks = Some([("eth0".to_owned(), networks.into())].into());
        let root = self.directory.path().join(machine.id.as_str());
        let systemd = FakeSystemd::boot(&root.join("units"));
        let parts = Parts {
            config: Config::default(),
            machine,
            cluster: None,
            registry: connect(&self.store).await,
            systemd: Arc::new(systemd.clone()),
            tools: Tools::in_directory(&root),
            directories: Directories::in_directory(&root),
            content_dir: None,
            has_real_machine: false,
            listeners: Vec::new(),
        };
        let daemon = Daemon::start(parts).await.unwrap();
        daemon.joined().await;
        self.daemons.lock().unwrap().push((daemon, systemd));
    }

    /// Registers a machine that has no daemon, and ends its lease.
    pub(super) async fn register_and_lose(&self, id: &str) {
        let machine = Machine {
            early_expiry: true,
            ..Machine::new(MachineId::parse(id).unwrap())
        };
        let registry = connect(&self.store).await;
        let ttl = Duration::from_secs(60);
        registry.join(&machine, ttl).await.unwrap();
        sleep(SETTLE_TIME).await;
        let records = registry.snapshot(&[RecordKind::Machines]).await.unwrap();
        assert!(registry.expire_early(&machine.id, &records).await.unwrap());
        sleep(SETTLE_TIME).await;
    }

    /// Makes a unit crash each second while it runs. systemd restarts it.
    pub(super) fn keep_crashing(&self, unit: &str, runtime: &Handle) {
        for (_, systemd) in self.daemons.lock().unwrap().iter() {
            let (systemd, unit) = (systemd.clone(), unit.parse().unwrap());
            runtime.spawn(async move {
                loop {
                    let was_running = systemd.running().contains_key(&unit);
                    sleep(Duration::from_secs(1)).await;
                    if was_running {
                        systemd.crash_and_restart(&unit);
                    }
                }
            });
        }
    }

    /// Cordons a machine, given as `ID RECORD`.
    pub(super) async fn cordon(&self, description: &str) {
        let (id, json) = description.split_once(' ').unwrap();
        let (id, cordon) = (
            MachineId::parse(id).unwrap(),
            serde_json::from_str(json).unwrap(),
        );
        connect(&self.store)
            .await
            .cordon(&id, Some(&cordon), "")
            .await
            .unwrap();
    }
}

async fn connect(store: &Store) -> Registry {
    let channel = Channel::Custom(store.service());
    Registry::from_channel(channel, "/fleet/", Duration::from_secs(5))
        .await
        .unwrap()
}
