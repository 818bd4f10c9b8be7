//! Limits what one client may use of this fleetd at a time, so that the others can work.
//!
//! A client is a user of the cluster, a user of this machine at the unix socket, or an address. Other
//! members are not limited: they limit their own clients.

use std::collections::HashMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use hyper::body::Bytes;
use model::limits::{CONNECTIONS, LOCAL_CONNECTIONS, Limit, MEMORY, REQUESTS};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::memory;

/// Number of requests of a client that are processed at a time. Those that only wait for events do
/// not count.
const MAX_IN_PROGRESS: usize = 32;

/// How long a request waits for earlier ones of the same client.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// Maximum duration of a connection whose client has too many others.
pub const REFUSAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The unit in which memory is counted.
const BLOCK: usize = 1024;

/// What an open connection takes, apart from its requests.
const CONNECTION_BYTES: usize = 64 << 10;

/// Who uses this fleetd.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Client {
    /// A user of the cluster.
    User(String),
    /// A user of this machine, by ID.
    Process(u32),
    /// An address from which requests come without a certificate.
    Address(IpAddr),
}

impl Client {
    fn max_connections(&self) -> Limit {
        match self {
            Client::Process(_) => LOCAL_CONNECTIONS,
            Client::User(_) | Client::Address(_) => CONNECTIONS,
        }
    }
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Client::User(name) => write!(f, "user {name}"),
            Client::Process(id) => write!(f, "the user with ID {id}"),
            Client::Address(address) => write!(f, "address {address}"),
        }
    }
}

/// A client has as much as it may have at a time. The API refuses a request with this extension.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{client} has {max} {what} on this machine, the most that one client may have: close some, or try again later"
)]
pub struct LimitReached {
    /// The client, as messages name it.
    pub client: String,
    /// The limit.
    pub max: usize,
    /// What is limited.
    pub what: &'static str,
}

/// All clients that are connected.
#[derive(Debug, Default)]
pub struct Clients(Mutex<HashMap<Client, Weak<ClientLimits>>>);

impl Clients {
    /// Returns the limits of a client, which all its connections share.
    pub fn get(&self, client: Client) -> Arc<ClientLimits> {
        let mut clients = self.0.lock();
        if let Some(limits) = clients.get(&client).and_then(Weak::upgrade) {
            return limits;
        }
        clients.retain(|_, limits| limits.strong_count() > 0);
        let limits = Arc::new(ClientLimits::new(client.clone()));
        clients.insert(client, Arc::downgrade(&limits));
        limits
    }
}

/// What a client may still use.
#[derive(Debug)]
pub struct ClientLimits {
    client: Client,
    connections: Arc<Semaphore>,
    requests: Arc<Semaphore>,
    in_progress: Arc<Semaphore>,
    /// In [`BLOCK`]s.
    memory: Arc<Semaphore>,
}

/// A connection of a client.
#[derive(Debug)]
pub struct ClientConnection {
    _permit: OwnedSemaphorePermit,
}

impl Drop for ClientConnection {
    fn drop(&mut self) {
        memory::released(CONNECTION_BYTES);
    }
}

/// A request that is being processed.
#[derive(Debug)]
pub struct AdmittedRequest {
    /// Held until the response is complete.
    pub request: OwnedSemaphorePermit,
    /// Held until the response begins.
    pub in_progress: OwnedSemaphorePermit,
    /// Held until the body of the request was processed.
    pub body: OwnedSemaphorePermit,
}

/// Tells the connections of clients apart. Each request has that of its connection as an extension.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionId(u64);

impl ConnectionId {
    /// Returns an ID that no other connection of this process has.
    pub fn unique() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        ConnectionId(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

impl ClientLimits {
    fn new(client: Client) -> Self {
        let semaphore = |permits| Arc::new(Semaphore::new(permits));
        ClientLimits {
            connections: semaphore(client.max_connections().max),
            client,
            requests: semaphore(REQUESTS.max),
            in_progress: semaphore(MAX_IN_PROGRESS),
            memory: semaphore(MEMORY.max / BLOCK),
        }
    }

    /// The client, as messages name it.
    pub fn name(&self) -> String {
        self.client.to_string()
    }

    /// Counts a connection.
    pub fn connect(&self) -> Result<ClientConnection, LimitReached> {
        match self.connections.clone().try_acquire_owned() {
            Ok(permit) => Ok(ClientConnection { _permit: permit }),
            Err(_) => Err(self.reached(&self.client.max_connections())),
        }
    }

    /// Counts a request with a body of up to this size. Waits while earlier requests take too much.
    pub async fn admit(&self, body_bytes: usize) -> Result<AdmittedRequest, LimitReached> {
        let request = self
            .requests
            .clone()
            .try_acquire_owned()
            .map_err(|_| self.reached(&REQUESTS))?;
        let admitted = timeout(MAX_WAIT, async {
            let in_progress = self.in_progress.clone().acquire_owned().await.ok()?;
            Some((in_progress, self.reserve(body_bytes).await?))
        });
        match admitted.await {
            Ok(Some((in_progress, body))) => Ok(AdmittedRequest {
                request,
                in_progress,
                body,
            }),
            _ if self.in_progress.available_permits() == 0 => Err(LimitReached {
                client: self.name(),
                max: MAX_IN_PROGRESS,
                what: "requests in progress",
            }),
            _ => Err(self.reached(&MEMORY)),
        }
    }

    /// Counts a response until the client has read it. Waits while the client has not read others.
    pub async fn hold(&self, response: Bytes) -> Result<Bytes, LimitReached> {
        if response.is_empty() {
            return Ok(response);
        }
        match timeout(MAX_WAIT, self.reserve(response.len())).await {
            Ok(Some(permit)) => Ok(Bytes::from_owner(HeldBytes {
                bytes: response,
                _permit: permit,
            })),
            _ => Err(self.reached(&MEMORY)),
        }
    }

    /// Reserves memory. What is larger than the limit gets all of it. `None` only if the semaphore is
    /// closed, which never happens.
    async fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let blocks = bytes.min(MEMORY.max).div_ceil(BLOCK);
        let blocks = u32::try_from(blocks).unwrap_or(u32::MAX);
        self.memory.clone().acquire_many_owned(blocks).await.ok()
    }

    fn reached(&self, limit: &Limit) -> LimitReached {
        LimitReached {
            client: self.name(),
            max: limit.max,
            what: limit.unit,
        }
    }
}

/// A part of a response that the client has not read.
struct HeldBytes {
    bytes: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for HeldBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for HeldBytes {
    fn drop(&mut self) {
        memory::released(self.bytes.len());
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn user(clients: &Clients, name: &str) -> Arc<ClientLimits> {
        clients.get(Client::User(name.to_owned()))
    }

    #[test]
    fn connections_of_one_user_do_not_count_for_others() {
        let clients = Clients::default();
        let eve = user(&clients, "eve");
        let open: Vec<_> = (0..CONNECTIONS.max).map(|_| eve.connect()).collect();
        assert!(open.iter().all(Result::is_ok));
        let refused = user(&clients, "eve").connect().unwrap_err().to_string();
        assert!(
            refused.starts_with("user eve has 512 open connections"),
            "{refused}"
        );
        assert!(user(&clients, "alice").connect().is_ok());
        drop(open);
        assert!(eve.connect().is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn unread_responses_delay_only_the_same_client() {
        let clients = Clients::default();
        let (eve, alice) = (user(&clients, "eve"), user(&clients, "alice"));
        let large = || Bytes::from(vec![0; MEMORY.max / 2]);
        let unread = [
            eve.hold(large()).await.unwrap(),
            eve.hold(large()).await.unwrap(),
        ];
        let refused = eve.admit(1).await.unwrap_err().to_string();
        assert!(
            refused.contains("bytes of requests and unread responses"),
            "{refused}"
        );
        assert!(alice.hold(large()).await.is_ok());
        drop(unread);
        assert!(eve.admit(1).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_above_the_limit_is_sent_alone() {
        let alice = user(&Clients::default(), "alice");
        let large = alice
            .hold(Bytes::from(vec![0; 2 * MEMORY.max]))
            .await
            .unwrap();
        assert_eq!(large.len(), 2 * MEMORY.max);
        assert!(alice.hold(Bytes::from_static(b"x")).await.is_err());
    }
}
