//! The port for the other members and the cluster's users. It accepts only TLS.
//!
//! The *access list* has the certificates that *count*, which means that members accept them. After
//! the handshake, two members exchange a *greeting* with the random IDs of their fleetd processes,
//! the *instances*. That tells a member from a clone of its machine.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use gateway::{Gateway, Passwords};
use nix::sys::socket::{setsockopt, sockopt};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Semaphore, SetOnce};
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::server::Acceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::connection::{Connection, ConnectionAddresses, Services, StoreServices};
use super::connector::certificate_owner;
use super::gateway_relay::GatewayRelay;
use super::pending::PendingConnections;
use super::{
    Caller, Client, Clients, CurrentAccessList, MemberConnector, REFUSAL_TIMEOUT, RemoteMembers,
    greeting,
};

/// Maximum time for the TLS handshake, and for the greeting of a member.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum duration of a connection without a certificate or a login. It suffices for a request to
/// join.
const ANONYMOUS_TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum time for clients to read their last responses when the port closes.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of connections of all members together.
const MAX_MEMBER_CONNECTIONS: usize = 16_384;
/// Maximum number of connections of all users together. It is a separate limit, so that users
/// cannot keep members from connecting. `client_limits` also limits each single user.
const MAX_USER_CONNECTIONS: usize = 8192;

/// Number of connections that the operating system keeps until they are accepted.
const BACKLOG: u32 = 1024;

/// The first byte of a TLS connection.
const TLS_HANDSHAKE: [u8; 1] = [22];

/// The answer to a client that does not use TLS.
const TLS_REQUIRED: &[u8] = b"HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\n\r\n\
      This port accepts only TLS: use https and a certificate of the cluster.\n";

/// The open port.
pub struct ClusterPort {
    number: u16,
    port: Arc<Port>,
    connections: TaskTracker,
    closing: CancellationToken,
    aborting: CancellationToken,
}

/// What all connections share.
struct Port {
    access_list: Arc<CurrentAccessList>,
    connector: MemberConnector,
    services: Arc<Services>,
    pending: Arc<PendingConnections>,
    clients: Clients,
    member_slots: Semaphore,
    user_slots: Semaphore,
    /// Whether a client must ask for this very machine.
    needs_machine_name: AtomicBool,
}

/// Listens on a port of all addresses, or of one and of the loopback interface, where units reach
/// their own machine.
pub(super) fn listen(only: Option<IpAddr>, port: u16) -> io::Result<Vec<TcpListener>> {
    let Some(only) = only else {
        return Ok(vec![listen_on_all(port)?]);
    };
    let addresses = BTreeSet::from([only, Ipv4Addr::LOCALHOST.into()]);
    addresses
        .into_iter()
        .map(|ip| listen_on((ip, port).into()))
        .collect()
}

/// Listens on a port of all IPv6 and IPv4 addresses.
pub(super) fn listen_on_all(port: u16) -> io::Result<TcpListener> {
    match listen_on((Ipv6Addr::UNSPECIFIED, port).into()) {
        Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
            // a kernel without IPv6
            listen_on((Ipv4Addr::UNSPECIFIED, port).into())
        }
        result => result,
    }
}

fn listen_on(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv6() {
        let socket = TcpSocket::new_v6()?;
        setsockopt(&socket, sockopt::Ipv6V6Only, &false)?;
        socket
    } else {
        TcpSocket::new_v4()?
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

impl ClusterPort {
    /// Accepts connections on `listeners`. Requests fail with "unavailable" until
    /// [`serve_api`](Self::serve_api) and [`serve_store`](Self::serve_store) are called.
    pub fn start(
        number: u16,
        listeners: Vec<TcpListener>,
        access_list: Arc<CurrentAccessList>,
        connector: MemberConnector,
    ) -> Self {
        let port = ClusterPort {
            number,
            port: Arc::new(Port {
                access_list,
                connector,
                services: Arc::default(),
                pending: Arc::default(),
                clients: Clients::default(),
                member_slots: Semaphore::new(MAX_MEMBER_CONNECTIONS),
                user_slots: Semaphore::new(MAX_USER_CONNECTIONS),
                needs_machine_name: AtomicBool::new(false),
            }),
            connections: TaskTracker::new(),
            closing: CancellationToken::new(),
            aborting: CancellationToken::new(),
        };
        // tracked, so that the port is free when it has stopped
        for listener in listeners {
            port.connections.spawn(port.accept_connections(listener));
        }
        port
    }

    /// The number of the port.
    pub fn number(&self) -> u16 {
        self.number
    }

    /// From now on, fails the TLS handshake of clients that ask for any member instead of this
    /// machine, such as fleetctl. They try the next member after a failed handshake, but not after
    /// an error response.
    pub fn require_machine_name(&self) {
        self.port.needs_machine_name.store(true, Ordering::Relaxed);
    }

    /// Serves the HTTP API from now on. Later calls have no effect.
    pub fn serve_api(&self, api: Router) {
        // fails only if it is set already
        let _ = self.port.services.api.set(api);
    }

    /// Serves the store from now on. Later calls have no effect.
    pub fn serve_store(&self, store: StoreServices) {
        // fails only if it is set already
        let _ = self.port.services.store.set(store);
    }

    /// Serves etcd's JSON gateway from now on. It refuses all requests unless
    /// [`serve_store`](Self::serve_store) was called before. Later calls have no effect.
    pub fn serve_gateway(&self, passwords: Arc<dyn Passwords>) {
        let services = &self.port.services;
        let store = services.store.get().map(|store| store.all_keys.clone());
        // fails only if it is set already
        let _ = services.gateway.set(Gateway::new(store, passwords));
    }

    /// Lets other members answer for the gateway, until [`serve_gateway`](Self::serve_gateway).
    pub fn relay_gateway(&self, members: RemoteMembers) {
        // fails only if it is set already
        let _ = self
            .port
            .services
            .gateway_relay
            .set(GatewayRelay::new(members));
    }

    /// Closes the port, and each connection after its current response.
    #[boxed::future]
    pub async fn stop(&self) {
        self.closing.cancel();
        self.connections.close();
        if timeout(STOP_TIMEOUT, self.connections.wait())
            .await
            .is_err()
        {
            self.aborting.cancel();
            self.connections.wait().await;
        }
    }

    fn accept_connections(&self, mut listener: TcpListener) -> impl Future<Output = ()> + 'static {
        let (port, connections) = (self.port.clone(), self.connections.clone());
        let (closing, aborting) = (self.closing.clone(), self.aborting.clone());
        async move {
            let accept = async {
                loop {
                    let (stream, address) = axum::serve::Listener::accept(&mut listener).await;
                    let serve = port.clone().serve(stream, address, closing.clone());
                    connections.spawn(aborting.clone().run_until_cancelled_owned(serve));
                }
            };
            closing.run_until_cancelled(accept).await;
        }
    }
}

impl Drop for ClusterPort {
    fn drop(&mut self) {
        self.closing.cancel();
        self.aborting.cancel();
    }
}

impl Port {
    /// Serves one connection: does the handshake, identifies the caller, and applies its limits.
    ///
    /// A new connection is *pending*, and newer ones may displace it. That ends when it is admitted
    /// as a member or a user, or uses a login of the gateway. The connection of a member or a user
    /// is closed when its certificate no longer counts.
    async fn serve(
        self: Arc<Self>,
        stream: TcpStream,
        address: SocketAddr,
        closing: CancellationToken,
    ) {
        // fails only if the connection is closed already
        let Ok(local_address) = stream.local_addr() else {
            return;
        };
        // an IPv6 socket reports the IPv4 client 10.0.0.1 as `::ffff:10.0.0.1`
        let client_address = address.ip().to_canonical();
        let pending = self.pending.add(client_address);
        let accepted = tokio::select! {
            accepted = Box::pin(self.accept(stream, client_address)) => accepted,
            () = pending.displaced() => return,
            () = closing.cancelled() => return,
        };
        let Some((stream, replaced)) = accepted else {
            return;
        };
        let owner = certificate_owner(stream.get_ref().1);
        let caller = self.access_list.caller(owner.as_ref());
        let is_superseded = |owner| self.access_list.is_superseded(owner);
        if caller == Caller::Anonymous && owner.as_ref().is_some_and(is_superseded) {
            // The certificate is of a replaced CA. Close the connection, so that the member opens
            // another one with its new certificate.
            return;
        }
        let client = match &caller {
            Caller::Machine(_) => None,
            Caller::User { name, .. } => Some(Client::User(name.clone())),
            _ => Some(Client::Address(client_address)),
        };
        let client = client.map(|client| self.clients.get(client));
        // Count the connection against the limit of its user until this function returns. Beyond
        // the limit, its requests get the `refusal`. `pending` limits anonymous connections.
        let limited = client.as_ref().filter(|_| caller != Caller::Anonymous);
        let (_permit, refusal) = match limited.map(|client| client.connect()).transpose() {
            Ok(permit) => (permit, None),
            Err(reached) => (None, Some(reached)),
        };
        let is_refused = refusal.is_some();
        // the connection sets this when an application, such as Patroni, logs in to the gateway
        let login = Arc::new(SetOnce::new());
        let connection = Connection {
            services: self.services.clone(),
            access_list: self.access_list.clone(),
            connector: self.connector.clone(),
            owner: owner.clone(),
            id: crate::ConnectionId::unique(),
            addresses: ConnectionAddresses {
                client: client_address,
                local: (local_address.ip().to_canonical(), local_address.port()).into(),
            },
            client,
            refusal,
            login: login.clone(),
        };
        let mut serve = Box::pin(connection.serve(stream, closing));
        let is_admitted = caller != Caller::Anonymous && !is_refused;
        let Some(owner) = owner.filter(|_| is_admitted) else {
            // serve the client only briefly, unless it uses a login of the gateway
            let max_duration = if is_refused {
                REFUSAL_TIMEOUT
            } else {
                ANONYMOUS_TIMEOUT
            };
            tokio::select! {
                _ = timeout(max_duration, &mut serve) => return,
                () = pending.displaced() => return,
                _ = login.wait() => drop(pending),
            }
            // the connection counts for its login from now on
            return serve.await;
        };
        drop(pending);
        let slots = match &caller {
            Caller::Machine(_) => &self.member_slots,
            _ => &self.user_slots,
        };
        let Ok(_slot) = slots.try_acquire() else {
            tracing::warn!(?caller, %address, "too many connections: closing a new one");
            return;
        };
        tokio::select! {
            () = serve => {}
            () = replaced.cancelled() => {}
            () = self.access_list.revoked(&owner) => {
                tracing::info!(?caller, %address, "certificate no longer counts: closing a connection");
            }
        }
    }

    /// Does the handshake and the greeting. Returns `None` if they fail. The token is cancelled when
    /// another instance of the client's machine is admitted.
    async fn accept(
        &self,
        stream: TcpStream,
        client: IpAddr,
    ) -> Option<(TlsStream<TcpStream>, CancellationToken)> {
        let mut stream = self.accept_tls(stream).await?;
        if !greeting::is_expected(stream.get_ref().1) {
            return Some((stream, CancellationToken::new()));
        }
        let owner = certificate_owner(stream.get_ref().1);
        let greeted = self.connector.greet(&mut stream, owner.as_ref(), client);
        let replaced = timeout(HANDSHAKE_TIMEOUT, greeted).await.ok()?.ok()?;
        Some((stream, replaced))
    }

    /// Does the TLS handshake. Returns `None` if it fails.
    async fn accept_tls(&self, mut stream: TcpStream) -> Option<TlsStream<TcpStream>> {
        // send small responses at once; a failure is ignored, because it only makes them slower
        let _ = stream.set_nodelay(true);
        let handshake = async {
            let mut first_byte = [0];
            stream.peek(&mut first_byte).await?;
            if first_byte != TLS_HANDSHAKE {
                refuse_plaintext(&mut stream).await?;
                return Err(io::Error::other("the client does not use TLS"));
            }
            let tls = self.connector.identity.loaded().acceptor.clone();
            if !self.needs_machine_name.load(Ordering::Relaxed) {
                return tls.accept(stream).await;
            }
            let begun = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
            if begun
                .client_hello()
                .server_name()
                .is_none_or(|name| name == identity::MEMBER_NAME)
            {
                return Err(io::Error::other("the client asks for any member"));
            }
            begun.into_stream(Arc::clone(tls.config())).await
        };
        match timeout(HANDSHAKE_TIMEOUT, handshake).await {
            Ok(Ok(stream)) => Some(stream),
            Ok(Err(error)) => {
                tracing::debug!(%error, "TLS handshake failed");
                None
            }
            Err(_) => None,
        }
    }
}

/// Tells a client to use TLS. Its request must be read, or the client may not see the answer.
async fn refuse_plaintext(stream: &mut TcpStream) -> io::Result<()> {
    let _length = stream.read(&mut [0; 4096]).await?;
    stream.write_all(TLS_REQUIRED).await
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[tokio::test]
    async fn port_is_open_for_ipv4_and_ipv6() {
        let listener = listen_on_all(0).unwrap();
        let address = listener.local_addr().unwrap();
        TcpStream::connect((Ipv4Addr::LOCALHOST, address.port()))
            .await
            .unwrap();
        // a machine without IPv6 has only the other one; a container may have IPv6 sockets, but no ::1
        if std::net::TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok() {
            TcpStream::connect((Ipv6Addr::LOCALHOST, address.port()))
                .await
                .unwrap();
        }
        let in_use = listen_on_all(address.port()).unwrap_err();
        assert_eq!(in_use.kind(), io::ErrorKind::AddrInUse);
    }
}
