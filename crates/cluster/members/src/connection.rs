//! One connection to the cluster's port: its HTTP version, and which service answers a request.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api_types::v1::{ErrorBody, ErrorDetail};
use axum::Router;
use axum::body::Body;
use axum::http::{Request, Response, StatusCode, header};
use axum::response::IntoResponse;
use gateway::{Gateway, Login};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use identity::{CertificateOwner, Subject};
use os::time::unix_time;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, SetOnce};
use tokio::time::sleep;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tower::ServiceExt;

use super::address_exchange::{self, AddressExchange};
use super::caller::{check_expiry, check_grpc_access, is_etcd_method};
use super::current_identity::HTTP2;
use super::gateway_relay::GatewayRelay;
use super::{
    Caller, ClientLimits, CurrentAccessList, Denied, LimitReached, MemberConnector, greeting,
    link_test, probe,
};

/// Maximum time for the head of a request to arrive, and for the first request of a connection.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// The time without traffic after which the server sends an HTTP/2 ping.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum time for the answer to a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(20);

/// How much data a client may send before it is read.
struct Windows {
    /// On one HTTP/2 stream.
    stream: u32,
    /// On all streams of a connection.
    connection: u32,
}

/// Copies of the records need more than the default of 64 KiB to be fast.
const MEMBER_WINDOWS: Windows = Windows {
    stream: 1 << 20,
    connection: 4 << 20,
};
const CLIENT_WINDOWS: Windows = Windows {
    stream: 64 << 10,
    connection: 256 << 10,
};

/// Maximum size of the headers of an HTTP/2 request.
const MAX_HEADER_BYTES: u32 = 64 << 10;

/// The gRPC services of the replicated store.
pub struct StoreServices {
    /// etcd's API, without hidden keys: see [`store::Store::public_service`].
    pub etcd: store::Service,
    /// etcd's API with hidden keys, for the gateway: see [`store::Store::service`].
    pub all_keys: store::Service,
    /// The service between members: see [`store::Store::peer_service`].
    pub peers: store::Service,
}

/// The two ends of a connection.
#[derive(Debug, Clone, Copy)]
pub struct ConnectionAddresses {
    /// The client's address.
    pub client: IpAddr,
    /// The address and the port at which the client has reached this machine.
    pub local: SocketAddr,
}

/// What answers the requests, as far as it has started.
#[derive(Default)]
pub(super) struct Services {
    pub(super) api: OnceLock<Router>,
    pub(super) store: OnceLock<StoreServices>,
    pub(super) gateway: OnceLock<Gateway>,
    pub(super) gateway_relay: OnceLock<GatewayRelay>,
}

/// A connection after its TLS handshake.
pub(super) struct Connection {
    pub(super) services: Arc<Services>,
    pub(super) access_list: Arc<CurrentAccessList>,
    pub(super) connector: MemberConnector,
    /// Whose certificate the client has shown; `None` without a certificate.
    pub(super) owner: Option<CertificateOwner>,
    pub(super) id: crate::ConnectionId,
    pub(super) addresses: ConnectionAddresses,
    /// The limits of a user or an anonymous client. `None` for another member.
    pub(super) client: Option<Arc<ClientLimits>>,
    /// The limit that this connection exceeds. `answer` then refuses gRPC requests, and passes the
    /// limit on to the API, which refuses its own requests.
    pub(super) refusal: Option<LimitReached>,
    /// Set when an application has authenticated at the gateway, if its login is below its limit of
    /// connections. The port then keeps this connection open, although it has no certificate.
    pub(super) login: Arc<SetOnce<OwnedSemaphorePermit>>,
}

impl Connection {
    /// Answers requests until the client closes the connection. When `closing` is cancelled, the
    /// connection ends after its current responses.
    pub(super) async fn serve(self, stream: TlsStream<TcpStream>, closing: CancellationToken) {
        let protocol = stream.get_ref().1.alpn_protocol();
        let is_http2 = matches!(protocol, Some(HTTP2 | greeting::PROTOCOL));
        let is_member = self.client.is_none();
        let windows = if is_member {
            MEMBER_WINDOWS
        } else {
            CLIENT_WINDOWS
        };
        let connection = Arc::new(self);
        let is_used = Arc::new(AtomicBool::new(false));
        let is_used_in_service = is_used.clone();
        let service = service_fn(move |request| {
            is_used_in_service.store(true, Ordering::Relaxed);
            let connection = connection.clone();
            async move { Ok::<_, Infallible>(connection.answer(request).await) }
        });
        let stream = TokioIo::new(stream);
        let result = if is_http2 {
            let mut http = http2::Builder::new(TokioExecutor::new());
            http.timer(TokioTimer::new())
                .keep_alive_interval(PING_INTERVAL)
                .keep_alive_timeout(PING_TIMEOUT)
                .initial_stream_window_size(windows.stream)
                .initial_connection_window_size(windows.connection)
                .max_frame_size(windows.stream / 4)
                .max_header_list_size(MAX_HEADER_BYTES);
            if is_member {
                // each watch of a client of the store is a stream, and must not delay its requests
                http.max_concurrent_streams(None);
            }
            let mut http = std::pin::pin!(http.serve_connection(stream, service));
            tokio::select! {
                result = http.as_mut() => result,
                () = stays_unused(&is_used) => return,
                () = closing.cancelled() => {
                    http.as_mut().graceful_shutdown();
                    http.await
                }
            }
        } else {
            let mut http = http1::Builder::new();
            http.timer(TokioTimer::new())
                .header_read_timeout(HEAD_TIMEOUT)
                .title_case_headers(true);
            let mut http = std::pin::pin!(http.serve_connection(stream, service));
            tokio::select! {
                result = http.as_mut() => result,
                () = closing.cancelled() => {
                    http.as_mut().graceful_shutdown();
                    http.await
                }
            }
        };
        if let Err(error) = result {
            tracing::trace!(%error, "cluster port: connection closed");
        }
    }

    /// Answers one request. The access list may have changed since the previous one.
    async fn answer(&self, request: Request<Incoming>) -> Response<Body> {
        if let Some(reached) = &self.refusal
            && is_grpc(&request)
        {
            let status = Status::resource_exhausted(reached.to_string());
            return status.into_http::<tonic::body::Body>().map(Body::new);
        }
        if let Some(owner) = &self.owner
            && let Err(denied) = check_expiry(owner, unix_time())
        {
            return refuse(&request, &denied);
        }
        let caller = self.access_list.caller(self.owner.as_ref());
        if let Caller::Machine(machine) = &caller {
            self.connector.addresses().note_request(machine);
            if request.uri().path() == link_test::PATH {
                return link_test::answer(request).await;
            }
        }
        if is_grpc(&request) {
            let path = request.uri().path();
            if let Err(denied) = check_grpc_access(&caller, path)
                && !self.may_ask_for_the_cluster(path)
            {
                return refuse(&request, &denied);
            }
            return self.call_grpc(request).await.map(Body::new);
        }
        if let Caller::Machine(machine) = &caller
            && request.uri().path() == address_exchange::PATH
        {
            let exchange = AddressExchange {
                access_list: &self.access_list,
                addresses: self.connector.addresses(),
                port: self.addresses.local.port(),
            };
            return exchange
                .answer(machine, self.addresses.client, request)
                .await;
        }
        if let Caller::Machine(_) = &caller
            && let Some(machine) = request.uri().path().strip_prefix(probe::PATH)
        {
            let machine = machine.to_owned();
            return probe::answer(&machine, request.into_body(), &self.connector).await;
        }
        if gateway::serves(request.uri().path()) {
            return self.call_gateway(&caller, request).await;
        }
        self.call_api(caller, request).await
    }

    /// Passes a request to the HTTP API, with what is known about the client as extensions.
    async fn call_api(&self, caller: Caller, request: Request<Incoming>) -> Response<Body> {
        let Some(api) = self.services.api.get() else {
            return starting();
        };
        let mut request = request.map(Body::new);
        request.extensions_mut().insert(caller);
        request.extensions_mut().insert(self.id);
        request.extensions_mut().insert(self.addresses);
        if let Some(client) = &self.client {
            request.extensions_mut().insert(client.clone());
        }
        if let Some(reached) = &self.refusal {
            request.extensions_mut().insert(reached.clone());
        }
        let response = api.clone().oneshot(request).await;
        response.unwrap_or_else(|never: Infallible| match never {})
    }

    /// Whether this is the request that describes the cluster, sent with a machine's certificate.
    ///
    /// It is allowed even if the access list lacks the machine. A removed machine must learn that
    /// the cluster continues without it. Otherwise it might bring the cluster from before a
    /// recovery or restore back to life.
    fn may_ask_for_the_cluster(&self, path: &str) -> bool {
        let is_machine = |owner: &CertificateOwner| matches!(owner.subject, Subject::Machine(_));
        path == store::DESCRIBE_PATH && self.owner.as_ref().is_some_and(is_machine)
    }

    /// Answers an application such as Patroni. Until this machine's gateway has started, the
    /// request is relayed to another member.
    async fn call_gateway(&self, caller: &Caller, request: Request<Incoming>) -> Response<Body> {
        let Some(gateway) = self.services.gateway.get() else {
            return match (caller, self.services.gateway_relay.get()) {
                // two members that restart must not pass a request back and forth
                (Caller::Machine(_), _) | (_, None) => gateway::unavailable(),
                (_, Some(relay)) => Box::pin(relay.answer(request))
                    .await
                    .unwrap_or_else(gateway::unavailable),
            };
        };
        let response = gateway.answer(request.map(Body::new)).await;
        if !self.login.initialized()
            && let Some(login) = response.extensions().get::<Arc<Login>>()
            && let Some(permit) = login.keep_connection()
        {
            // fails only if another request of this connection was faster
            _ = self.login.set(permit);
        }
        response
    }

    async fn call_grpc(&self, request: Request<Incoming>) -> Response<tonic::body::Body> {
        let Some(store) = self.services.store.get() else {
            let message = "fleetd is starting, or has no embedded store";
            return Status::unavailable(message).into_http();
        };
        let service = if is_etcd_method(request.uri().path()) {
            &store.etcd
        } else {
            &store.peers
        };
        let request = request.map(tonic::body::Body::new);
        let response = service.clone().oneshot(request).await;
        response.unwrap_or_else(|error| Status::unavailable(error.to_string()).into_http())
    }
}

/// Waits until the client should have sent a request. Never returns if it has sent one.
async fn stays_unused(is_used: &AtomicBool) {
    sleep(HEAD_TIMEOUT).await;
    if is_used.load(Ordering::Relaxed) {
        std::future::pending().await
    }
}

fn starting() -> Response<Body> {
    (StatusCode::SERVICE_UNAVAILABLE, "fleetd is starting\n").into_response()
}

fn is_grpc(request: &Request<Incoming>) -> bool {
    let content_type = request.headers().get(header::CONTENT_TYPE);
    content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

/// The answer to a client that is denied access, in the protocol of its request.
fn refuse(request: &Request<Incoming>, denied: &Denied) -> Response<Body> {
    if is_grpc(request) {
        let response = grpc_status(denied).into_http::<tonic::body::Body>();
        return response.map(Body::new);
    }
    let status = StatusCode::UNAUTHORIZED;
    let error = ErrorDetail {
        code: status.as_u16(),
        message: denied.to_string(),
    };
    (status, axum::Json(ErrorBody { error })).into_response()
}

fn grpc_status(denied: &Denied) -> Status {
    match denied {
        Denied::NoCertificate | Denied::Expired { .. } => {
            Status::unauthenticated(denied.to_string())
        }
        Denied::Role { .. } | Denied::Unencrypted => Status::permission_denied(denied.to_string()),
    }
}
