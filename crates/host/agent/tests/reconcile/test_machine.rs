//! A machine with its agent, a fake systemd, an in-memory store, and the leader that decides its
//! schedule.

mod cluster_records;
mod contents;
mod credentials;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agent::{Agent, Directories};
use fake_systemd::FakeSystemd;
use model::Change;
use model::EvictionReason;
use model::{Assignment, DesiredState, Machine, MachineId, UnitRecord, UnitState};
use records::{ClaimOutcome, Leadership, Membership, Mirror, Precondition, Registry, UnitWrite};
use store::Store;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use unitfile::{UnitFile, UnitName};

use self::contents::TestContents;
pub(crate) use self::credentials::PANICS;
use self::credentials::TestCredentials;

pub(crate) const SLEEP: &str = "[Service]\nExecStart=/bin/sleep 100000\n";
pub(crate) const SLOW_STOP: &str =
    "[Service]\nExecStart=/bin/sleep 100000\nExecStop=/bin/sleep 60\n";
pub(crate) const NEVER_STARTED: &str =
    "[Service]\nType=oneshot\nExecStart=/bin/sleep infinity\nTimeoutStartSec=infinity\n";
pub(crate) const INVALID: &str = "[Service]\nType=simple\n";

const TIMEOUT: Duration = Duration::from_secs(300);
const TTL: Duration = Duration::from_secs(3600);

pub(crate) struct TestMachine {
    pub(crate) systemd: FakeSystemd,
    pub(crate) agent: Arc<Agent>,
    pub(crate) memberships: watch::Sender<Membership>,
    pub(crate) directories: Directories,
    pub(crate) credentials: TestCredentials,
    pub(crate) contents: TestContents,
    pub(crate) registry: Registry,
    leadership: Leadership,
    mirror: Mirror,
    agent_task: Option<JoinHandle<()>>,
    store: Store,
    _directory: tempfile::TempDir,
}

impl TestMachine {
    /// Creates a machine that has joined an empty cluster. Its agent is not running.
    pub(crate) async fn new() -> TestMachine {
        TestMachine::with_ttl(TTL).await
    }

    /// Creates such a machine with a lease that lasts for `ttl`.
    async fn with_ttl(ttl: Duration) -> TestMachine {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::in_memory().await.unwrap();
        let registry = Registry::from_channel(
            records::Channel::Tonic(store.channel()),
            "/fleet/",
            Duration::from_secs(5),
        );
        let registry = registry.await.unwrap();
        let membership = registry.join(&machine(), ttl).await.unwrap();
        let directories = Directories::in_directory(directory.path());
        let systemd = FakeSystemd::boot(&directories.units);
        let credentials = TestCredentials::default();
        let contents = TestContents::default();
        TestMachine {
            agent: agent(&registry, &systemd, &directories, &credentials, &contents).await,
            leadership: membership.campaign().await.unwrap().unwrap(),
            mirror: registry.mirror().await,
            memberships: watch::Sender::new(membership),
            systemd,
            directories,
            credentials,
            contents,
            registry,
            agent_task: None,
            store,
            _directory: directory,
        }
    }

    /// Creates a machine with a running agent and a confirmed schedule.
    pub(crate) async fn start() -> TestMachine {
        TestMachine::start_with_ttl(TTL).await
    }

    /// Creates such a machine with a lease that lasts for `ttl`.
    pub(crate) async fn start_with_ttl(ttl: Duration) -> TestMachine {
        let mut machine = TestMachine::with_ttl(ttl).await;
        machine.confirm_schedule().await;
        machine.start_agent();
        machine
    }

    pub(crate) fn start_agent(&mut self) {
        let (agent, memberships) = (self.agent.clone(), self.memberships.subscribe());
        self.agent_task = Some(tokio::spawn(async move {
            agent.run(memberships).await.unwrap()
        }));
    }

    /// Kills the agent and starts a new one with the same files.
    pub(crate) async fn restart_agent(&mut self) {
        self.kill_agent().await;
        self.open_agent().await;
        self.systemd.clear_calls();
        self.start_agent();
    }

    /// Creates an agent that uses the files of the previous one.
    async fn open_agent(&mut self) {
        let Self {
            registry,
            systemd,
            directories,
            credentials,
            contents,
            ..
        } = self;
        self.agent = agent(registry, systemd, directories, credentials, contents).await;
    }

    pub(crate) async fn kill_agent(&mut self) {
        if let Some(task) = self.agent_task.take() {
            task.abort();
            // an aborted task returns an error
            let _ = task.await;
        }
    }

    pub(crate) async fn wait_for_panic_of_agent(&mut self) {
        let ended = tokio::time::timeout(TIMEOUT, self.agent_task.take().unwrap()).await;
        assert!(ended.expect("the agent ends").unwrap_err().is_panic());
    }

    /// Reboots the machine: only its unit files and their records survive.
    pub(crate) async fn reboot(&mut self) {
        self.kill_agent().await;
        let Directories {
            marks,
            runtime_units,
            credentials,
            addresses,
            ..
        } = &self.directories;
        for directory in [marks, runtime_units, credentials, addresses] {
            if directory.exists() {
                std::fs::remove_dir_all(directory).unwrap();
            }
        }
        self.systemd = FakeSystemd::boot(&self.directories.units);
    }

    /// Reboots the machine while it cannot reach the cluster's records. Its agent is not running.
    pub(crate) async fn boot_alone(&mut self) {
        self.reboot().await;
        self.open_agent().await;
        self.agent.start_isolated(&id()).await.unwrap();
    }

    /// Lets the leader confirm the schedule for the machine's current registration.
    pub(crate) async fn confirm_schedule(&mut self) {
        let generation = self.memberships.borrow().generation;
        self.commit(vec![Change::ConfirmSchedule {
            machine: id(),
            generation,
        }])
        .await;
    }

    /// Lets the leader begin a new epoch after a rollback of etcd.
    pub(crate) async fn begin_epoch(&mut self) {
        while self.registry.epoch() == self.leadership.epoch {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let epoch = self.registry.epoch();
        self.leadership.begin_epoch(epoch).await.unwrap();
        self.confirm_schedule().await;
    }

    /// Deletes the assignment of a unit without an order to remove the unit.
    pub(crate) async fn lose_assignment(&mut self, name: &str) {
        let lost = Change::DeleteAssignment {
            unit: unit(name),
            machine: id(),
        };
        self.commit(vec![lost]).await;
    }

    /// Returns the units that the schedule orders the machine to remove.
    pub(crate) async fn removals(&self) -> Vec<UnitName> {
        let schedule = self.registry.watch_schedule(&id()).await;
        schedule.removals.into_keys().collect()
    }

    /// Whether the registry has a unit file with this text.
    pub(crate) async fn has_stored_file(&self, text: &str) -> bool {
        let hash = file(text).hash();
        self.registry
            .files(&[hash])
            .await
            .unwrap()
            .contains_key(&hash)
    }

    /// Assigns units to the machine with the desired state `launched`.
    pub(crate) async fn launch(&mut self, units: &[(&str, &str)]) {
        self.assign(units, DesiredState::Launched).await;
    }

    /// Assigns units to the machine with the desired state `loaded`.
    pub(crate) async fn load(&mut self, units: &[(&str, &str)]) {
        self.assign(units, DesiredState::Loaded).await;
    }

    /// Orders the machine to remove units.
    pub(crate) async fn remove(&mut self, units: &[&str]) {
        let unassign = |name: &&str| Change::Unassign {
            unit: unit(name),
            machine: id(),
            reason: EvictionReason::NotDesired,
            clear_target: true,
            order_removal: true,
        };
        self.commit(units.iter().map(unassign).collect()).await;
    }

    /// Orders the machine to remove a unit that an operator does not want any more.
    pub(crate) async fn destroy(&mut self, name: &str, text: &str) {
        self.set_desired_state(name, text, DesiredState::Inactive)
            .await;
        self.remove(&[name]).await;
    }

    /// Ends the machine's lease and joins again.
    pub(crate) async fn rejoin(&mut self) {
        let membership = self.rejoin_unnoticed().await;
        self.memberships.send_replace(membership);
    }

    /// Ends the machine's lease and joins again. The agent does not notice it.
    pub(crate) async fn rejoin_unnoticed(&mut self) -> Membership {
        let lost = self.memberships.borrow().clone();
        lost.leave().await.unwrap();
        let membership = self.registry.join(&machine(), TTL).await.unwrap();
        self.leadership = membership.campaign().await.unwrap().unwrap();
        membership
    }

    /// Keeps the lease alive. The agent does not notice the renewals.
    pub(crate) async fn renew_lease_unnoticed(&self) -> Membership {
        let membership = self.registry.join(&machine(), TTL).await.unwrap();
        let renewing = membership.clone();
        tokio::spawn(async move { renewing.keep_alive().await });
        membership
    }

    /// Makes the machine believe that etcd was restored to an earlier state.
    pub(crate) async fn roll_back_etcd(&self) {
        self.registry
            .observe_revision(self.revision().await + 100, 0);
        self.registry.ping().await.unwrap();
    }

    /// Renews the lease from now on.
    pub(crate) fn keep_lease_renewed(&self) {
        let renewing = self.memberships.borrow().clone();
        tokio::spawn(async move { renewing.keep_alive().await });
    }

    /// Waits until another machine with the same id may have replaced the registration.
    pub(crate) async fn wait_until_lease_is_uncertain(&self) {
        tokio::time::sleep(TTL * 2 / 3).await;
    }

    /// Waits until the lease has expired as far as the agent knows.
    pub(crate) async fn wait_until_lease_is_overdue(&self) {
        tokio::time::sleep(TTL + Duration::from_secs(1)).await;
        assert!(self.memberships.borrow().is_overdue());
    }

    /// Assigns a unit to another machine, which claims it.
    pub(crate) async fn claim_on_other_machine(&mut self, name: &str, text: &str) -> Membership {
        let (file, other) = (file(text), MachineId::parse("m2").unwrap());
        let machine = Machine {
            id: other.clone(),
            ..machine()
        };
        let member = self.registry.join(&machine, TTL).await.unwrap();
        let write = write(name, &file, DesiredState::Launched);
        let assignment = Assignment::new(write.record.hash, write.record.desired);
        let assign = Change::Assign {
            unit: unit(name),
            machine: other,
            assignment: assignment.clone(),
            global: false,
        };
        self.registry.put_units(&[write]).await.unwrap();
        self.commit(vec![assign]).await;
        let claim = member
            .claim(&unit(name), Some(&assignment), TTL, records::OwnClaim::None)
            .await
            .unwrap();
        assert!(matches!(claim, ClaimOutcome::Held(_)));
        member
    }

    /// Moves a unit from this machine to another one.
    pub(crate) async fn move_to_other_machine(&mut self, name: &str) -> Membership {
        let member = self.join_other_machine().await;
        let assignment = self.mirror.cluster().schedule[&id()][&unit(name)].clone();
        let change = Change::Move {
            unit: unit(name),
            from: id(),
            to: member.machine.id.clone(),
            assignment,
            reason: EvictionReason::NotDesired,
            order_removal: true,
        };
        self.commit(vec![change]).await;
        member
    }

    /// Lets another machine join the cluster.
    pub(crate) async fn join_other_machine(&self) -> Membership {
        let machine = Machine {
            id: MachineId::parse("m2").unwrap(),
            ..machine()
        };
        self.registry.join(&machine, TTL).await.unwrap()
    }

    /// Publishes the state of a unit on another machine.
    pub(crate) async fn publish_from(&mut self, other: &Membership, name: &str, active: &str) {
        let state = UnitState {
            active: active.to_owned(),
            starting: active == "activating",
            ..self.mirror.cluster().unit_states[&unit(name)][&id()].clone()
        };
        let states = [(unit(name), Some(state))];
        other.publish(&states).await.unwrap();
    }

    /// Changes the desired state of a unit, but not the schedule.
    pub(crate) async fn set_desired_state(&self, name: &str, text: &str, desired: DesiredState) {
        let file = file(text);
        let write = write(name, &file, desired);
        self.registry.put_units(&[write]).await.unwrap();
    }

    /// Waits until the published state of a unit fulfills a condition.
    pub(crate) async fn wait_for(
        &mut self,
        name: &str,
        condition: impl Fn(&UnitState) -> bool,
    ) -> UnitState {
        let (name, id) = (unit(name), id());
        let waiting = async {
            loop {
                let states = self.mirror.cluster().unit_states.get(&name);
                if let Some(state) = states
                    .and_then(|states| states.get(&id))
                    .filter(|state| condition(state))
                {
                    return state.clone();
                }
                self.mirror.changed().await;
            }
        };
        let found = tokio::time::timeout(TIMEOUT, waiting).await;
        found.unwrap_or_else(|_| {
            panic!(
                "{name} is {:#?}",
                self.mirror.cluster().unit_states.get(&name)
            )
        })
    }

    pub(crate) async fn wait_for_active_state(&mut self, name: &str, active: &str) -> UnitState {
        self.wait_for(name, |state| state.active == active).await
    }

    pub(crate) async fn wait_until_running(&mut self, name: &str) -> UnitState {
        let up = |state: &UnitState| {
            state.active == "active" && state.current_state == DesiredState::Launched
        };
        self.wait_for(name, up).await
    }

    /// Waits until a unit is active in systemd, whether that is published or not.
    pub(crate) async fn wait_until_up(&self, name: &str) {
        let waiting = async {
            while !self.systemd.running().contains_key(&unit(name)) {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        let up = tokio::time::timeout(TIMEOUT, waiting).await;
        up.unwrap_or_else(|_| panic!("{name} does not run"));
    }

    /// Waits until a unit is published as launched.
    pub(crate) async fn wait_until_launched(&mut self, name: &str) -> UnitState {
        self.wait_for(name, |state| state.current_state == DesiredState::Launched)
            .await
    }

    /// Waits until a unit is published as launched and its start has ended.
    pub(crate) async fn wait_until_start_ended(&mut self, name: &str) -> UnitState {
        let ended =
            |state: &UnitState| state.current_state == DesiredState::Launched && !state.starting;
        self.wait_for(name, ended).await
    }

    /// Waits until no machine publishes a state of a unit.
    pub(crate) async fn wait_until_absent(&mut self, name: &str) {
        let name = unit(name);
        let waiting = async {
            while self.mirror.cluster().unit_states.contains_key(&name) {
                self.mirror.changed().await;
            }
        };
        let gone = tokio::time::timeout(TIMEOUT, waiting).await;
        gone.unwrap_or_else(|_| {
            panic!(
                "{name} is {:#?}",
                self.mirror.cluster().unit_states.get(&name)
            )
        });
    }

    /// Waits until this machine publishes no state of a unit.
    pub(crate) async fn wait_until_withdrawn(&mut self, name: &str) {
        let waiting = async {
            while self.published_states().contains_key(&unit(name)) {
                self.mirror.changed().await;
            }
        };
        let gone = tokio::time::timeout(TIMEOUT, waiting).await;
        gone.unwrap_or_else(|_| {
            panic!(
                "{name} is {:#?}",
                self.mirror.cluster().unit_states.get(name)
            )
        });
    }

    pub(crate) fn published_states(&self) -> BTreeMap<UnitName, UnitState> {
        let states = &self.mirror.cluster().unit_states;
        let mine = |(name, rows): (&UnitName, &model::MachineStates)| {
            Some((name.clone(), rows.get(&id())?.clone()))
        };
        states.iter().filter_map(mine).collect()
    }

    pub(crate) fn unit_path(&self, name: &str) -> PathBuf {
        self.directories.units.join(name)
    }

    /// Counts the calls to systemd that begin with `prefix`.
    pub(crate) fn count_calls(&self, prefix: &str) -> usize {
        let calls = self.systemd.calls();
        calls.iter().filter(|call| call.starts_with(prefix)).count()
    }

    async fn assign(&mut self, units: &[(&str, &str)], desired: DesiredState) {
        let files: Vec<UnitFile> = units.iter().map(|(_, text)| file(text)).collect();
        let write = |(file, (name, _)): (_, &(&str, &str))| write(name, file, desired);
        let writes: Vec<UnitWrite> = files.iter().zip(units).map(write).collect();
        self.registry.put_units(&writes).await.unwrap();
        let assign = |write: &UnitWrite| Change::Assign {
            unit: write.name.clone(),
            machine: id(),
            assignment: Assignment::new(write.record.hash, desired),
            global: false,
        };
        self.commit(writes.iter().map(assign).collect()).await;
    }

    /// Asks for another start of a launched unit.
    pub(crate) async fn request_start(&mut self, name: &str, text: &str, request: u64) {
        let assign = Change::Assign {
            unit: unit(name),
            machine: id(),
            assignment: Assignment {
                start_request: request,
                ..Assignment::new(file(text).hash(), DesiredState::Launched)
            },
            global: false,
        };
        self.commit(vec![assign]).await;
    }

    async fn commit(&mut self, changes: Vec<Change>) {
        self.leadership.commit(&changes).await.unwrap();
    }
}

impl Drop for TestMachine {
    fn drop(&mut self) {
        if let Some(task) = &self.agent_task {
            task.abort();
        }
    }
}

async fn agent(
    registry: &Registry,
    systemd: &FakeSystemd,
    directories: &Directories,
    credentials: &TestCredentials,
    contents: &TestContents,
) -> Arc<Agent> {
    let agent = Agent::new(
        registry.clone(),
        Arc::new(systemd.clone()),
        directories.clone(),
        Some(Arc::new(credentials.clone())),
        Some(Arc::new(contents.clone())),
    );
    agent.await.unwrap()
}

pub(crate) fn unit(name: &str) -> UnitName {
    UnitName::parse(name).unwrap()
}

pub(crate) fn file(text: &str) -> UnitFile {
    UnitFile::parse(text.as_bytes()).unwrap()
}

fn write<'a>(name: &str, file: &'a UnitFile, desired: DesiredState) -> UnitWrite<'a> {
    let (name, hash, precondition) = (unit(name), file.hash(), Precondition::None);
    UnitWrite {
        name,
        record: UnitRecord::new(hash, desired),
        file: Some(file),
        precondition,
        machine: None,
    }
}

fn id() -> MachineId {
    MachineId::parse("m1").unwrap()
}

fn machine() -> Machine {
    Machine {
        version: "1.0.0".to_owned(),
        boot_id: "boot-1".to_owned(),
        ..Machine::new(id())
    }
}
