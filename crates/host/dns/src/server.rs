//! The name server: answers on the sockets that systemd passes.

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use listenfd::ListenFd;
use model::names::Zone;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::files::{NameFiles, ParsedFile};
use crate::forward::forward;
use crate::reply::{Query, Role, Transport};
use crate::resolv_conf;
use crate::stream::{read_message, write_message};

/// The number of forwarded queries that may wait for their replies.
const MAX_FORWARDED: usize = 2048;
/// The number of connections to each socket. Other machines cannot use up those of this one.
const MAX_CONNECTIONS: usize = 256;
/// How long a client may take to send a query, or to read a reply.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a server that stops waits for forwarded queries. New ones wait in the socket meanwhile.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after a connection could not be accepted, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// How long a server waits at its start for the first zone, which fleetd writes only then. Clients wait
/// for five seconds.
const FIRST_ZONE_TIMEOUT: Duration = Duration::from_secs(3);
const FIRST_ZONE_POLL: Duration = Duration::from_millis(10);

struct Server {
    role: Role,
    zone: ParsedFile<Option<Zone>>,
    name_servers: ParsedFile<Vec<SocketAddr>>,
    forwarded: Arc<Semaphore>,
    tasks: TaskTracker,
    stopping: CancellationToken,
}

/// Answers queries until systemd stops the process.
///
/// # Errors
/// systemd has passed no sockets, or others than those of UDP and TCP.
pub async fn serve(files: &NameFiles, role: Role) -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let server = Arc::new(Server {
        role,
        zone: files.zone_reader(),
        name_servers: ParsedFile::new(resolv_conf::PATH.into(), resolv_conf::name_servers),
        forwarded: Arc::new(Semaphore::new(MAX_FORWARDED)),
        tasks: TaskTracker::new(),
        stopping: CancellationToken::new(),
    });
    let mut passed = ListenFd::from_env();
    if passed.len() == 0 {
        return Err(io::Error::other(
            "no sockets: only systemd runs this command",
        ));
    }
    // queries wait in the sockets, and fail if the cluster is out of reach
    let _ = timeout(FIRST_ZONE_TIMEOUT, server.has_zone()).await;
    for index in 0..passed.len() {
        // an attempt with the wrong type leaves the socket in place
        if let Ok(Some(socket)) = passed.take_udp_socket(index) {
            socket.set_nonblocking(true)?;
            server
                .tasks
                .spawn(server.clone().receive(UdpSocket::from_std(socket)?));
        } else if let Some(socket) = passed.take_tcp_listener(index)? {
            socket.set_nonblocking(true)?;
            server
                .tasks
                .spawn(server.clone().accept(TcpListener::from_std(socket)?));
        }
    }
    tokio::spawn(notify_watchdog());
    terminate.recv().await;
    server.stopping.cancel();
    server.tasks.close();
    let _ = timeout(STOP_TIMEOUT, server.tasks.wait()).await;
    Ok(())
}

async fn notify_watchdog() {
    while let Some(interval) = sd_notify::watchdog_enabled() {
        // systemd restarts the server if this keeps failing
        let _ = sd_notify::notify(&[sd_notify::NotifyState::Watchdog]);
        sleep(interval / 2).await;
    }
}

impl Server {
    async fn has_zone(&self) {
        while self.zone.get().is_none() {
            sleep(FIRST_ZONE_POLL).await;
        }
    }

    async fn receive(self: Arc<Self>, socket: UdpSocket) {
        let (socket, mut buffer) = (Arc::new(socket), vec![0; u16::MAX.into()]);
        while let Some(received) = self
            .stopping
            .run_until_cancelled(socket.recv_from(&mut buffer))
            .await
        {
            let Ok((length, client)) = received else {
                continue;
            };
            let (bytes, transport) = (&buffer[..length], Transport::Udp(client.ip()));
            let Some(query) = Query::parse(bytes, transport, self.role) else {
                continue;
            };
            if !query.must_be_forwarded() {
                send(&socket, self.reply(&query), client).await;
            } else if let Ok(permit) = self.forwarded.clone().try_acquire_owned() {
                let (server, socket, bytes) = (self.clone(), socket.clone(), bytes.to_vec());
                self.tasks.spawn(async move {
                    send(&socket, server.resolve(&bytes, transport).await, client).await;
                    drop(permit);
                });
            } else {
                send(&socket, query.failure(), client).await;
            }
        }
    }

    async fn accept(self: Arc<Self>, listener: TcpListener) {
        let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        let next = async || {
            (
                connections.clone().acquire_owned().await,
                listener.accept().await,
            )
        };
        while let Some((permit, accepted)) = self.stopping.run_until_cancelled(next()).await {
            let Ok((stream, _)) = accepted else {
                sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let server = self.clone();
            self.tasks.spawn(async move {
                server.converse(stream).await;
                drop(permit);
            });
        }
    }

    /// Answers the queries of a connection until it ends, fails or is idle.
    async fn converse(&self, mut stream: TcpStream) -> Option<()> {
        stream.set_nodelay(true).ok()?;
        loop {
            let query = timeout(CLIENT_TIMEOUT, read_message(&mut stream))
                .await
                .ok()?
                .ok()?;
            let reply = self.resolve(&query, Transport::Tcp).await?;
            timeout(CLIENT_TIMEOUT, write_message(&mut stream, &reply))
                .await
                .ok()?
                .ok()?;
            // the first query of an accepted connection is answered even during a stop
            let mut first_byte = [0];
            let next = timeout(CLIENT_TIMEOUT, stream.peek(&mut first_byte));
            self.stopping.run_until_cancelled(next).await?.ok()?.ok()?;
        }
    }

    async fn resolve(&self, bytes: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let query = Query::parse(bytes, transport, self.role)?;
        if !query.must_be_forwarded() {
            return self.reply(&query);
        }
        let reply = forward(bytes, transport, &self.name_servers.get()).await;
        reply.or_else(|| query.failure())
    }

    fn reply(&self, query: &Query<'_>) -> Option<Vec<u8>> {
        // a counter would skip records: clients ask for A and AAAA in turn
        let rotation = RandomState::new().hash_one(()) as usize;
        query.reply(Option::as_ref(&self.zone.get()), rotation)
    }
}

async fn send(socket: &UdpSocket, reply: Option<Vec<u8>>, client: SocketAddr) {
    if let Some(reply) = reply {
        // the client asks again
        let _ = socket.send_to(&reply, client).await;
    }
}
