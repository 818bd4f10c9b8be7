//! The network link between one machine and the store, with delays, partitions and broken
//! connections.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::stream;
use http_body_util::{BodyExt as _, StreamBody};
use records::Channel;
use store::Service;
use testkit::Rng;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep_until, timeout};
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceExt as _};

use super::connection::{Connection, Direction};
use crate::store_server::StoreServer;

/// A connection that is blocked for this time breaks. [`records::Options`] sends a keep-alive ping
/// after ten seconds of silence and waits two seconds for the answer.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(12);

/// The state of a link. Blocked messages are not lost: they arrive when the block ends, unless the
/// connection breaks first.
#[derive(Debug, Clone, Default)]
pub(crate) struct LinkState {
    /// Requests do not reach the store.
    pub(crate) requests_blocked: bool,
    /// Responses do not reach the machine.
    pub(crate) responses_blocked: bool,
    /// The fleetd at the end of the link is frozen, which blocks both directions.
    pub(crate) endpoint_frozen: bool,
    /// The maximum delay of a message in milliseconds.
    pub(crate) max_delay_millis: u64,
    /// The percentage of messages that break their connection.
    pub(crate) break_percent: u64,
    /// How often all connections were reset.
    resets: u64,
}

impl LinkState {
    fn blocks(&self, direction: Direction) -> bool {
        let blocked = match direction {
            Direction::Request => self.requests_blocked,
            Direction::Response => self.responses_blocked,
        };
        blocked || self.endpoint_frozen
    }

    fn blocks_any(&self) -> bool {
        self.blocks(Direction::Request) || self.blocks(Direction::Response)
    }
}

/// The network link between one machine and the store. Clones refer to the same link.
#[derive(Clone)]
pub(crate) struct Link {
    store: StoreServer,
    state: Arc<watch::Sender<LinkState>>,
    rng: Arc<Mutex<Rng>>,
}

impl Link {
    pub(crate) fn new(store: StoreServer, rng: Rng) -> Link {
        Link {
            store,
            state: Arc::default(),
            rng: Arc::new(Mutex::new(rng)),
        }
    }

    /// Changes the state of the link.
    pub(crate) fn update(&self, update: impl FnOnce(&mut LinkState)) {
        self.state.send_modify(update);
    }

    /// Breaks all connections.
    pub(crate) fn reset_connections(&self) {
        self.state.send_modify(|state| state.resets += 1);
    }

    /// A gRPC channel over this link. It opens a connection when it needs one, within
    /// `connect_timeout`, and uses one connection at a time.
    pub(crate) fn channel(&self, connect_timeout: Duration) -> Channel {
        let link = self.clone();
        let current = Arc::new(Mutex::new(None));
        Channel::Custom(BoxCloneSyncService::new(tower::service_fn(
            move |request| {
                let (link, current) = (link.clone(), Arc::clone(&current));
                async move {
                    let connected = timeout(connect_timeout, link.connection(&current)).await;
                    let connection =
                        connected.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?;
                    link.call(connection?, request).await
                }
            },
        )))
    }

    /// The current connection if it is open, else a new one.
    async fn connection(&self, current: &Mutex<Option<Connection>>) -> io::Result<Connection> {
        let open = |current: &Option<Connection>| current.clone().filter(Connection::is_open);
        if let Some(connection) = open(&lock(current)) {
            return Ok(connection);
        }
        self.wait_until(|state| !state.blocks_any()).await;
        let mut current = lock(current);
        // another request may have connected in the meantime
        let connection = open(&current).map_or_else(|| self.connect(), Ok)?;
        Ok(current.insert(connection).clone())
    }

    fn connect(&self) -> io::Result<Connection> {
        self.service()?;
        let resets = self.state.borrow().resets;
        let link = self.clone();
        Ok(Connection::open(async move {
            tokio::select! {
                () = link.wait_until(|state| state.resets != resets) => {}
                () = link.keepalive_timeout() => {}
                () = link.store.killed() => {}
            }
        }))
    }

    fn service(&self) -> io::Result<Service> {
        let service = self.store.service();
        service.ok_or_else(|| io::ErrorKind::ConnectionRefused.into())
    }

    /// Waits until the link has been blocked for [`KEEPALIVE_TIMEOUT`].
    async fn keepalive_timeout(&self) {
        loop {
            self.wait_until(LinkState::blocks_any).await;
            let unblocked = self.wait_until(|state| !state.blocks_any());
            if timeout(KEEPALIVE_TIMEOUT, unblocked).await.is_err() {
                return;
            }
        }
    }

    /// Sends a request and returns the response. A request that was sent reaches the store even if
    /// the caller drops this future.
    async fn call(
        self,
        connection: Connection,
        request: Request<Body>,
    ) -> Result<Response<Body>, BoxError> {
        let (sender, response) = oneshot::channel();
        // boxed: moving such a large future to the runtime is expensive
        tokio::spawn(Box::pin(async move {
            let exchange = connection.run(self.exchange(&connection, request));
            // fails if the caller has gone
            drop(sender.send(exchange.await));
        }));
        response.await??
    }

    async fn exchange(
        &self,
        connection: &Connection,
        request: Request<Body>,
    ) -> Result<Response<Body>, BoxError> {
        let delivered = request.map(|body| self.transmit(connection, Direction::Request, body));
        let response = self.service()?.oneshot(delivered).await?;
        self.delay(connection, Direction::Response).await?;
        Ok(response.map(|body| self.transmit(connection, Direction::Response, body)))
    }

    /// The body as it arrives at the other end, frame by frame.
    fn transmit(&self, connection: &Connection, direction: Direction, body: Body) -> Body {
        let start = (self.clone(), connection.clone(), body);
        let frames = stream::try_unfold(start, move |(link, connection, mut body)| async move {
            let next_frame = async {
                let Some(frame) = body.frame().await.transpose()? else {
                    return Ok(None);
                };
                link.delay(&connection, direction).await?;
                Ok::<_, BoxError>(Some(frame))
            };
            let frame = connection.run(next_frame).await??;
            Ok::<_, BoxError>(frame.map(|frame| (frame, (link, connection, body))))
        });
        Body::new(StreamBody::new(frames))
    }

    /// Waits until a message arrives. Fails if the connection breaks.
    async fn delay(&self, connection: &Connection, direction: Direction) -> io::Result<()> {
        let LinkState {
            max_delay_millis,
            break_percent,
            ..
        } = *self.state.borrow();
        if max_delay_millis > 0 {
            let earliest = Instant::now() + lock(&self.rng).millis(0..=max_delay_millis);
            sleep_until(connection.arrival_time(direction, earliest)).await;
        }
        if break_percent > 0 && lock(&self.rng).percent(break_percent) {
            connection.reset();
        }
        self.wait_until(|state| !state.blocks(direction)).await;
        connection.check_open()
    }

    async fn wait_until(&self, mut condition: impl FnMut(&LinkState) -> bool) {
        // usually true already, and this check is cheaper than a subscription
        if !condition(&self.state.borrow()) {
            // cannot fail: `self` keeps the sender
            drop(self.state.subscribe().wait_for(condition).await);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
