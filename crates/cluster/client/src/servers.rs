//! Connects to the servers of one cluster: to the first that accepts the connection.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Bytes;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use identity::tls::AuthorityReplaced;
use rustls::pki_types::ServerName;
use tokio::time::{Instant, sleep, timeout_at};

use crate::tls::Tls;
use crate::{Address, Connector, Endpoint, HttpError, Stream};

/// Time after which the next server is tried while the previous one has not answered. A machine
/// without power does not refuse connections.
const NEXT_SERVER_DELAY: Duration = Duration::from_millis(300);

/// The servers of one cluster.
pub(crate) struct Servers {
    /// At least one.
    endpoints: Vec<Endpoint>,
    /// The index of the endpoint to try first.
    preferred: AtomicUsize,
    tls: Option<Tls>,
    /// Limit for connecting to one server.
    timeout: Duration,
    connector: Arc<dyn Connector>,
}

/// The body of a request: complete, or a stream.
pub(crate) type RequestBody = UnsyncBoxBody<Bytes, Infallible>;

/// An HTTP connection.
pub(crate) struct Connection {
    /// The index of its endpoint.
    pub(crate) server: usize,
    /// Sends the requests.
    pub(crate) sender: SendRequest<RequestBody>,
}

impl Servers {
    pub(crate) fn new(
        endpoints: Vec<Endpoint>,
        tls: Option<Tls>,
        timeout: Duration,
        connector: Arc<dyn Connector>,
    ) -> Self {
        Servers {
            endpoints,
            preferred: AtomicUsize::new(0),
            tls,
            timeout,
            connector,
        }
    }

    pub(crate) fn endpoint(&self, server: usize) -> &Endpoint {
        &self.endpoints[server]
    }

    /// Tries the other servers first from now on. Returns whether there are any.
    pub(crate) fn avoid(&self, server: usize) -> bool {
        let next = (server + 1) % self.endpoints.len();
        self.preferred.store(next, Ordering::Relaxed);
        next != server
    }

    /// Connects to the first server that accepts the connection.
    ///
    /// # Errors
    /// If none does. The cause is that of the first server.
    pub(crate) async fn connect(&self) -> Result<Connection, HttpError> {
        let count = self.endpoints.len();
        let first = self.preferred.load(Ordering::Relaxed);
        let mut untried = (first..first + count).map(|server| self.connect_to(server % count));
        let mut attempts: FuturesUnordered<_> = untried.next().into_iter().collect();
        let mut first_error = None;
        loop {
            tokio::select! {
                Some(attempt) = attempts.next() => match attempt {
                    Ok(connection) => {
                        self.preferred.store(connection.server, Ordering::Relaxed);
                        return Ok(connection);
                    }
                    // this error outranks earlier ones: soon no server will accept the certificate
                    Err(error) if AuthorityReplaced::has_caused(&error) => {
                        first_error = Some(io::Error::other(AuthorityReplaced));
                        attempts.extend(untried.next());
                    }
                    Err(error) => {
                        first_error.get_or_insert(error);
                        attempts.extend(untried.next());
                    }
                },
                () = sleep(NEXT_SERVER_DELAY), if untried.len() > 0 => {
                    attempts.extend(untried.next());
                }
                else => break,
            }
        }
        let names: Vec<String> = self.endpoints.iter().map(ToString::to_string).collect();
        Err(HttpError::Unreachable {
            endpoint: names.join(", "),
            source: first_error.unwrap_or_else(|| io::ErrorKind::NotFound.into()),
        })
    }

    async fn connect_to(&self, server: usize) -> io::Result<Connection> {
        let (endpoint, deadline) = (&self.endpoints[server], Instant::now() + self.timeout);
        let seconds = self.timeout.as_secs_f64();
        let stream = timeout_at(deadline, self.connector.connect(&endpoint.address)).await;
        let stream = stream.map_err(|_| {
            let message = format!("no connection within {seconds}s (--request-timeout)");
            io::Error::new(io::ErrorKind::TimedOut, message)
        })??;
        let sender = timeout_at(deadline, self.open(endpoint, stream)).await;
        let sender = sender
            .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, HandshakeTimeout { seconds }))??;
        Ok(Connection { server, sender })
    }

    async fn open(
        &self,
        endpoint: &Endpoint,
        stream: Box<dyn Stream>,
    ) -> io::Result<SendRequest<RequestBody>> {
        match (&self.tls, &endpoint.address) {
            (Some(tls), Address::Tcp { host, .. }) => {
                let name = match &tls.server_name {
                    Some(name) => name.clone(),
                    None => ServerName::try_from(host.clone()).map_err(io::Error::other)?,
                };
                start_http(Box::new(tls.connector.connect(name, stream).await?)).await
            }
            _ => start_http(stream).await,
        }
    }
}

/// The TLS handshake has timed out. The server has accepted the connection, so its address and port
/// are right.
#[derive(Debug, thiserror::Error)]
#[error(
    "the connection was accepted, but TLS got no answer within {seconds}s (--request-timeout): fleetd \
     hangs, or the network loses large packets (MTU)"
)]
pub struct HandshakeTimeout {
    seconds: f64,
}

async fn start_http(stream: Box<dyn Stream>) -> io::Result<SendRequest<RequestBody>> {
    let (sender, transfer) = handshake(TokioIo::new(stream))
        .await
        .map_err(io::Error::other)?;
    // its errors are also returned by the requests
    tokio::spawn(transfer);
    Ok(sender)
}
