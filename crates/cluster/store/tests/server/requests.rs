//! Requests of an etcd client to a single store in this process.

mod file;
mod kv;
mod lease;
mod limits;
mod watch;

use std::path::Path;

use etcd_client::{Channel, Client};
use store::{Options, Store};

async fn client(store: &Store) -> Client {
    let channel = Channel::Tonic(store.channel());
    Client::from_channel(channel, None).await.unwrap()
}

/// A client of a new store in memory.
async fn empty_store() -> Client {
    client(&Store::in_memory().await.unwrap()).await
}

/// The options of a single store in a directory.
fn options(dir: &Path) -> Options {
    Options {
        dir: dir.to_owned(),
        name: "test".to_owned(),
        client_urls: vec![],
        quota_bytes: store::DEFAULT_QUOTA_BYTES,
        cluster: None,
    }
}
