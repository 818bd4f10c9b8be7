//! Mirrors and schedule watches, and how they recover.

use model::{ChangeSet, ChangedItem, Cluster};
use records::{Mirror, Precondition};

use crate::etcd_process::Etcd;
use crate::fixtures::{assign, file, id, join, launched, lead, running, soon, unit, write};
use crate::proxy::Proxy;
use crate::server::Server;

on_both!(
    mirror_shows_existing_and_new_records,
    mirror_applies_a_burst_of_changes,
    mirror_survives_a_compaction,
    schedule_watch_shows_only_its_machine,
    mirror_lists_several_pages,
    readers_share_one_watch_and_get_their_own_changes,
    catching_up_misses_no_change_beside_the_keys_of_other_programs,
);

async fn mirror_shows_existing_and_new_records(server: Server) {
    let registry = server.registry().await;
    let web = file("web");
    registry
        .put_units(&[write("a.service", &web, Precondition::Absent)])
        .await
        .unwrap();

    let mut mirror = registry.mirror().await;
    let unit_a = &mirror.cluster().units["a.service"];
    assert_eq!(unit_a.hash, web.hash());
    assert!(unit_a.requirements.is_some(), "the mirror has its file");

    let member = join(&registry, "m1").await;
    member
        .publish(&[(unit("a.service"), Some(running(web.hash())))])
        .await
        .unwrap();
    until(&mut mirror, "the state", |cluster| {
        cluster.unit_states.contains_key("a.service")
    })
    .await;
    assert_eq!(mirror.cluster().machines["m1"], member.machine);

    registry.destroy_unit(&unit("a.service")).await.unwrap();
    until(&mut mirror, "the end of the unit", |cluster| {
        cluster.units.is_empty()
    })
    .await;
}

async fn mirror_applies_a_burst_of_changes(server: Server) {
    let registry = server.registry().await;
    let mut mirror = registry.mirror().await;
    let mut leader = lead(&join(&registry, "m1").await).await;
    let hash = file("x").hash();
    let changes: Vec<_> = (0..50)
        .map(|n| assign(&format!("u{n}.service"), "m1", hash))
        .collect();
    let summary = leader.commit(&changes).await.unwrap();

    until(&mut mirror, "the commit", |cluster| {
        cluster.revision >= summary.revision
    })
    .await;
    assert_eq!(mirror.cluster().targets.len(), 50);
    assert_eq!(mirror.cluster().schedule["m1"].len(), 50);
}

async fn mirror_survives_a_compaction(server: Server) {
    let registry = server.registry().await;
    server.put("metadata/m1/before", r#"{"value":"1"}"#).await;
    let mut mirror = registry.mirror().await;
    server.put("metadata/m1/after", r#"{"value":"2"}"#).await;
    server.delete("metadata/m1/before").await;
    server.compact().await;
    server.put("metadata/m1/later", r#"{"value":"3"}"#).await;

    until(&mut mirror, "the newest record", |cluster| {
        cluster
            .metadata_overrides
            .get("m1")
            .is_some_and(|keys| keys.contains_key("later"))
    })
    .await;
    let keys: Vec<_> = mirror.cluster().metadata_overrides["m1"]
        .keys()
        .cloned()
        .collect();
    assert_eq!(keys, ["after", "later"]);
}

async fn schedule_watch_shows_only_its_machine(server: Server) {
    let registry = server.registry().await;
    let mut leader = lead(&join(&registry, "m1").await).await;
    let hash = file("x").hash();
    leader
        .commit(&[
            assign("a.service", "m1", hash),
            assign("z.service", "m1.b", hash),
        ])
        .await
        .unwrap();

    let mut schedule = registry.watch_schedule(&id("m1")).await;
    assert_eq!(
        schedule.assignments.keys().collect::<Vec<_>>(),
        [&unit("a.service")]
    );
    assert_eq!(schedule.generation, None);

    let confirm = model::Change::ConfirmSchedule {
        machine: id("m1"),
        generation: 7,
    };
    leader
        .commit(&[assign("b.service", "m1", hash), confirm])
        .await
        .unwrap();
    soon("the confirmation", async {
        while schedule.generation != Some(7) {
            schedule.changed().await;
        }
    })
    .await;
    assert_eq!(schedule.assignments["b.service"], launched(hash));
    assert_eq!(schedule.assignments.len(), 2);
}

async fn mirror_lists_several_pages(server: Server) {
    let registry = server.registry().await;
    let mut leader = lead(&join(&registry, "m1").await).await;
    let hash = file("x").hash();
    // two records each: more than one page
    let changes: Vec<_> = (0..5_100)
        .map(|n| assign(&format!("u{n}.service"), "m1", hash))
        .collect();
    leader.commit(&changes).await.unwrap();

    let mirror = registry.mirror().await;
    assert_eq!(mirror.cluster().targets.len(), 5_100);
    assert_eq!(mirror.cluster().schedule["m1"].len(), 5_100);
    assert_eq!(
        registry.watch_schedule(&id("m1")).await.assignments.len(),
        5_100
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mirror_survives_a_restart_of_etcd() {
    let Some(mut etcd) = Etcd::start(&[]).await else {
        return;
    };
    let registry = etcd.registry().await;
    registry
        .put_units(&[write("a.service", &file("a"), Precondition::Absent)])
        .await
        .unwrap();
    let mut mirror = registry.mirror().await;

    etcd.kill();
    soon("the mirror to notice", async {
        while mirror.is_connected() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    assert_eq!(
        mirror.cluster().units.len(),
        1,
        "the mirror keeps its content"
    );

    etcd.restart();
    registry
        .put_units(&[write("b.service", &file("b"), Precondition::Absent)])
        .await
        .unwrap();
    until(&mut mirror, "the write after the outage", |cluster| {
        cluster.units.len() == 2
    })
    .await;
    assert!(mirror.is_connected());
    assert_eq!(registry.last_rollback(), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mirror_catches_up_after_an_outage_with_a_compaction() {
    let Some(etcd) = Etcd::start(&[]).await else {
        return;
    };
    let registry = etcd.registry().await;
    registry
        .put_units(&[write("a.service", &file("a"), Precondition::Absent)])
        .await
        .unwrap();
    let mut proxy = Proxy::start(&etcd.url()).await;
    let mut mirror = etcd.registry_through(&proxy).await.mirror().await;

    proxy.disconnect().await;
    registry.destroy_unit(&unit("a.service")).await.unwrap();
    registry
        .put_units(&[write("b.service", &file("b"), Precondition::Absent)])
        .await
        .unwrap();
    let mut client = etcd.client().await;
    let revision = client
        .get("x", None)
        .await
        .unwrap()
        .header()
        .unwrap()
        .revision();
    client.compact(revision, None).await.unwrap();

    proxy.reconnect().await;
    until(
        &mut mirror,
        "the unit written during the outage",
        |cluster| cluster.units.contains_key("b.service"),
    )
    .await;
    assert_eq!(
        mirror.cluster().units.len(),
        1,
        "the unit destroyed during the outage is missing"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mirror_detects_an_empty_etcd() {
    let Some(mut etcd) = Etcd::start(&[]).await else {
        return;
    };
    let registry = etcd.registry().await;
    let files = [file("a"), file("b"), file("c")];
    for (n, file) in files.iter().enumerate() {
        registry
            .put_units(&[write(&format!("{n}.service"), file, Precondition::Absent)])
            .await
            .unwrap();
    }
    let mut mirror = registry.mirror().await;

    etcd.kill();
    etcd.restart_empty();
    until(&mut mirror, "the empty registry", |cluster| {
        cluster.units.is_empty()
    })
    .await;
    assert!(registry.last_rollback().is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mirror_detects_a_restored_backup_with_newer_writes() {
    let Some(mut etcd) = Etcd::start(&[]).await else {
        return;
    };
    let registry = etcd.registry().await;
    let put = async |name: &str| {
        let file = file(name);
        let unit = [write(name, &file, Precondition::Absent)];
        registry.put_units(&unit).await.unwrap();
    };
    put("known.service").await;
    etcd.kill();
    let backup = etcd.backup();
    etcd.restart();
    put("lost.service").await;
    let mut proxy = Proxy::start(&etcd.url()).await;
    let proxied = etcd.registry_through(&proxy).await;
    let (mut mirror, mut schedule) = (
        proxied.mirror().await,
        proxied.watch_schedule(&id("m1")).await,
    );

    proxy.disconnect().await;
    etcd.kill();
    etcd.restore(backup);
    // new writes reach the revision that the mirror knows, and pass it
    let mut leader = lead(&join(&registry, "m1").await).await;
    let assignment = assign("new.service", "m1", file("x").hash());
    leader.commit(&[assignment]).await.unwrap();
    for name in ["new.service", "newer.service", "newest.service"] {
        put(name).await;
    }

    proxy.reconnect().await;
    until(&mut mirror, "the newest unit", |cluster| {
        cluster.units.contains_key("newest.service")
    })
    .await;
    let units: Vec<&str> = mirror
        .cluster()
        .units
        .keys()
        .map(|name| name.as_str())
        .collect();
    let expected = ["known", "new", "newer", "newest"].map(|name| format!("{name}.service"));
    assert_eq!(units, expected);
    // detected although the revision has not decreased
    assert!(proxied.last_rollback().is_some());
    soon("the new assignment", async {
        while !schedule.assignments.contains_key("new.service") {
            schedule.changed().await;
        }
    })
    .await;
}

/// As after `snapshot restore --bump-revision` with a small number: the revision does not decrease, and
/// the range that is watched has not changed since the backup.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_with_higher_revisions_is_detected() {
    let Some(mut etcd) = Etcd::start(&[]).await else {
        return;
    };
    let mut proxy = Proxy::start(&etcd.url()).await;
    let proxied = etcd.registry_through(&proxy).await;
    let mut client = etcd.client().await;
    for _ in 0..50 {
        client.put("other", "x", None).await.unwrap();
    }
    let mut mirror = proxied.mirror().await;
    assert!(proxied.server_statuses().await[0].is_ok());
    etcd.restore_snapshot(async || {
        let file = file("lost");
        let unit = [write("lost.service", &file, Precondition::Absent)];
        proxied.put_units(&unit).await.unwrap();
        until(&mut mirror, "the unit", |cluster| cluster.units.len() == 1).await;
        proxy.disconnect().await;
    })
    .await;
    etcd.wait_until_up().await;
    let mut client = etcd.client().await;
    for _ in 0..10 {
        client.put("other", "x", None).await.unwrap();
    }
    assert_eq!(proxied.last_rollback(), None);
    proxy.reconnect().await;
    until(&mut mirror, "the records of the backup", |cluster| {
        cluster.units.is_empty()
    })
    .await;
    assert!(proxied.last_rollback().is_some());
}

/// Applies changes until a condition holds.
pub(crate) async fn until(
    mirror: &mut Mirror,
    description: &str,
    condition: impl Fn(&Cluster) -> bool,
) {
    soon(description, async {
        while !condition(mirror.cluster()) {
            mirror.changed().await;
        }
    })
    .await;
}

#[tokio::test]
async fn mirror_reaches_the_revision_of_a_hidden_record_on_request() {
    let server = Server::store().await;
    let registry = server.registry().await;
    let mut mirror = registry.mirror().await;
    let entry = records::VaultEntry {
        name: "secret".to_owned(),
        revision: 0,
        value: Some(vec![1]),
    };
    registry
        .hidden_identity_records()
        .put_vault_entry(entry)
        .await
        .unwrap();
    let revision = registry.ping().await.unwrap();
    soon("the progress", registry.feed().catch_up(Some(revision))).await;
    assert!(mirror.update().is_empty(), "the records were listed again");
    assert_eq!(mirror.cluster().revision, revision);
}

async fn readers_share_one_watch_and_get_their_own_changes(server: Server) {
    let (registry, web) = (server.registry().await, file("web"));
    let (mut quick, mut slow) = (registry.mirror().await, registry.clone().mirror().await);
    let watched = registry.watched_records();
    for name in ["a.service", "b.service"] {
        let writes = [write(name, &web, Precondition::Absent)];
        registry.put_units(&writes).await.unwrap();
        until(&mut quick, name, |cluster| cluster.units.contains_key(name)).await;
    }
    assert!(slow.cluster().units.is_empty());
    let ChangeSet::Items(items) = slow.update() else {
        panic!("the records were listed again");
    };
    for name in ["a.service", "b.service"] {
        assert!(items.contains(&ChangedItem::Unit(unit(name))), "{items:?}");
    }
    assert!(slow.cluster().units.is_same(&quick.cluster().units));
    assert_eq!(registry.watched_records() - watched, items.len() as u64);
    drop((quick, slow));
    assert!(registry.running_feed().is_none());
}

async fn catching_up_misses_no_change_beside_the_keys_of_other_programs(server: Server) {
    let (registry, mut other_program) = (server.registry().await, server.client().await);
    let mut mirror = registry.mirror().await;
    for exists in [true, false].repeat(5) {
        if exists {
            server.put("target/a.service", r#"{"machine":"m1"}"#).await;
        } else {
            server.delete("target/a.service").await;
        }
        other_program.put("/other", "", None).await.unwrap();
        let current = soon("the change", registry.mirror()).await;
        assert_eq!(current.cluster().targets.contains_key("a.service"), exists);
        // the history now ends after the mirror's revision
        other_program.put("/other", "", None).await.unwrap();
        server.compact().await;
        soon("the new reader", registry.mirror()).await;
        assert_ne!(
            mirror.update(),
            ChangeSet::All,
            "the records were listed again"
        );
    }
}

/// The watch of the first reader shows a higher revision than the restored etcd has.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_reader_gets_no_records_from_before_a_restore() {
    let Some(mut etcd) = Etcd::start(&[]).await else {
        return;
    };
    let (registry, web) = (etcd.registry().await, file("web"));
    let writes = [write("lost.service", &web, Precondition::Absent)];
    registry.put_units(&writes).await.unwrap();
    let first = registry.mirror().await;
    assert_eq!(first.cluster().units.len(), 1);
    etcd.kill();
    etcd.restart_empty();
    let second = soon("the new reader", registry.mirror()).await;
    assert!(second.cluster().units.is_empty());
}
