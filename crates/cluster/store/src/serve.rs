//! Serves the API on listeners, and to clients in the same process.
//!
//! Requests go to one of the member's two *parts*: its own copy of the records, or a client that
//! passes them on to another member's copy. The parts can change while a service is in use.

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, Stream, StreamExt as _};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::mpsc;
use tokio_stream::wrappers::{TcpListenerStream, UnboundedReceiverStream, UnixListenerStream};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::service::Routes;
use tonic::transport::server::Connected;
use tonic::transport::{Channel, Endpoint, Server, Uri};
use tower::util::BoxCloneSyncService;
use tower::{BoxError, Service as _, ServiceExt as _};

use crate::grpc::{Access, peer_routes, routes, unimplemented_reason};
use crate::node::Node;
use crate::parts::{self, Parts};
use crate::{Error, Store};

/// The buffer size of a connection within the process.
const DUPLEX_BYTES: usize = 64 << 10;
/// The time without traffic after which the server sends a keep-alive ping.
const PING_INTERVAL: Duration = Duration::from_secs(120);
/// The time limit for the answer to a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(20);

/// Answers requests of an etcd client in the same process without a connection. It is a custom
/// channel for `etcd_client`.
pub type Service = BoxCloneSyncService<Request<Body>, Response<Body>, BoxError>;

impl Store {
    /// Serves the API on `listener` until `shutdown` completes or the store stops.
    ///
    /// Pending requests are completed; watch and keep-alive streams are closed.
    ///
    /// # Errors
    /// The server failed.
    pub fn serve(
        &self,
        listener: TcpListener,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> impl Future<Output = Result<(), Error>> + Send + 'static {
        let incoming = TcpListenerStream::new(listener).inspect(|connection| {
            // responses are small and must not be delayed
            if let Ok(connection) = connection {
                _ = connection.set_nodelay(true);
            }
        });
        serve(tcp_server(), self.clone(), incoming, shutdown)
    }

    /// Like [`serve`](Self::serve), on a unix socket.
    ///
    /// # Errors
    /// The server failed.
    pub fn serve_unix(
        &self,
        listener: UnixListener,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> impl Future<Output = Result<(), Error>> + Send + 'static {
        let incoming = UnixListenerStream::new(listener);
        serve(Server::builder(), self.clone(), incoming, shutdown)
    }

    /// An HTTP/2 channel to the store without a socket, for `etcd_client::Client::from_channel`. It
    /// needs a tokio runtime. After the store has stopped, requests fail with `Unavailable`.
    pub fn channel(&self) -> Channel {
        let (listener, connections) = mpsc::unbounded_channel();
        let incoming = UnboundedReceiverStream::new(connections);
        let (store, never) = (self.clone(), std::future::pending());
        os::task::spawn(serve(Server::builder(), store, incoming, never));
        let connector = tower::service_fn(move |_: Uri| {
            let connection = connect(&listener).map(TokioIo::new);
            async move { connection }
        });
        Endpoint::from_static("http://in-process").connect_with_connector_lazy(connector)
    }

    /// A service that answers requests without HTTP/2. Dropping the future of a request cancels it.
    /// After the store has stopped, requests fail.
    ///
    /// It also gives access to the keys with [`HIDDEN_PREFIX`](crate::HIDDEN_PREFIX).
    pub fn service(&self) -> Service {
        self.etcd_service(Access::All, self.shared.closing.clone())
    }

    /// Like [`service`](Self::service), without the hidden keys: for clients of other processes.
    pub fn public_service(&self) -> Service {
        self.etcd_service(Access::Public, self.shared.closing.clone())
    }

    /// Answers the requests of other members. It gives access to everything, so that only members
    /// may use it. Their paths begin with `/peerpb.`.
    pub fn peer_service(&self) -> Service {
        self.follow_parts(|parts, _| match parts {
            Parts::Copy(replica) | Parts::Both(replica, _) => peer_service(&replica.node),
            Parts::Client(client) => answer_until(client.closing.clone(), client.peer_routes()),
        })
    }

    /// The streams of the service end when `closing` is cancelled, or when another part answers.
    fn etcd_service(&self, access: Access, closing: CancellationToken) -> Service {
        self.follow_parts(move |parts, replaced| match parts.server() {
            parts::Server::Client(client) => client.proxy(access),
            parts::Server::Copy(replica) => {
                let ended = closing.child_token();
                let (ending, node) = (ended.clone(), Arc::clone(&replica.node));
                os::task::spawn(async move {
                    tokio::select! {
                        () = ending.cancelled() => {}
                        () = node.closing.cancelled() => ending.cancel(),
                        () = replaced.cancelled() => ending.cancel(),
                    }
                });
                answer_until(ended.clone(), routes(replica.node, ended, access))
            }
        })
    }

    /// A service that `create` makes again whenever the parts have changed. Its token is cancelled then.
    fn follow_parts(
        &self,
        create: impl Fn(&Parts, CancellationToken) -> Service + Send + Sync + 'static,
    ) -> Service {
        let shared = Arc::clone(&self.shared);
        let cache = Mutex::new(None::<(CancellationToken, Service)>);
        let current = Arc::new(move || {
            let mut cache = cache.lock();
            cache.take_if(|(replaced, _)| replaced.is_cancelled());
            let (_, service) = cache.get_or_insert_with(|| {
                let (parts, replaced) = shared.current_parts();
                (replaced.clone(), create(&parts, replaced))
            });
            service.clone()
        });
        BoxCloneSyncService::new(tower::service_fn(move |request| current().oneshot(request)))
    }
}

/// Serves the protocol between members, and the requests of etcd's API that members without a copy
/// pass on. Those have a prefix in their path that says whether they may use the hidden keys.
fn peer_service(node: &Arc<Node>) -> Service {
    let peers = answer_until(node.stopped.clone(), peer_routes(Arc::clone(node)));
    let for_clients = [Access::All, Access::Public].map(|access| {
        let routes = routes(Arc::clone(node), node.closing.clone(), access);
        (access.path(), answer_until(node.closing.clone(), routes))
    });
    BoxCloneSyncService::new(tower::service_fn(move |mut request: Request<Body>| {
        let passed_on = for_clients.iter().find_map(|(prefix, service)| {
            Some((
                request.uri().path().strip_prefix(prefix)?.parse().ok()?,
                service,
            ))
        });
        let Some((path, service)) = passed_on else {
            return peers.clone().oneshot(request);
        };
        *request.uri_mut() = path;
        service.clone().oneshot(request)
    }))
}

fn answer_until(closing: CancellationToken, routes: Routes) -> Service {
    let answering = routes.prepare();
    BoxCloneSyncService::new(tower::service_fn(move |request: Request<Body>| {
        let (answering, ended) = (answering.clone(), closing.is_cancelled());
        async move {
            if ended {
                return Err(refused().into());
            }
            if let Some(reason) = unimplemented_reason(request.uri().path()) {
                return Ok(Status::unimplemented(reason).into_http());
            }
            answering
                .oneshot(request)
                .await
                .map_err(|never: Infallible| match never {})
        }
    }))
}

type IncomingConnection = io::Result<DuplexStream>;

/// Opens a connection within the process.
fn connect(listener: &mpsc::UnboundedSender<IncomingConnection>) -> IncomingConnection {
    let (ours, theirs) = tokio::io::duplex(DUPLEX_BYTES);
    listener.send(Ok(theirs)).map_err(|_| refused())?;
    Ok(ours)
}

fn refused() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionRefused, "the store has stopped")
}

async fn serve<I, C>(
    server: Server,
    store: Store,
    incoming: I,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<(), Error>
where
    I: Stream<Item = io::Result<C>> + Send + 'static,
    C: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
{
    let closing = store.shared.closing.child_token();
    let stop = stop(closing.clone(), shutdown);
    let service = store.etcd_service(Access::Public, closing);
    let service = tower::service_fn(move |request| {
        let unavailable = |error: BoxError| Status::unavailable(error.to_string()).into_http();
        let answer: BoxFuture<'static, _> = service.clone().call(request);
        answer.map(move |answer| Ok::<_, Infallible>(answer.unwrap_or_else(unavailable)))
    });
    let served = server.serve_with_incoming_shutdown(service, incoming, stop);
    Ok(served.await?)
}

/// Waits until the store or this server must stop, and closes the server's streams.
async fn stop(closing: CancellationToken, shutdown: impl Future<Output = ()>) {
    tokio::select! {
        () = closing.cancelled() => {}
        () = shutdown => closing.cancel(),
    }
}

/// A server with keep-alive pings, which detects clients whose machine has failed.
fn tcp_server() -> Server {
    Server::builder()
        .http2_keepalive_interval(Some(PING_INTERVAL))
        .http2_keepalive_timeout(Some(PING_TIMEOUT))
}
