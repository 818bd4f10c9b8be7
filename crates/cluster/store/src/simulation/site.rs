//! Machines with whole [`Store`]s, which have real files and speak gRPC over simulated connections.
//!
//! Two parts of fleetd are modelled. It restarts a store that was left behind, which means that the
//! cluster continues without it. And it searches the network for members with new addresses.
#![allow(clippy::unwrap_used)]

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;
use tower::ServiceExt as _;

use super::recorder::Recorder;
use crate::{ClusterOptions, Connection, DEFAULT_QUOTA_BYTES, Options, Place, Store};

/// How long fleetd lets a store wait for the others after a boot.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);

/// Some machines, identified by their indices, and their network.
pub(super) struct Site {
    pub(super) recorder: Recorder,
    machines: Vec<Mutex<Machine>>,
    disks: TempDir,
}

#[derive(Default)]
pub(super) struct Machine {
    pub(super) address: String,
    /// The address in the access list of the others.
    published: String,
    /// From when on the search has found the machine at an address that is not published.
    found_at: Option<Instant>,
    /// Whether it reaches no other machine.
    is_isolated: bool,
    /// Whether its access list has none of the others, so that they can only ask for its cluster.
    pub(super) is_stale: bool,
    pub(super) store: Option<Store>,
    /// Ends all of its connections.
    connections: CancellationToken,
    fleetd: Option<AbortOnDropHandle<()>>,
}

impl Machine {
    fn disconnect(&mut self) {
        std::mem::take(&mut self.connections).cancel();
    }

    pub(super) fn set_isolated(&mut self, is_isolated: bool) {
        self.is_isolated = is_isolated;
        self.disconnect();
    }

    /// Changes the address. The search takes `search_time` to find the new one.
    pub(super) fn set_address(&mut self, address: String, search_time: Duration) {
        self.disconnect();
        if let Some(store) = &self.store {
            store.set_place(place(&address));
        }
        self.address = address;
        self.found_at = Some(Instant::now() + search_time);
    }

    /// Ends the search: from now on the stores must know the address themselves.
    pub(super) fn publish_address(&mut self) {
        self.published.clone_from(&self.address);
        if self.found_at.take().is_some() {
            self.disconnect();
        }
    }
}

impl Site {
    pub(super) fn new(size: usize) -> Arc<Site> {
        let machine = |index| {
            let address = format!("10.0.0.{index}");
            Mutex::new(Machine {
                published: address.clone(),
                address,
                ..Machine::default()
            })
        };
        let disks = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
        Arc::new(Site {
            recorder: Recorder::new(),
            machines: (0..size).map(machine).collect(),
            disks: disks.unwrap(),
        })
    }

    pub(super) fn indices(&self) -> std::ops::Range<usize> {
        0..self.machines.len()
    }

    pub(super) fn machine(&self, index: usize) -> MutexGuard<'_, Machine> {
        self.machines[index].lock().unwrap()
    }

    pub(super) fn directory(&self, index: usize) -> PathBuf {
        self.disks.path().join(name(index))
    }

    /// Creates the store of a new cluster on a machine that is off.
    pub(super) async fn init(self: &Arc<Self>, index: usize) {
        crate::create_first(&self.options(index)).await.unwrap();
    }

    /// Switches a machine on, unless it runs.
    pub(super) fn power_on(self: &Arc<Self>, index: usize) {
        self.machine(index).fleetd.get_or_insert_with(|| {
            self.recorder.event(format!("m{index} boots"));
            AbortOnDropHandle::new(os::task::spawn(Arc::clone(self).run_fleetd(index)))
        });
    }

    /// Switches a machine off. Its store is closed without a word to the others.
    pub(super) async fn power_off(&self, index: usize) {
        self.recorder.event(format!("m{index} loses its power"));
        self.machine(index).fleetd = None;
        self.machine(index).set_isolated(true);
        self.close_store(index).await;
        self.machine(index).set_isolated(false);
    }

    async fn close_store(&self, index: usize) {
        let store = self.machine(index).store.clone();
        if let Some(store) = store
            && let Err(error) = store.close().await
        {
            self.recorder.violation(format!("m{index} fails: {error}"));
        }
        self.machine(index).store = None;
        self.machine(index).disconnect();
    }

    async fn run_fleetd(self: Arc<Self>, index: usize) {
        loop {
            let store = Store::open(self.options(index)).await.unwrap();
            store.set_place(place(&self.machine(index).address));
            self.machine(index).store = Some(store.clone());
            let cluster = store.left_behind().await;
            self.recorder.event(format!("m{index} finds {cluster:?}"));
            self.close_store(index).await;
            if cluster.is_open {
                crate::set_aside(&self.directory(index)).unwrap();
            }
            sleep(Duration::from_secs(1)).await;
        }
    }

    fn options(self: &Arc<Self>, index: usize) -> Options {
        let site = Arc::clone(self);
        let others = move || -> Vec<_> {
            let others = site.indices().filter(|other| *other != index);
            others
                .map(|other| (name(other), site.machine(other).published.clone()))
                .collect()
        };
        let site = Arc::clone(self);
        let cluster = ClusterOptions {
            place: place(&self.machine(index).address),
            join: others().into_iter().map(|(_, address)| address).collect(),
            connect: Arc::new(move |name, address| {
                let site = Arc::clone(&site);
                Box::pin(async move {
                    sleep(Duration::from_millis(5)).await;
                    let connection = site.connect(index, &name, &address);
                    connection.ok_or_else(|| io::ErrorKind::HostUnreachable.into())
                })
            }),
            max_voters: 3,
            others: Arc::new(others),
            patience: PATIENCE,
        };
        Options {
            dir: self.directory(index),
            name: name(index),
            client_urls: Vec::new(),
            quota_bytes: DEFAULT_QUOTA_BYTES,
            cluster: Some(cluster),
        }
    }

    /// Connects to the member with the name `to`, or to any member if `to` is empty. The member
    /// must be at `address`, or the search must have found it. As with TLS, no other member can
    /// answer.
    fn connect(&self, from: usize, to: &str, address: &str) -> Option<Box<dyn Connection>> {
        let to = self.indices().find(|index| {
            let machine = self.machine(*index);
            let is_found = machine.found_at.is_some_and(|at| at <= Instant::now());
            (to.is_empty() || to == name(*index)) && (is_found || machine.address == address)
        })?;
        if [from, to].iter().any(|end| self.machine(*end).is_isolated) {
            return None;
        }
        let service = self.machine(to).store.as_ref()?.peer_service();
        let is_refused = self.machine(to).is_stale;
        let service = service.map_request(move |mut request: hyper::Request<_>| {
            if is_refused && request.uri().path() != crate::DESCRIBE_PATH {
                *request.uri_mut() = hyper::Uri::from_static("/refused");
            }
            request.map(Body::new)
        });
        let (client, server) = tokio::io::duplex(64 << 10);
        let serving = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
            .serve_connection(TokioIo::new(server), TowerToHyperService::new(service));
        let [from, to] = [from, to].map(|end| self.machine(end).connections.clone());
        os::task::spawn(from.run_until_cancelled_owned(to.run_until_cancelled_owned(serving)));
        Some(Box::new(client))
    }
}

fn place(address: &str) -> Place {
    Place {
        address: address.to_owned(),
        ..Place::default()
    }
}

fn name(index: usize) -> String {
    format!("m{index}")
}
