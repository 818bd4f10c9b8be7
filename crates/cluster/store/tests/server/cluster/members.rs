//! Members in this process. Each has its own runtime, so that it can be killed.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use etcd_client::{Client, Error, GetResponse};
use store::{ClusterOptions, ClusterStatus, Options, Place, Role, Store};
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep, timeout};

use super::peers::{connect, serve_peers};
use super::repeat::{PATIENCE, repeat};

/// The address of the first cluster.
const FIRST_IP: Ipv4Addr = Ipv4Addr::new(127, 1, 0, 1);

/// The number of clusters so far.
static CLUSTERS: AtomicU32 = AtomicU32::new(0);

pub(crate) struct Members {
    dir: TempDir,
    /// A loopback address of their own, so that members of an ended test do not reach these.
    ip: Ipv4Addr,
    members: Vec<Member>,
}

struct Member {
    address: String,
    /// Keeps the port while the member is off, and refuses connections.
    _reservation: TcpSocket,
    running: Option<Running>,
}

struct Running {
    store: Store,
    /// Taken when the member ends.
    runtime: Option<Runtime>,
    client_url: String,
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Members {
    /// A cluster with one member.
    pub(crate) async fn new() -> Self {
        let mut members = Self {
            dir: tempfile::tempdir().unwrap(),
            ip: Ipv4Addr::from_bits(FIRST_IP.to_bits() + CLUSTERS.fetch_add(1, Relaxed)),
            members: Vec::new(),
        };
        members.add().await;
        members
    }

    /// A cluster whose members all vote.
    pub(crate) async fn start(count: usize) -> Self {
        let mut members = Self::new().await;
        for _ in 1..count {
            members.add().await;
        }
        members.wait_for_voters(count).await;
        members
    }

    /// A cluster in which the members from the sixth on are clients.
    pub(crate) async fn with_clients(count: usize) -> Self {
        let mut members = Self::new().await;
        for member in 1..count {
            if member == 5 {
                // a client would be invited in place of a copy that has not answered yet
                members.wait_for_copies().await;
            }
            members.add().await;
        }
        members.wait_for_copies().await;
        members
    }

    /// Waits until three voters and two standbys are online, and no other running member has a copy.
    /// Returns the five.
    pub(crate) async fn wait_for_copies(&self) -> Vec<usize> {
        let with_copy = || {
            let running = self.members.iter().enumerate();
            let running = running.filter_map(|(index, it)| Some((index, it.running.as_ref()?)));
            Vec::from_iter(running.filter(|it| it.1.store.has_copy()).map(|it| it.0))
        };
        let is_done = |status: &ClusterStatus| {
            let online = status.members.iter().filter(|it| it.online == Some(true));
            let names = with_copy().into_iter().map(|index| format!("m{index}"));
            let count = |role| online.clone().filter(|it| it.role == role).count();
            (count(Role::Voter), count(Role::Standby)) == (3, 2)
                && online.map(|it| it.name.clone()).eq(names)
        };
        self.wait_for("five copies", is_done).await;
        with_copy()
    }

    pub(crate) async fn add(&mut self) {
        let reservation = bind((self.ip, 0).into());
        self.members.push(Member {
            address: reservation.local_addr().unwrap().to_string(),
            _reservation: reservation,
            running: None,
        });
        self.restart(self.members.len() - 1).await;
    }

    pub(crate) async fn restart(&mut self, member: usize) {
        let others = self.members.iter().filter(|other| other.running.is_some());
        let join = others.map(|other| other.address.clone()).collect();
        let known = self.members.iter().enumerate();
        let known = known.filter(|(index, _)| *index != member);
        let known: Vec<_> = known
            .map(|(index, it)| (format!("m{index}"), it.address.clone()))
            .collect();
        let options = Options {
            dir: self.directory(member),
            name: format!("m{member}"),
            client_urls: vec![],
            quota_bytes: store::DEFAULT_QUOTA_BYTES,
            cluster: Some(ClusterOptions {
                place: Place {
                    address: self.members[member].address.clone(),
                    zone: String::new(),
                },
                join,
                connect: connect(),
                max_voters: 3,
                others: Arc::new(move || known.clone()),
                patience: Duration::from_secs(2),
            }),
        };
        let address = self.members[member].address.clone();
        let runtime = Runtime::new().unwrap();
        let started = runtime.spawn(async move {
            let store = Store::open(options).await.unwrap();
            let peers = bind(address.parse().unwrap()).listen(1024).unwrap();
            tokio::spawn(serve_peers(peers, store.clone()));
            let clients = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let client_url = clients.local_addr().unwrap().to_string();
            tokio::spawn(store.serve(clients, std::future::pending()));
            (store, client_url)
        });
        let (store, client_url) = started.await.unwrap();
        self.members[member].running = Some(Running {
            store,
            runtime: Some(runtime),
            client_url,
        });
    }

    /// Ends a member at once, as a loss of power does.
    pub(crate) async fn kill(&mut self, member: usize) {
        let mut running = self.members[member].running.take().unwrap();
        let runtime = running.runtime.take().unwrap();
        drop(running);
        // the file is closed when its last write ends
        let ended =
            tokio::task::spawn_blocking(move || runtime.shutdown_timeout(Duration::from_secs(5)));
        ended.await.unwrap();
    }

    /// Stops a member in an orderly way.
    pub(crate) async fn stop(&mut self, member: usize) {
        self.store(member).clone().close().await.unwrap();
        self.kill(member).await;
    }

    pub(crate) fn store(&self, member: usize) -> &Store {
        &self.members[member].running.as_ref().unwrap().store
    }

    pub(crate) async fn client(&self, member: usize) -> Client {
        let running = self.members[member].running.as_ref().unwrap();
        Client::connect([&running.client_url], None).await.unwrap()
    }

    /// Writes a key through a member.
    pub(crate) async fn put(&self, member: usize, key: &str, value: &str) {
        let mut client = self.client(member).await;
        repeat(async || client.put(key, value, None).await).await;
    }

    /// Reads a key from a member.
    pub(crate) async fn get(&self, member: usize, key: &str) -> GetResponse {
        let mut client = self.client(member).await;
        repeat(async || client.get(key, None).await).await
    }

    /// Where a member serves etcd's API.
    pub(crate) fn client_address(&self, member: usize) -> &str {
        &self.members[member].running.as_ref().unwrap().client_url
    }

    /// Removes a member through the first one.
    pub(crate) async fn remove(&self, name: &str) {
        let store = self.store(0);
        repeat(async || store.remove_member(name).await.map_err(Error::GRpcStatus)).await;
    }

    /// Waits until the first member knows a leader, and returns the leader's index.
    pub(crate) async fn leader(&self) -> usize {
        let known = timeout(PATIENCE, self.store(0).leader_after(None)).await;
        let leader = known.expect("a leader").unwrap();
        leader[1..].parse().unwrap()
    }

    pub(crate) async fn wait_for_voters(&self, count: usize) {
        let is_done = |status: &ClusterStatus| {
            let voters = status.members.iter().filter(|m| m.role == Role::Voter);
            status.leader.is_some() && voters.count() == count && status.members.len() == count
        };
        self.wait_for("the voters", is_done).await;
    }

    /// Waits until all running members see the cluster in a state.
    pub(crate) async fn wait_for(&self, state: &str, is_done: impl Fn(&ClusterStatus) -> bool) {
        let started = Instant::now();
        loop {
            let running = self.members.iter().filter_map(|m| m.running.as_ref());
            let statuses: Vec<_> = running.map(|m| m.store.cluster_status()).collect();
            if statuses.iter().all(&is_done) {
                return;
            }
            assert!(started.elapsed() < PATIENCE, "no {state}: {statuses:#?}");
            sleep(Duration::from_millis(20)).await;
        }
    }

    pub(crate) fn address(&self, member: usize) -> &str {
        &self.members[member].address
    }

    pub(crate) fn directory(&self, member: usize) -> PathBuf {
        self.dir.path().join(member.to_string())
    }
}

/// Shares the port with its reservation, and with an earlier listener that a starting child process still has.
fn bind(address: SocketAddr) -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.set_reuseport(true).unwrap();
    socket.bind(address).unwrap();
    socket
}
