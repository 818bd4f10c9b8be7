//! The members of a simulated cluster.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use testkit::Rng;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::member::{Member, Process};
use super::network::Network;
use super::recorder::Recorder;
use crate::members;
use crate::new_identity;
use crate::proto::storepb::Identity;
use crate::raft_node::InitialState;

/// Maximum time for a request to one member.
pub(super) const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);

/// A cluster of simulated members.
pub(super) struct Cluster {
    pub(super) network: Network,
    pub(super) recorder: Arc<Recorder>,
    pub(super) max_voters: usize,
    cluster_id: u64,
    rng: Mutex<Rng>,
    slots: Mutex<BTreeMap<String, Slot>>,
}

struct Slot {
    member: Member,
    process: Option<(Process, JoinHandle<()>)>,
}

impl Cluster {
    /// Starts the first member of a new cluster.
    pub(super) async fn start(recorder: Arc<Recorder>, max_voters: usize, mut rng: Rng) -> Self {
        let network = Network::new(rng.fork());
        os::task::spawn(network.clone().run());
        let identity = new_identity();
        let cluster = Self {
            network,
            recorder,
            max_voters,
            cluster_id: identity.cluster_id,
            rng: Mutex::new(rng),
            slots: Mutex::default(),
        };
        let log = InitialState::genesis(identity.member_id);
        cluster.add("m0", cluster.member("m0", identity, log));
        cluster.restart("m0").await;
        cluster
    }

    /// The members by name.
    pub(super) fn members(&self) -> Vec<Member> {
        self.slots()
            .values()
            .map(|slot| slot.member.clone())
            .collect()
    }

    /// The running members.
    pub(super) fn running(&self) -> Vec<Process> {
        let slots = self.slots();
        let processes = slots.values().filter_map(|slot| slot.process.as_ref());
        let running = processes.filter(|(process, _)| process.is_running());
        running.map(|(process, _)| process.clone()).collect()
    }

    /// Makes a new member join under a name, whose previous owner has lost its disk.
    pub(super) async fn join(&self, name: &str) {
        self.crash(name).await;
        let identity = Identity {
            cluster_id: self.cluster_id,
            ..new_identity()
        };
        let member = self.member(name, identity, InitialState::default());
        self.agree(members::put(&member.options.registration()))
            .await;
        self.add(name, member);
        self.restart(name).await;
    }

    /// Removes a member, which keeps running. Returns its process.
    pub(super) async fn remove(&self, name: &str) -> Option<Process> {
        self.agree(members::remove(name)).await;
        let slot = self.slots().remove(name)?;
        slot.process.map(|(process, _)| process)
    }

    /// Ends a member at once.
    pub(super) async fn crash(&self, name: &str) {
        self.end(name, Process::crash).await;
    }

    /// Ends a member in an orderly way.
    pub(super) async fn stop(&self, name: &str) {
        self.end(name, |process| process.node.closing.cancel())
            .await;
    }

    async fn end(&self, name: &str, end: impl FnOnce(&Process)) {
        let running = self
            .slots()
            .get_mut(name)
            .and_then(|slot| slot.process.take());
        let Some((process, task)) = running else {
            return;
        };
        end(&process);
        // reports its own panics
        _ = task.await;
        self.network.disconnect(process.id);
    }

    /// Starts a member, unless it runs.
    pub(super) async fn restart(&self, name: &str) {
        let stopped = {
            let slots = self.slots();
            let slot = slots.get(name).filter(|slot| slot.process.is_none());
            slot.map(|slot| slot.member.clone())
        };
        let Some(member) = stopped else { return };
        let (process, task) = match member.start(&self.network).await {
            Ok(started) => started,
            Err(error) => {
                self.recorder
                    .violation(format!("{name} does not start: {error:?}"));
                return;
            }
        };
        let (recorder, owned_name) = (Arc::clone(&self.recorder), name.to_owned());
        let supervised = os::task::spawn(async move {
            match task.await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => recorder.violation(format!("{owned_name} stopped: {error:?}")),
                Err(error) => recorder.violation(format!("{owned_name} panicked: {error}")),
            }
        });
        if let Some(slot) = self.slots().get_mut(name) {
            slot.process = Some((process, supervised));
        }
    }

    /// Proposes a command on any member until one accepts it.
    async fn agree(&self, op: crate::proto::storepb::command::Op) {
        loop {
            for process in self.running() {
                let proposal = process.run(process.node.propose(op.clone()));
                if let Ok(Some(Ok(_))) = timeout(CLIENT_TIMEOUT, proposal).await {
                    return;
                }
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    fn member(&self, name: &str, identity: Identity, log: InitialState) -> Member {
        let rng = self
            .rng
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .fork();
        Member::new(name, identity, log, self.max_voters, rng)
    }

    fn add(&self, name: &str, member: Member) {
        let slot = Slot {
            member,
            process: None,
        };
        self.slots().insert(name.to_owned(), slot);
    }

    fn slots(&self) -> MutexGuard<'_, BTreeMap<String, Slot>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
