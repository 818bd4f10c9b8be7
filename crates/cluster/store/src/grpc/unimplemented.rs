//! Responses for the parts of etcd's API that the store does not implement: status `Unimplemented`
//! with an explanation.

use std::task::{Context, Poll};

use futures_util::future::{Either, Ready};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tower::{Layer, Service};

/// Prefixes of unimplemented paths, with an explanation.
const UNIMPLEMENTED: &[(&str, &str)] = &[
    (
        "/etcdserverpb.Auth/",
        "the embedded store has no users and roles; protect its address, or use an etcd cluster",
    ),
    (
        "/etcdserverpb.Cluster/Member",
        "members of the embedded store join and leave by themselves",
    ),
    (
        "/etcdserverpb.KV/RangeStream",
        "the embedded store does not stream ranges; use Range with a limit",
    ),
    (
        "/etcdserverpb.Maintenance/Defragment",
        "the embedded store reuses the free space in its file; there is nothing to defragment",
    ),
    (
        "/etcdserverpb.Maintenance/Snapshot",
        "the embedded store does not stream its file; use \"fleetctl cluster backup\"",
    ),
    (
        "/etcdserverpb.Maintenance/",
        "the embedded store does not offer this; it has Status and Alarm",
    ),
    (
        "/v3lockpb.Lock/",
        "the embedded store has no lock service; clients can lock with a lease",
    ),
    (
        "/v3electionpb.Election/",
        "the embedded store has no election service; clients can elect with a lease",
    ),
];

/// Implemented paths that match a prefix in [`UNIMPLEMENTED`].
const IMPLEMENTED: &[&str] = &[
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Maintenance/Alarm",
];

/// Adds the responses to a server.
#[derive(Debug, Clone, Copy)]
pub(crate) struct UnimplementedLayer;

/// A server with the responses for unimplemented paths.
#[derive(Debug, Clone)]
pub(crate) struct UnimplementedService<S> {
    inner: S,
}

impl<S> Layer<S> for UnimplementedLayer {
    type Service = UnimplementedService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        UnimplementedService { inner }
    }
}

impl<S, B> Service<Request<B>> for UnimplementedService<S>
where
    S: Service<Request<B>, Response = Response<Body>>,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, Ready<Result<Response<Body>, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        match unimplemented_reason(request.uri().path()) {
            None => Either::Left(self.inner.call(request)),
            Some(reason) => {
                let answer = Status::unimplemented(reason).into_http();
                Either::Right(futures_util::future::ready(Ok(answer)))
            }
        }
    }
}

fn unimplemented_reason(path: &str) -> Option<&'static str> {
    if IMPLEMENTED.contains(&path) {
        return None;
    }
    UNIMPLEMENTED
        .iter()
        .find(|(start, _)| path.starts_with(start))
        .map(|(_, why)| *why)
}
