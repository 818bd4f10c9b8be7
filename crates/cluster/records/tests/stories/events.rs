//! Events: written with their causes, read in order, limited in number.

use model::Cordon;
use model::event::{Event, EventKind};
use records::{CommitError, EventRecord, Registry};

use crate::fixtures::{assign, file, id, join, lead, running, soon, unit};
use crate::server::Server;

on_both!(
    commit_writes_its_events_in_the_same_transaction,
    repeated_cordon_writes_no_event,
    deposed_leader_writes_no_events,
    events_of_many_changes_are_summarized,
    unit_states_and_their_events_are_written_together,
    newest_events_are_read_first,
    watch_delivers_all_events_after_its_revision,
    watch_survives_a_compaction,
    leader_deletes_the_oldest_events,
    malformed_event_is_ignored,
);

fn scheduled(name: &str, to: &str) -> Event {
    let event = Event::new(EventKind::Scheduled).for_unit(&unit(name));
    event.on_machine(&id(to)).with_reason("to be launched")
}

fn started(name: &str) -> Event {
    Event::new(EventKind::Started).for_unit(&unit(name))
}

/// Reads all event records, the oldest first.
async fn all_records(registry: &Registry) -> Vec<EventRecord> {
    let mut list = registry.list_events().await.unwrap();
    let mut records = Vec::new();
    while let Some(older) = list.next_page().await.unwrap() {
        records.splice(0..0, older);
    }
    records
}

fn summaries(records: &[EventRecord]) -> Vec<String> {
    let events = records.iter().flat_map(|record| &record.events);
    let unit = |event: &Event| event.unit.as_ref().map(ToString::to_string);
    events
        .map(|event| format!("{} {}", event.kind, unit(event).unwrap_or_default()))
        .collect()
}

async fn commit_writes_its_events_in_the_same_transaction(server: Server) {
    let registry = server.registry().await;
    let mut leader = lead(&join(&registry, "m1").await).await;
    let hash = file("a").hash();
    let changes = [
        assign("a.service", "m1", hash),
        assign("b.service", "m2", hash),
    ];
    let events_of = |change| match change {
        1 => vec![scheduled("b.service", "m2")],
        _ => Vec::new(),
    };
    let committed = leader
        .commit_with_events(&changes, &events_of)
        .await
        .unwrap();

    let records = all_records(&registry).await;
    assert_eq!(
        summaries(&records),
        ["leader-elected ", "scheduled b.service"]
    );
    assert_eq!(records[1].revision, committed.revision);
    assert_eq!(records[1].events, [scheduled("b.service", "m2")]);
    assert_eq!(records[0].events[0].machine, Some(id("m1")));
    assert!(records[0].time > 1_700_000_000_000 && records[0].time <= records[1].time);
}

async fn repeated_cordon_writes_no_event(server: Server) {
    let registry = server.registry().await;
    let (plain, drain) = (Cordon::default(), Some(1));
    let drain = Cordon {
        drain,
        ..Cordon::default()
    };
    let orders = [None, Some(&plain), Some(&plain), Some(&drain), None, None];
    for cordon in orders {
        registry.cordon(&id("m1"), cordon, "").await.unwrap();
    }
    let events = summaries(&all_records(&registry).await);
    assert_eq!(events, ["cordoned ", "draining ", "uncordoned "]);
}

async fn deposed_leader_writes_no_events(server: Server) {
    let registry = server.registry().await;
    let mut leader = lead(&join(&registry, "m1").await).await;
    server
        .client()
        .await
        .delete("/fleet/leader", None)
        .await
        .unwrap();
    let events_of = |_| vec![scheduled("a.service", "m1")];
    let change = assign("a.service", "m1", file("a").hash());
    leader
        .commit_with_events(&[change], &events_of)
        .await
        .unwrap_err();
    assert_eq!(
        summaries(&all_records(&registry).await),
        ["leader-elected "]
    );
}

async fn events_of_many_changes_are_summarized(server: Server) {
    let registry = server.registry().await;
    let mut leader = lead(&join(&registry, "m1").await).await;
    let hash = file("a").hash();
    let names: Vec<String> = (0..500).map(|n| format!("u{n}.service")).collect();
    let change = |name: &String| assign(name, "m1", hash);
    let changes: Vec<_> = names.iter().map(change).collect();
    let events_of = |change: usize| vec![scheduled(&names[change], "m1")];
    leader
        .commit_with_events(&changes, &events_of)
        .await
        .unwrap();

    let records = all_records(&registry).await;
    let events = || records.iter().skip(1).flat_map(|record| &record.events);
    assert!(events().count() <= 10, "{records:#?}");
    assert_eq!(events().map(|event| event.count).sum::<usize>(), 500);
    assert!(events().all(|event| event.machine == Some(id("m1"))));
}

async fn unit_states_and_their_events_are_written_together(server: Server) {
    let registry = server.registry().await;
    let member = join(&registry, "m1").await;
    let state = running(file("a").hash());
    let rows = [(unit("a.service"), Some(state))];
    let batch = member.event_batch(vec![started("a.service")]);
    // the second write repeats the first, as after a lost answer
    for _ in 0..2 {
        let written = member.publish_with_events(&rows, batch.as_ref()).await;
        written.unwrap();
    }
    let records = all_records(&registry).await;
    assert_eq!(summaries(&records), ["started a.service"]);
    assert_eq!(records[0].events[0].machine, Some(id("m1")));
    assert!(member.event_batch(Vec::new()).is_none());

    member.leave().await.unwrap();
    let refused = member.event_batch(vec![started("b.service")]);
    member
        .publish_with_events(&[], refused.as_ref())
        .await
        .unwrap_err();
    let remaining = all_records(&registry).await;
    assert_eq!(remaining[0], records[0], "events survive the membership");
    assert_eq!(summaries(&remaining[1..]), ["machine-leaving "]);
}

/// Writes an event record for each number.
async fn write_events(member: &records::Membership, units: std::ops::Range<usize>) {
    for n in units {
        let batch = member.event_batch(vec![started(&format!("u{n}.service"))]);
        let written = member.publish_with_events(&[], batch.as_ref()).await;
        written.unwrap();
    }
}

async fn newest_events_are_read_first(server: Server) {
    let registry = server.registry().await;
    let member = join(&registry, "m1").await;
    write_events(&member, 0..150).await;
    let mut list = registry.list_events().await.unwrap();
    let newest = list.next_page().await.unwrap().unwrap();
    let before = list.next_page().await.unwrap().unwrap();
    assert_eq!((newest.len(), before.len()), (128, 22));
    assert_eq!(summaries(&newest).last().unwrap(), "started u149.service");
    assert_eq!(summaries(&before)[0], "started u0.service");
    assert!(list.next_page().await.unwrap().is_none());

    let mut list = registry.list_events().await.unwrap();
    list.retain_after(newest[126].revision);
    assert_eq!(list.next_page().await.unwrap().unwrap(), newest[127..]);
}

async fn watch_delivers_all_events_after_its_revision(server: Server) {
    let registry = server.registry().await;
    let member = join(&registry, "m1").await;
    write_events(&member, 0..2).await;
    let revision = registry.list_events().await.unwrap().revision;
    write_events(&member, 2..4).await;
    let mut watch = registry.watch_events(revision);
    let mut events = Vec::new();
    while events.len() < 2 {
        events.extend(summaries(
            &soon("the events written before the watch", watch.next()).await,
        ));
    }
    assert_eq!(events, ["started u2.service", "started u3.service"]);
    write_events(&member, 4..5).await;
    let records = soon("the new event", watch.next()).await;
    assert_eq!(summaries(&records), ["started u4.service"]);
}

async fn watch_survives_a_compaction(server: Server) {
    let registry = server.registry().await;
    let member = join(&registry, "m1").await;
    write_events(&member, 0..2).await;
    let revision = registry.list_events().await.unwrap().revision;
    write_events(&member, 2..5).await;
    let compacted = registry.list_events().await.unwrap().revision;
    server
        .client()
        .await
        .compact(compacted, None)
        .await
        .unwrap();
    let mut watch = registry.watch_events(revision);
    let records = soon("the compacted events", watch.next()).await;
    assert_eq!(
        summaries(&records),
        [
            "started u2.service",
            "started u3.service",
            "started u4.service"
        ]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_tells_of_a_restore_whose_revisions_have_passed_its_own() {
    let Some(mut etcd) = crate::etcd_process::Etcd::start(&[]).await else {
        return;
    };
    let registry = etcd.registry().await;
    let member = join(&registry, "m1").await;
    etcd.kill();
    let backup = etcd.backup();
    etcd.restart();
    etcd.wait_until_up().await;
    let mut proxy = crate::proxy::Proxy::start(&etcd.url()).await;
    let proxied = etcd.registry_through(&proxy).await;
    let mut watch = proxied.watch_events(proxied.list_events().await.unwrap().revision);
    write_events(&member, 0..1).await;
    assert_eq!(
        summaries(&soon("the event", watch.next()).await),
        ["started u0.service"]
    );

    proxy.disconnect().await;
    etcd.kill();
    etcd.restore(backup);
    etcd.wait_until_up().await;
    write_events(&member, 1..4).await;
    proxy.reconnect().await;
    let events = summaries(&soon("the notice", watch.next()).await);
    assert_eq!(events.last().unwrap(), "records-restored ");
    write_events(&member, 4..5).await;
    assert_eq!(
        summaries(&soon("the next event", watch.next()).await),
        ["started u4.service"]
    );
}

async fn leader_deletes_the_oldest_events(server: Server) {
    let registry = server.registry().await;
    let member = join(&registry, "m1").await;
    let leader = lead(&member).await;
    // from machines whose clocks are far behind and far ahead
    for time in ["00000000000001", "99999999999999"] {
        let key = format!("event/{time}-m2-000000");
        server.put(&key, r#"[{"kind":"stopped"}]"#).await;
    }
    write_events(&member, 0..10).await;
    server
        .put("event/00000000000002-m2-000001", r#"[{"kind":"failed"}]"#)
        .await;
    let trimmer = leader.event_trimmer(3);
    assert_eq!(trimmer.trim().await.unwrap(), 11);
    let remaining = summaries(&all_records(&registry).await);
    assert_eq!(
        remaining,
        ["started u8.service", "started u9.service", "failed "]
    );
    assert_eq!(trimmer.trim().await.unwrap(), 0);

    write_events(&member, 10..12).await;
    leader.resign().await.unwrap();
    assert!(matches!(trimmer.trim().await, Err(CommitError::Deposed)));
    assert_eq!(all_records(&registry).await.len(), 5);
}

async fn malformed_event_is_ignored(server: Server) {
    let registry = server.registry().await;
    let member = join(&registry, "m1").await;
    let mut mirror = registry.mirror().await;
    let mixed = r#"[{"kind":"exploded"},{"kind":"failed","unit":"no name"},7,{"kind":"failed","unit":"a.service","new":1}]"#;
    for (key, value) in [
        ("event/no-key", "[]"),
        ("event/00000000000001-m1-000001", "no json"),
        ("event/00000000000001-m1-000002", r#"{"kind":"failed"}"#),
        ("event/00000000000001-m1-000003", mixed),
    ] {
        server.put(key, value).await;
    }
    write_events(&member, 0..1).await;
    let records = all_records(&registry).await;
    assert_eq!(
        summaries(&records),
        ["failed a.service", "started u0.service"]
    );

    soon("the mirror to count the events", async {
        while mirror.event_records_written() < 5 {
            let affected = mirror.changed().await;
            assert!(affected.is_empty(), "{affected:?}");
        }
    })
    .await;
    let new_mirror = registry.mirror().await;
    assert_eq!(
        new_mirror.event_records_written(),
        0,
        "existing events are not counted"
    );
    assert_eq!(new_mirror.cluster().machines.len(), 1);
}
