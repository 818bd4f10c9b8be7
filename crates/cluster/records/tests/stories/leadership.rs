//! Leader elections.

use front_plan::table::{Entry, SEAL, Table};
use model::Change;
use records::{CommitError, RecordKind};

use crate::etcd_process::Etcd;
use crate::fixtures::{assign, file, id, join, lead, soon};
use crate::server::Server;

on_both!(
    next_leader_takes_over_at_once,
    resignation_allows_an_election,
    deposed_leader_writes_nothing,
    vacant_leadership_is_reported_at_once,
    table_of_the_front_counts_only_while_the_leader_renews_it,
);

async fn next_leader_takes_over_at_once(server: Server) {
    let registry = server.registry().await;
    let (one, two) = (join(&registry, "m1").await, join(&registry, "m2").await);
    let first = lead(&one).await;
    assert!(two.campaign().await.unwrap().is_none());

    let vacancy = soon("the vacancy", two.leadership_vacant());
    let ((), left) = tokio::join!(vacancy, one.leave());
    left.unwrap();
    let second = lead(&two).await;
    assert!(second.revision > first.revision);
    assert_eq!(
        registry
            .snapshot(&[RecordKind::Leader])
            .await
            .unwrap()
            .leader,
        Some(id("m2"))
    );
}

async fn resignation_allows_an_election(server: Server) {
    let registry = server.registry().await;
    let (one, two) = (join(&registry, "m1").await, join(&registry, "m2").await);
    lead(&one).await.resign().await.unwrap();
    lead(&two).await;
    assert!(one.campaign().await.unwrap().is_none());
}

async fn deposed_leader_writes_nothing(server: Server) {
    let registry = server.registry().await;
    let (one, two) = (join(&registry, "m1").await, join(&registry, "m2").await);
    let mut deposed = lead(&one).await;
    server.delete("leader").await;
    let mut leader = lead(&two).await;

    let hash = file("a").hash();
    let delete_file = Change::DeleteFile { hash, revision: 1 };
    for change in [assign("a.service", "m1", hash), delete_file] {
        let outcome = deposed.commit(&[change]).await;
        match outcome {
            Err(CommitError::Deposed) => {}
            Ok(summary) => assert_eq!((summary.revision, summary.deleted_files), (0, 0)),
            Err(other) => panic!("{other}"),
        }
    }
    deposed.resign().await.unwrap();
    leader
        .commit(&[assign("a.service", "m2", hash)])
        .await
        .expect("a resignation does not affect another leader");

    let cluster = registry
        .snapshot(&[
            RecordKind::Targets,
            RecordKind::Schedule,
            RecordKind::Leader,
        ])
        .await
        .unwrap();
    assert_eq!(cluster.targets["a.service"], id("m2"));
    assert!(!cluster.schedule.contains_key("m1"));
    assert_eq!(cluster.leader, Some(id("m2")));
}

async fn vacant_leadership_is_reported_at_once(server: Server) {
    let member = join(&server.registry().await, "m1").await;
    soon("the vacancy", member.leadership_vacant()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_of_a_restored_backup_continues() {
    let Some(mut etcd) = Etcd::start(&[]).await else {
        return;
    };
    let registry = etcd.registry().await;
    let (one, two) = (join(&registry, "m1").await, join(&registry, "m2").await);
    let leader = lead(&one).await;
    etcd.kill();
    let backup = etcd.backup();
    etcd.restart();
    leader.resign().await.unwrap();
    let second = lead(&two).await;
    let waiting = tokio::spawn({
        let one = one.clone();
        async move { one.leadership_vacant().await }
    });

    etcd.kill();
    etcd.restore(backup);
    soon("the vacancy", waiting).await.unwrap();
    lead(&one).await;
    let refused = { second }
        .commit(&[assign("a.service", "m2", file("a").hash())])
        .await;
    assert!(matches!(refused, Err(CommitError::Deposed)));
}

async fn table_of_the_front_counts_only_while_the_leader_renews_it(server: Server) {
    let registry = server.registry().await;
    lead(&join(&registry, "m1").await).await;
    let table = Table::from_iter([
        ("machine/m1".to_owned(), Entry::Serves(true)),
        (SEAL.to_owned(), Entry::Seal(0)),
    ]);
    let mut other = registry.table_writer(id("m2")).await;
    other.write(&table).await.unwrap();
    let mut watch = registry.watch_table::<Entry>("").await;
    assert!(watch.entries.is_empty());

    let mut leader = registry.table_writer(id("m1")).await;
    leader.write(&table).await.unwrap();
    while !watch.is_sealed() {
        soon("the seal", watch.changed()).await;
    }
    assert_eq!(watch.entries, table);
    // an entry that someone deletes right after its first write is written again
    server.delete("front/machine/m1").await;
    while watch.entries == table {
        soon("the deletion", watch.changed()).await;
    }
    soon("the entry", async {
        while !registry
            .watch_table::<Entry>("machine/")
            .await
            .entries
            .contains_key("machine/m1")
        {
            leader.write(&table).await.unwrap();
        }
    })
    .await;
    while watch.is_sealed() {
        soon("the end of the seal", watch.changed()).await;
    }
}
