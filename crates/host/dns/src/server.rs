//! The name server: answers on the sockets that systemd passes.
//!
//! The same code runs in each [`Role`]. The *authority* answers only for the cluster's domain; the
//! *resolver* and the *relay* forward other names. The relay has many addresses. The address that a
//! unit asks selects its [`View`] (its namespace and its upstream name servers), and one of those
//! servers.
//!
//! Answers come from two files that fleetd writes: the *zone* with the names of units and machines,
//! and the *routes*, in which the front's Caddy looks up the instances of a domain.

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use front_plan::routes::Routes;
use listenfd::ListenFd;
use model::names::Zone;
use nix::sys::socket::{setsockopt, sockopt};
use os::parsed_file::ParsedFile;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::View;
use crate::datagram::{self, Ends};
use crate::files::NameFiles;
use crate::forward::forward;
use crate::link::source_for;
use crate::reply::{Query, Role, Transport};
use crate::resolv_conf::{self, MAX_SERVERS};
use crate::stream::{read_message, write_message};
use crate::view::RelayAddress;

/// The number of forwarded queries that may wait for the replies of one name server.
const MAX_FORWARDED: usize = 4096;
/// The limit of connections for each socket, so that remote clients cannot lock out local ones.
const MAX_CONNECTIONS: usize = 256;
/// How long a client may take to send a query, or to read a reply.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a server that stops waits for forwarded queries. New ones wait in the socket meanwhile.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after a connection could not be accepted, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// How long a server waits for the first zone, which fleetd writes only on request. Clients wait
/// for five seconds.
const FIRST_ZONE_TIMEOUT: Duration = Duration::from_secs(3);
const FIRST_ZONE_POLL: Duration = Duration::from_millis(10);

struct Server {
    role: Role,
    files: NameFiles,
    /// Set when the wait for the first zone has ended, with or without it.
    first_zone: OnceCell<()>,
    zone: ParsedFile<Option<Zone>>,
    routes: ParsedFile<Option<Routes>>,
    name_servers: ParsedFile<Vec<SocketAddr>>,
    views: ParsedFile<Vec<View>>,
    /// One for each name server: a dead one must not keep the others from being asked.
    forwarded: [Arc<Semaphore>; MAX_SERVERS],
    tasks: TaskTracker,
    stopping: CancellationToken,
}

/// Answers queries until `stop` is cancelled.
///
/// # Errors
/// systemd has passed no sockets, or others than those of UDP and TCP.
#[boxed::future]
pub async fn serve(files: &NameFiles, role: Role, stop: CancellationToken) -> io::Result<()> {
    let server = Arc::new(Server {
        role,
        files: files.clone(),
        first_zone: OnceCell::new(),
        zone: files.zone().cached(),
        routes: files.routes().cached(),
        name_servers: ParsedFile::new(resolv_conf::PATH.into(), resolv_conf::name_servers),
        views: files.views_reader(),
        forwarded: std::array::from_fn(|_| Arc::new(Semaphore::new(MAX_FORWARDED))),
        tasks: TaskTracker::new(),
        stopping: stop,
    });
    let mut passed = ListenFd::from_env();
    if passed.len() == 0 {
        return Err(io::Error::other(
            "no sockets: only systemd runs this command",
        ));
    }
    // the authority requests the zone only when a query needs it, because its clients may want
    // nothing but the routes of the front
    if role != Role::Authority {
        server.wait_for_first_zone().await;
    }
    for index in 0..passed.len() {
        // an attempt with the wrong type leaves the socket in place
        if let Ok(Some(socket)) = passed.take_udp_socket(index) {
            socket.set_nonblocking(true)?;
            if role == Role::Relay {
                setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?;
            }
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
    os::task::spawn(notify_watchdog());
    server.stopping.cancelled().await;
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
    /// Asks fleetd for the zone. Queries wait for it once, and then fail while the cluster is out of reach.
    async fn wait_for_first_zone(self: &Arc<Self>) {
        let wait = || {
            let server = self.clone();
            // continues after the wait: fleetd may be down
            let request = os::task::spawn(async move {
                let mut pause = FIRST_ZONE_POLL;
                while server.zone.get().is_none() {
                    // opening this file is the request
                    drop(std::fs::File::open(server.files.zone_request()));
                    sleep(pause).await;
                    pause = (pause + FIRST_ZONE_POLL).min(FIRST_ZONE_TIMEOUT / 10);
                }
            });
            async { drop(timeout(FIRST_ZONE_TIMEOUT, request).await) }
        };
        self.first_zone.get_or_init(wait).await;
    }

    fn awaits_first_zone(&self, query: &Query<'_>) -> bool {
        !self.first_zone.initialized() && query.name().is_some_and(|name| !Routes::have_name(&name))
    }

    async fn receive(self: Arc<Self>, socket: UdpSocket) {
        let (socket, mut buffer) = (Arc::new(socket), vec![0; u16::MAX.into()]);
        while let Some(received) = self
            .stopping
            .run_until_cancelled(datagram::receive(&socket, &mut buffer))
            .await
        {
            let Some((length, ends)) = received.ok().filter(|(_, ends)| self.serves(*ends)) else {
                continue;
            };
            let (bytes, transport) = (&buffer[..length], Transport::Udp(ends.client.ip()));
            let Some(query) = Query::parse(bytes, transport, self.role) else {
                continue;
            };
            let address = ends.server.and_then(RelayAddress::of);
            let forwarded = self.forwarded[address.map_or(0, |it| it.server)].clone();
            let can_answer_at_once = !query.must_be_forwarded() && !self.awaits_first_zone(&query);
            if can_answer_at_once {
                datagram::send(&socket, self.reply(&query, address), ends).await;
            } else if let Ok(permit) = forwarded.try_acquire_owned() {
                let (server, socket, bytes) = (self.clone(), socket.clone(), bytes.to_vec());
                self.tasks.spawn(async move {
                    let reply = server.resolve(&bytes, transport, address).await;
                    datagram::send(&socket, reply, ends).await;
                    drop(permit);
                });
            } else {
                datagram::send(&socket, query.failure(), ends).await;
            }
        }
    }

    /// Whether a client gets answers. The relay accepts only source addresses of this machine,
    /// which the queries of containers also have. Otherwise neighbors could use it if the machine
    /// forwards packets.
    fn serves(&self, Ends { client, server }: Ends) -> bool {
        if self.role != Role::Relay {
            return true;
        }
        // the kernel routes to one of the machine's own addresses from that same address
        let is_local = || source_for(client).is_ok_and(|source| source == client.ip());
        server.and_then(RelayAddress::of).is_some() && is_local()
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
    async fn converse(self: &Arc<Self>, mut stream: TcpStream) -> Option<()> {
        stream.set_nodelay(true).ok()?;
        let client = stream.peer_addr().ok()?;
        let server = ipv4(stream.local_addr().ok()?.ip()).filter(|_| self.role == Role::Relay);
        if !self.serves(Ends { client, server }) {
            return None;
        }
        let address = server.and_then(RelayAddress::of);
        loop {
            let query = timeout(CLIENT_TIMEOUT, read_message(&mut stream))
                .await
                .ok()?
                .ok()?;
            let reply = self.resolve(&query, Transport::Tcp, address).await?;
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

    /// Answers a query that may have to wait or be forwarded. `None` means that no reply is sent.
    async fn resolve(
        self: &Arc<Self>,
        bytes: &[u8],
        transport: Transport,
        address: Option<RelayAddress>,
    ) -> Option<Vec<u8>> {
        let query = Query::parse(bytes, transport, self.role)?;
        if !query.must_be_forwarded() {
            return self.reply_when_ready(&query, address).await;
        }
        let mut servers = self.name_servers.get().to_vec();
        if let Some(address) = address {
            let Some(server) = self.server_behind(address, &servers) else {
                return query.refusal();
            };
            servers = vec![server];
        }
        match forward(bytes, transport, &servers).await {
            Ok(reply) => Some(reply),
            Err(error) if error.kind() == io::ErrorKind::TimedOut => None,
            // like the error itself, this makes the client ask its next server at once
            Err(_) => query.failure(),
        }
    }

    /// Like [`reply`](Self::reply), but waits a while for a zone or routes that are still missing.
    async fn reply_when_ready(
        self: &Arc<Self>,
        query: &Query<'_>,
        address: Option<RelayAddress>,
    ) -> Option<Vec<u8>> {
        if self.awaits_first_zone(query) {
            self.wait_for_first_zone().await;
        }
        // wait for the routes of the front if they are missing, because a client does not
        // repeat a query over TCP
        for _ in 0..FIRST_ZONE_TIMEOUT.as_millis() / FIRST_ZONE_POLL.as_millis() {
            match self.reply(query, address) {
                None if query.name().is_some_and(|name| Routes::have_name(&name)) => {
                    sleep(FIRST_ZONE_POLL).await
                }
                reply => return reply,
            }
        }
        None
    }

    /// Returns the name server that a relay address stands for; none if the client's filter forbids
    /// it. `machines` are the machine's own name servers. The index wraps around, because the
    /// client may have read its addresses when there were more servers.
    fn server_behind(&self, address: RelayAddress, machines: &[SocketAddr]) -> Option<SocketAddr> {
        let views = self.views.get();
        let view = views.get(address.view)?;
        let servers = view.servers(machines);
        let server = servers[address.server.checked_rem(servers.len())?];
        view.filter.permits(server.ip()).then_some(server)
    }

    /// Answers from the zone or the routes. `None` means that no reply is sent. `address` is the
    /// relay's address that was asked, and none in the other roles.
    fn reply(&self, query: &Query<'_>, address: Option<RelayAddress>) -> Option<Vec<u8>> {
        let mut namespace = None;
        if let Some(address) = address {
            let Some(view) = self.views.get().get(address.view).cloned() else {
                // the view is unknown, and so is the namespace whose names the client means
                return query.failure();
            };
            namespace = view.namespace.and_then(|it| it.parse().ok());
        }
        // rotate at random: clients ask for A and AAAA in turn, so a counter would skip records
        let rotation = RandomState::new().hash_one(()) as usize;
        if self.role == Role::Authority
            && let Some(name) = query.name().filter(|name| Routes::have_name(name))
        {
            // without the file of the routes, do not reply, so that Caddy waits
            let routes = self.routes.get();
            let zone = Option::as_ref(&routes)?.zone(&name, os::time::boot_time());
            return query.reply(Some(&zone), None, rotation);
        }
        query.reply(
            Option::as_ref(&self.zone.get()),
            namespace.as_ref(),
            rotation,
        )
    }
}

fn ipv4(ip: IpAddr) -> Option<Ipv4Addr> {
    match ip {
        IpAddr::V4(ip) => Some(ip),
        IpAddr::V6(_) => None,
    }
}
