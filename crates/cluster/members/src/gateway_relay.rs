//! Passes the requests of store logins on to another member while fleetd restarts.
//!
//! The port is open during most of a restart, and Patroni tries another machine only if it cannot
//! connect. After eight seconds of errors, it would stop its primary.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::body::Body;
use axum::http::{Request, Response, StatusCode, Version, header};
use hyper::body::Incoming;
use tonic::transport::Channel;
use tower::ServiceExt;

use super::RemoteMembers;

pub(super) struct GatewayRelay {
    members: RemoteMembers,
    /// All requests to a member share one connection.
    channels: OnceLock<Vec<Channel>>,
    /// The index of the channel in use.
    current: AtomicUsize,
}

impl GatewayRelay {
    pub(super) fn new(members: RemoteMembers) -> Self {
        GatewayRelay {
            members,
            channels: OnceLock::new(),
            current: AtomicUsize::new(0),
        }
    }

    /// Returns the answer of another member, which checks the login. If that member is unavailable, the
    /// client's next attempt goes to the next one.
    pub(super) async fn answer(&self, request: Request<Incoming>) -> Option<Response<Body>> {
        let channels = self.channels.get_or_init(|| self.members.channels());
        let index = self.current.load(Ordering::Relaxed);
        let channel = channels.get(index)?.clone();
        // The connection has this machine's certificate. With further headers, a stranger could make
        // the request pass for gRPC.
        let mut relayed = Request::builder()
            .method(request.method())
            .uri(request.uri().path());
        for name in [header::AUTHORIZATION, header::HOST] {
            if let Some(value) = request.headers().get(&name) {
                relayed = relayed.header(name, value);
            }
        }
        let relayed = relayed
            .body(tonic::body::Body::new(request.into_body()))
            .ok()?;
        let response = channel.oneshot(relayed).await.ok();
        let Some(response) =
            response.filter(|response| response.status() != StatusCode::SERVICE_UNAVAILABLE)
        else {
            self.current
                .store((index + 1) % channels.len(), Ordering::Relaxed);
            return None;
        };
        let (mut head, body) = response.into_parts();
        head.version = Version::default();
        Some(Response::from_parts(head, Body::new(body)))
    }
}
