//! A small embedded store, which compacts its history almost at once.

use records::Precondition;
use store::{Options, Store};

use crate::fixtures::{file, soon, write};
use crate::server::Server;

/// With a quota of 256 KiB, the store keeps 16 KiB of history: less than one write.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mirror_survives_immediate_compactions() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(Options {
        dir: dir.path().to_owned(),
        name: "small".into(),
        client_urls: vec![],
        quota_bytes: 256 << 10,
        cluster: None,
    });
    let server = Server::Store(Box::new(store.await.unwrap()));
    let registry = server.registry().await;
    let mut mirror = registry.mirror().await;
    let mut client = server.client().await;
    let writer = tokio::spawn(async move {
        loop {
            client.put("busy", vec![0; 20_000], None).await.unwrap();
        }
    });

    let web = file("web");
    // enough for several transactions, which read at the revision of the first one
    let mut hashes: Vec<_> = (0..300).map(|n| file(&n.to_string()).hash()).collect();
    hashes.push(web.hash());
    for n in 0..15 {
        let name = format!("u{n}.service");
        registry
            .put_units(&[write(&name, &web, Precondition::Absent)])
            .await
            .unwrap();
        assert_eq!(registry.files(&hashes).await.unwrap().len(), 1);
        soon("the mirror to show the unit", async {
            while !mirror.cluster().units.contains_key(name.as_str()) {
                mirror.changed().await;
            }
        })
        .await;
    }
    writer.abort();
    soon("an answer", registry.ping()).await.unwrap();
}
