//! The servers that the tests run on.

use std::time::Duration;

use records::Registry;

use crate::etcd_process::Etcd;

/// Timeout of calls. Generous, because the machine that runs the tests may be busy.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const PREFIX: &str = "/fleet/";

/// An empty server, which ends when it is dropped.
pub(crate) enum Server {
    Etcd(Box<Etcd>),
    Store(Box<store::Store>),
}

impl Server {
    /// Starts etcd. `None` if it is not installed; see [`Etcd::spawn`].
    pub(crate) async fn etcd() -> Option<Self> {
        Some(Server::Etcd(Box::new(Etcd::start(&[]).await?)))
    }

    /// Creates an embedded store in memory.
    pub(crate) async fn store() -> Self {
        Server::Store(Box::new(store::Store::in_memory().await.unwrap()))
    }

    /// Opens a connection.
    pub(crate) async fn registry(&self) -> Registry {
        match self {
            Server::Etcd(etcd) => etcd.registry().await,
            Server::Store(store) => Registry::from_channel(
                records::Channel::Custom(store.service()),
                PREFIX,
                REQUEST_TIMEOUT,
            )
            .await
            .unwrap(),
        }
    }

    /// Opens a plain client, for requests that the registry never makes.
    pub(crate) async fn client(&self) -> etcd_client::Client {
        match self {
            Server::Etcd(etcd) => etcd.client().await,
            Server::Store(store) => {
                let channel = etcd_client::Channel::Tonic(store.channel());
                etcd_client::Client::from_channel(channel, None)
                    .await
                    .unwrap()
            }
        }
    }

    /// Writes a record.
    pub(crate) async fn put(&self, key: &str, value: &str) {
        self.put_on(key, value, 0).await;
    }

    /// Writes a record on a lease, or on none if `lease` is 0.
    pub(crate) async fn put_on(&self, key: &str, value: &str, lease: i64) {
        let options = etcd_client::PutOptions::new().with_lease(lease);
        self.client()
            .await
            .put(format!("{PREFIX}{key}"), value, Some(options))
            .await
            .unwrap();
    }

    /// Reads a record.
    pub(crate) async fn get(&self, key: &str) -> String {
        let key = format!("{PREFIX}{key}");
        let response = self.client().await.get(key, None).await.unwrap();
        response.kvs()[0].value_str().unwrap().to_owned()
    }

    /// Deletes a record.
    pub(crate) async fn delete(&self, key: &str) {
        self.client()
            .await
            .delete(format!("{PREFIX}{key}"), None)
            .await
            .unwrap();
    }

    /// Compacts the history up to the current revision.
    pub(crate) async fn compact(&self) {
        let mut client = self.client().await;
        let revision = client
            .get("x", None)
            .await
            .unwrap()
            .header()
            .unwrap()
            .revision();
        client.compact(revision, None).await.unwrap();
    }
}
