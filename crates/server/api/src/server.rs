//! Accepts the connections of clients.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use members::{Caller, Client, ClientLimits, Clients, ConnectionId, LimitReached, REFUSAL_TIMEOUT};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::ServiceExt;

use super::Api;
use super::{router, web_page};

/// Maximum time for the head of a request to arrive. Idle connections are closed after it as well.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of open connections. Further ones wait, because fleetd needs file descriptors for
/// other things.
const MAX_CONNECTIONS: usize = 8192;

/// The user ID for a client whose own one is unknown.
const UNKNOWN_USER: u32 = u32::MAX;

/// A listening socket of the API.
#[derive(Debug)]
pub enum Listener {
    /// A unix socket.
    Unix(UnixListener),
    /// A TCP socket.
    Tcp(TcpListener),
}

impl Listener {
    /// Returns the path of a unix socket.
    pub fn path(&self) -> Option<PathBuf> {
        match self {
            Listener::Unix(socket) => {
                let address = socket.local_addr().ok()?;
                address.as_pathname().map(Path::to_owned)
            }
            Listener::Tcp(_) => None,
        }
    }
}

impl Api {
    /// Serves the API on one socket until the API closes.
    ///
    /// # Errors
    /// The socket fails.
    #[boxed::future]
    pub async fn serve(self, listener: Listener) -> io::Result<()> {
        let closing = self.closing.clone();
        let router = self.router();
        match listener {
            Listener::Unix(socket) => {
                let identify = |stream: &UnixStream, _: &_| {
                    let user = stream.peer_cred().map(|credentials| credentials.uid());
                    Client::Process(user.unwrap_or(UNKNOWN_USER))
                };
                accept_connections(socket, router, Caller::Local, identify, closing).await;
            }
            Listener::Tcp(socket) => {
                warn_about_access(&socket);
                accept_connections(socket, router, Caller::Unencrypted, by_address, closing).await;
            }
        }
        Ok(())
    }

    /// Serves the web UI to browsers until the API closes. Returns at once if the page has no permanent
    /// address.
    ///
    /// # Errors
    /// The address cannot be used.
    #[boxed::future]
    pub async fn serve_web_page(self) -> io::Result<()> {
        let (Some(url), Some(address)) = (self.web_url.clone(), self.web_listen) else {
            return Ok(());
        };
        let Some(cluster) = self.cluster.clone() else {
            tracing::warn!("web_url has no effect before \"fleetctl cluster init\" or \"join\"");
            return Ok(());
        };
        let socket = TcpListener::bind(address).await.map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("listening on web_listen={address}: {error}"),
            )
        })?;
        let closing = self.closing.clone();
        let page = web_page::router(router::routes(Arc::new(self)), closing.clone());
        let router = web_page::site::router(page, cluster, url);
        accept_connections(socket, router, Caller::Anonymous, by_address, closing).await;
        Ok(())
    }

    /// Returns the service that answers all requests. Each request must have an extension with its
    /// [`Caller`].
    pub fn router(self) -> Router {
        router::router(Arc::new(self))
    }
}

fn by_address(_: &TcpStream, address: &SocketAddr) -> Client {
    Client::Address(address.ip().to_canonical())
}

/// Warns at every start that a TCP socket gives access to everything.
fn warn_about_access(socket: &TcpListener) {
    let Ok(address) = socket.local_addr() else {
        return;
    };
    tracing::warn!(
        "the API on {address} has no authentication: anyone who can connect can run any command as root on \
         all machines; remove ListenStream={address} from fleet.socket, and use \"fleetctl cluster user add\" instead"
    );
}

/// Serves all connections of `listener`. When `closing` is cancelled, no more are accepted, and
/// each one is closed after its current response.
async fn accept_connections<L: axum::serve::Listener>(
    mut listener: L,
    router: Router,
    caller: Caller,
    identify: impl Fn(&L::Io, &L::Addr) -> Client,
    closing: CancellationToken,
) {
    let limit = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let clients = Clients::default();
    let connections = TaskTracker::new();
    let accept = async {
        // fails only if the semaphore is closed, which never happens
        while let Ok(permit) = limit.clone().acquire_owned().await {
            let (stream, address) = listener.accept().await;
            let client = clients.get(identify(&stream, &address));
            let counted = client.connect();
            let refusal = counted.as_ref().err().cloned();
            let is_refused = refusal.is_some();
            let service = ConnectionService {
                router: router.clone(),
                caller: caller.clone(),
                client,
                refusal,
            };
            let connection = serve_connection(stream, service, closing.clone());
            connections.spawn(async move {
                if is_refused {
                    // the client may not read the answer
                    let _ = timeout(REFUSAL_TIMEOUT, connection).await;
                } else {
                    connection.await;
                }
                drop((counted, permit));
            });
        }
    };
    closing.run_until_cancelled(accept).await;
    connections.close();
    connections.wait().await;
}

/// Answers the requests of one connection.
struct ConnectionService {
    router: Router,
    caller: Caller,
    client: Arc<ClientLimits>,
    /// Why all requests are refused.
    refusal: Option<LimitReached>,
}

async fn serve_connection(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    service: ConnectionService,
    closing: CancellationToken,
) {
    let id = ConnectionId::unique();
    let answer = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(id);
        request.extensions_mut().insert(service.caller.clone());
        request.extensions_mut().insert(service.client.clone());
        if let Some(reached) = &service.refusal {
            request.extensions_mut().insert(reached.clone());
        }
        service.router.clone().oneshot(request.map(Body::new))
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        // as fleet 1.0 writes them; some scripts search for `Content-Type`
        .title_case_headers(true)
        .serve_connection(TokioIo::new(stream), answer);
    let mut connection = std::pin::pin!(connection);
    let result = tokio::select! {
        result = connection.as_mut() => result,
        () = closing.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = result {
        tracing::trace!(%error, "API: connection closed");
    }
}
