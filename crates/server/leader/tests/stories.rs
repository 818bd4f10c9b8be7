//! Runs engines on an embedded store.
#![allow(clippy::unwrap_used, missing_docs)]

use std::collections::BTreeMap;
use std::time::Duration;

use deployment_plan::{DesiredUnit, Request};
use leader::{Options, Status};
use model::event::{Event, EventKind};
use model::{Cluster, DesiredState, Machine, MachineId, Phase, UnitRecord, UnitState};
use records::{MemberError, Membership, Mirror, Precondition, RecordKind, Registry, UnitWrite};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use unitfile::{UnitFile, UnitName};

const TTL: Duration = Duration::from_secs(60);

#[tokio::test]
async fn launched_units_are_placed_and_destroyed_units_removed() {
    let store = Server::start().await;
    let registry = store.registry().await;
    let engine = Engine::start(&registry, &join(&registry, "m1").await);
    join(&registry, "m2").await;
    let mut mirror = registry.mirror().await;

    launch(&registry, &["a.service", "b.service"]).await;
    until(&mut mirror, "both units to be placed", |cluster| {
        cluster.targets.len() == 2
    })
    .await;
    let cluster = mirror.cluster();
    assert_ne!(
        cluster.targets["a.service"], cluster.targets["b.service"],
        "the load is spread"
    );
    assert_eq!(cluster.schedule.len(), 2);

    registry.destroy_unit(&unit("a.service")).await.unwrap();
    until(
        &mut mirror,
        "the unit and its file to be deleted",
        |cluster| !cluster.targets.contains_key("a.service") && cluster.files.len() == 1,
    )
    .await;
    assert!(engine.status.borrow().leader_since.is_some());
    engine.stop().await.unwrap();
}

#[tokio::test]
async fn unit_that_fits_no_machine_is_pending_until_one_joins() {
    let store = Server::start().await;
    let registry = store.registry().await;
    let mut engine = Engine::start(&registry, &join(&registry, "m1").await);
    put(&registry, "picky.service", &unit_file_for_m2()).await;
    engine
        .until("the unit to be pending", |status| {
            *status.pending == [unit("picky.service")]
        })
        .await;
    let event = soon("the event", first_event(&registry, EventKind::Pending)).await;
    assert_eq!(event.unit, Some(unit("picky.service")));
    assert_eq!(
        event.reason,
        "no machine fits: 1 machine does not match MachineID=m2"
    );

    join(&registry, "m2").await;
    let mut mirror = registry.mirror().await;
    until(&mut mirror, "the unit to be placed", |cluster| {
        cluster.targets.get("picky.service") == Some(&id("m2"))
    })
    .await;
    engine
        .until("no unit to be pending", |status| status.pending.is_empty())
        .await;
}

#[tokio::test]
async fn new_leader_reports_only_pending_units_that_were_not_reported() {
    let store = Server::start().await;
    let registry = store.registry().await;
    let machine = join(&registry, "m1").await;
    for name in ["a.service", "b.service"] {
        put(&registry, name, &unit_file_for_m2()).await;
        let engine = Engine::start(&registry, &machine);
        let is_reported = async {
            while reported_as_pending(&registry).await.last() != Some(&unit(name)) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        soon("the event", is_reported).await;
        engine.stop().await.unwrap();
    }
    let both = [unit("a.service"), unit("b.service")];
    assert_eq!(reported_as_pending(&registry).await, both);
}

#[tokio::test]
async fn next_leader_takes_over_when_the_leader_leaves() {
    let store = Server::start().await;
    let registry = store.registry().await;
    let leaving = join(&registry, "m1").await;
    let mut first = Engine::start(&registry, &leaving);
    first
        .until("the first to lead", |status| status.leader_since.is_some())
        .await;
    let mut second = Engine::start(&registry, &join(&registry, "m2").await);
    launch(&registry, &["a.service", "b.service"]).await;
    let mut mirror = registry.mirror().await;
    until(&mut mirror, "both units to be placed", |cluster| {
        cluster.targets.len() == 2
    })
    .await;

    leaving.leave().await.unwrap();
    second
        .until("the second to lead", |status| status.leader_since.is_some())
        .await;
    until(
        &mut mirror,
        "all units to be on the remaining machine",
        |cluster| {
            cluster.targets.values().all(|machine| *machine == id("m2"))
                && !cluster.schedule.contains_key("m1")
        },
    )
    .await;
    let error = first.ended().await.unwrap_err();
    assert!(matches!(error, MemberError::NotMember(_)), "{error}");
}

#[tokio::test(start_paused = true)]
async fn units_of_a_machine_move_when_its_lease_expires() {
    let store = Server::start().await;
    let registry = store.registry().await;
    let leader = join(&registry, "m1").await;
    let keep_alive = tokio::spawn({
        let leader = leader.clone();
        async move { leader.keep_alive().await }
    });
    let engine = Engine::start(&registry, &leader);
    let lost = registry
        .join(&machine("m2"), Duration::from_secs(5))
        .await
        .unwrap();
    let units = ["a.service", "b.service", "c.service", "d.service"];
    launch(&registry, &units).await;
    let mut mirror = registry.mirror().await;
    until(&mut mirror, "all units to be placed", |cluster| {
        cluster.targets.len() == 4
    })
    .await;
    let before = mirror.cluster().targets.clone();
    assert!(before.values().any(|machine| *machine == lost.machine.id));

    until(
        &mut mirror,
        "all units to be on the remaining machine",
        |cluster| cluster.targets.values().all(|machine| *machine == id("m1")),
    )
    .await;
    assert_eq!(mirror.cluster().schedule[&id("m1")].len(), 4);
    assert!(!mirror.cluster().machines.contains_key("m2"));
    drop((engine, keep_alive));
}

#[tokio::test]
async fn deposed_leader_stands_for_election_again() {
    let store = Server::start().await;
    let registry = store.registry().await;
    let mut engine = Engine::start(&registry, &join(&registry, "m1").await);
    engine
        .until("it to lead", |status| status.leader_since.is_some())
        .await;

    store.delete("leader").await;
    engine
        .until("a second election", |status| status.elections == 2)
        .await;
    launch(&registry, &["a.service"]).await;
    let mut mirror = registry.mirror().await;
    until(&mut mirror, "the unit to be placed", |cluster| {
        cluster.targets.len() == 1
    })
    .await;
}

#[tokio::test]
async fn foreign_commit_ends_the_leadership_without_duplicate_assignments() {
    let store = Server::start().await;
    let registry = store.registry().await;
    let mut engine = Engine::start(&registry, &join(&registry, "m1").await);
    launch(&registry, &["a.service"]).await;
    engine
        .until("its first commit", |status| status.changes > 0)
        .await;

    // A delayed request of an earlier process on this machine would look like this.
    store.put("commit", r#"{"leader":1,"nonce":1}"#).await;
    launch(&registry, &["b.service"]).await;
    let mut mirror = registry.mirror().await;
    until(&mut mirror, "the unit to be placed", |cluster| {
        cluster.targets.len() == 2
    })
    .await;
    engine
        .until("a second election", |status| status.elections == 2)
        .await;
    assert_eq!(
        mirror
            .cluster()
            .schedule
            .values()
            .map(model::SharedMap::len)
            .sum::<usize>(),
        2
    );
}

#[tokio::test]
async fn own_commits_and_unit_states_do_not_lead_to_new_plans() {
    let store = Server::start().await;
    let registry = store.registry().await;
    let member = join(&registry, "m1").await;
    let mut engine = Engine::start(&registry, &member);
    let mut mirror = registry.mirror().await;
    launch(&registry, &["a.service"]).await;
    until(&mut mirror, "the unit to be placed", |cluster| {
        cluster.targets.len() == 1
    })
    .await;
    let file = mirror.cluster().units["a.service"].hash;
    let changes = engine
        .until("its commit", |status| status.changes > 0)
        .await
        .changes;

    for sub in ["start-pre", "start", "running"] {
        member
            .publish(&[(unit("a.service"), Some(state(sub, file)))])
            .await
            .unwrap();
    }
    // Changes arrive in order: once the engine has placed this unit, it has seen the states.
    let plans = engine.status.borrow().plans;
    launch(&registry, &["b.service"]).await;
    let status = engine
        .until("the next commit", |status| status.changes > changes)
        .await;
    assert!(
        status.plans - plans <= 2,
        "{} plans for one new unit",
        status.plans - plans
    );
    assert_eq!(status.elections, 1);
}

#[tokio::test(start_paused = true)]
async fn deployment_of_restored_records_is_cancelled() {
    let store = Server::start().await;
    let registry = store.registry().await;
    let desired = DesiredUnit {
        file: unit_file_for_m2().into(),
        state: Some(DesiredState::Launched),
    };
    let mut request = Request {
        set: "shop".into(),
        units: BTreeMap::from([(unit("a.service"), desired)]),
        ..Request::default()
    };
    request.origin.id = "1".into();
    let empty = Cluster::default();
    let plan = deployment_plan::plan(&empty, &request).unwrap();
    registry
        .record_deployment(&plan, &empty, &[])
        .await
        .unwrap();
    // a machine that has noticed the restore
    let registration = Machine {
        min_epoch: 1,
        ..machine("m2")
    };
    let registration = serde_json::to_string(&registration).unwrap();
    store.put("machine/m2", &registration).await;

    let leader = join(&registry, "m1").await;
    let _engine = Engine::start(&registry, &leader);
    tokio::spawn(async move { leader.keep_alive().await });
    let mut mirror = registry.mirror().await;
    until(&mut mirror, "the deployment to end", |cluster| {
        cluster.sets["shop"].active().is_none()
    })
    .await;
    let cluster = mirror.cluster();
    assert_eq!(cluster.sets["shop"].deployments[0].phase, Phase::Cancelled);
    assert!(cluster.units.is_empty());
}

#[tokio::test]
async fn leader_resigns_on_shutdown() {
    let store = Server::start().await;
    let registry = store.registry().await;
    let mut engine = Engine::start(&registry, &join(&registry, "m1").await);
    engine
        .until("it to lead", |status| status.leader_since.is_some())
        .await;
    let status = engine.status.clone();
    engine.stop().await.unwrap();
    assert_eq!(
        registry
            .snapshot(&[RecordKind::Leader])
            .await
            .unwrap()
            .leader,
        None
    );
    assert!(status.borrow().leader_since.is_none());
}

#[tokio::test]
async fn oldest_events_are_deleted() {
    let store = Server::start().await;
    let registry = store.registry().await;
    store.put_events(0..records::MAX_EVENT_RECORDS + 50).await;
    let member = join(&registry, "m1").await;
    let _engine = Engine::start(&registry, &member);
    soon(
        "earlier events to be trimmed",
        Box::pin(store.until_trimmed()),
    )
    .await;
    store.put_events(10_000..10_150).await;
    soon("new events to be trimmed", Box::pin(store.until_trimmed())).await;
}

/// A store in memory, with a client for requests that the registry does not have.
struct Server(store::Store);

impl Server {
    async fn start() -> Self {
        Server(store::Store::in_memory().await.unwrap())
    }

    async fn registry(&self) -> Registry {
        Registry::from_channel(
            records::Channel::Tonic(self.0.channel()),
            "/fleet/",
            Duration::from_secs(10),
        )
        .await
        .unwrap()
    }

    async fn client(&self) -> etcd_client::Client {
        let channel = etcd_client::Channel::Tonic(self.0.channel());
        etcd_client::Client::from_channel(channel, None)
            .await
            .unwrap()
    }

    async fn put(&self, key: &str, value: &str) {
        self.client()
            .await
            .put(format!("/fleet/{key}"), value, None)
            .await
            .unwrap();
    }

    /// Writes event records with these numbers in their keys.
    async fn put_events(&self, numbers: std::ops::Range<usize>) {
        let mut client = self.client().await;
        for number in numbers {
            let key = format!("/fleet/event/{:014}-m2-000000", 1_795_752_503_123 + number);
            let events = r#"[{"kind":"stopped"}]"#;
            client.put(key, events, None).await.unwrap();
        }
    }

    /// Waits until the number of event records is near its limit.
    async fn until_trimmed(&self) {
        let mut client = self.client().await;
        let count_only = etcd_client::GetOptions::new()
            .with_prefix()
            .with_count_only();
        loop {
            let response = client.get("/fleet/event/", Some(count_only.clone())).await;
            let count = usize::try_from(response.unwrap().count()).unwrap();
            if (records::MAX_EVENT_RECORDS..records::MAX_EVENT_RECORDS + 100).contains(&count) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn delete(&self, key: &str) {
        self.client()
            .await
            .delete(format!("/fleet/{key}"), None)
            .await
            .unwrap();
    }
}

/// A running engine.
struct Engine {
    status: watch::Receiver<Status>,
    shutdown: CancellationToken,
    task: JoinHandle<Result<(), MemberError>>,
}

impl Engine {
    fn start(registry: &Registry, membership: &Membership) -> Self {
        let (registry, membership) = (registry.clone(), membership.clone());
        let (sender, status) = watch::channel(Status::default());
        let shutdown = CancellationToken::new();
        let token = shutdown.clone();
        let task = tokio::spawn(async move {
            leader::run(&registry, &membership, &Options::default(), &sender, &token).await
        });
        Engine {
            status,
            shutdown,
            task,
        }
    }

    async fn until(&mut self, what: &str, condition: impl FnMut(&Status) -> bool) -> Status {
        soon(what, self.status.wait_for(condition))
            .await
            .expect("the engine runs")
            .clone()
    }

    async fn stop(self) -> Result<(), MemberError> {
        self.shutdown.cancel();
        self.ended().await
    }

    async fn ended(self) -> Result<(), MemberError> {
        soon("the engine to end", self.task).await.unwrap()
    }
}

async fn until(mirror: &mut Mirror, what: &str, condition: impl Fn(&Cluster) -> bool) {
    soon(what, async {
        while !condition(mirror.cluster()) {
            mirror.changed().await;
        }
    })
    .await;
}

async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(Duration::from_secs(120), future).await {
        Ok(value) => value,
        Err(_) => panic!("timed out waiting for {what}"),
    }
}

/// Waits for the first event of a kind.
async fn first_event(registry: &Registry, kind: EventKind) -> Event {
    let mut stream = registry.watch_events(0);
    loop {
        let records = stream.next().await;
        let mut events = records.into_iter().flat_map(|record| record.events);
        if let Some(event) = events.find(|event| event.kind == kind) {
            return event;
        }
    }
}

/// The units that were reported as pending, oldest event first.
async fn reported_as_pending(registry: &Registry) -> Vec<UnitName> {
    let records = registry
        .list_events()
        .await
        .unwrap()
        .next_page()
        .await
        .unwrap();
    let events = records
        .into_iter()
        .flatten()
        .flat_map(|record| record.events);
    events
        .filter(|event| event.kind == EventKind::Pending)
        .filter_map(|event| event.unit)
        .collect()
}

/// A unit file that only the machine `m2` may run.
fn unit_file_for_m2() -> UnitFile {
    let text = "[Service]\nExecStart=/bin/true\n[X-Fleet]\nMachineID=m2\n";
    UnitFile::parse(text.as_bytes()).unwrap()
}

async fn join(registry: &Registry, name: &str) -> Membership {
    registry.join(&machine(name), TTL).await.unwrap()
}

async fn launch(registry: &Registry, names: &[&str]) {
    for name in names {
        let text = format!("[Service]\nExecStart=/bin/echo {name}\n");
        put(registry, name, &UnitFile::parse(text.as_bytes()).unwrap()).await;
    }
}

async fn put(registry: &Registry, name: &str, file: &UnitFile) {
    let write = UnitWrite {
        name: unit(name),
        record: UnitRecord::new(file.hash(), DesiredState::Launched),
        file: Some(file),
        precondition: Precondition::Absent,
        machine: None,
    };
    registry.put_units(&[write]).await.unwrap();
}

fn machine(name: &str) -> Machine {
    Machine {
        version: "1.0.0".to_owned(),
        boot_id: "boot-1".to_owned(),
        ..Machine::new(id(name))
    }
}

fn state(sub: &str, hash: unitfile::Hash) -> UnitState {
    UnitState {
        sub: sub.to_owned(),
        ..UnitState::running(hash)
    }
}

fn id(id: &str) -> MachineId {
    MachineId::parse(id).unwrap()
}

fn unit(name: &str) -> UnitName {
    UnitName::parse(name).unwrap()
}
