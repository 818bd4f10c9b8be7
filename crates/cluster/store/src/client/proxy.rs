//! Passes the requests of etcd's API on to a copy, without decoding them.
//!
//! Only renewals of leases take another way: they go to all copies with a link, and so do not fail when
//! the copy in use does.
//!
//! This member is a *client*: it has no records. A *copy* is a member that has them, and a *link*
//! is the connection to a copy.

use std::pin::pin;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt as _, TryFutureExt as _};
use tokio::time::{sleep, timeout};
use tonic::body::Body;
use tonic::codegen::http;
use tonic::server::{Grpc, StreamingService};
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;
use tower::ServiceExt as _;
use tower::util::BoxCloneSyncService;

use super::{Client, no_copy};
use crate::Service;
use crate::grpc::Access;
use crate::node::{REPEAT_AFTER, REQUEST_TIMEOUT};
use crate::peers::ResponseStream;
use crate::proto::etcdserverpb::kv_client::KvClient;
use crate::proto::etcdserverpb::{
    DeleteRangeRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
};

const KEEP_ALIVE_PATH: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

impl Client {
    /// Answers etcd's API.
    pub(crate) fn proxy(self: &Arc<Self>, access: Access) -> Service {
        let client = Arc::clone(self);
        BoxCloneSyncService::new(tower::service_fn(move |request: http::Request<Body>| {
            let client = Arc::clone(&client);
            async move {
                if request.uri().path() == KEEP_ALIVE_PATH {
                    let mut server = Grpc::new(ProstCodec::default());
                    return Ok(server.streaming(KeepAlive(client), request).await);
                }
                let answer = client.pass_on(access, request).await;
                Ok(answer.unwrap_or_else(Status::into_http))
            }
        }))
    }

    /// Deletes keys, which may be hidden.
    pub(crate) async fn delete(&self, request: DeleteRangeRequest) -> Result<(), Status> {
        let link = self.link().await?;
        let channel = link.channel.clone();
        let mut keys = KvClient::with_origin(channel, http::Uri::from_static(Access::All.path()));
        link.request(keys.delete_range(request)).await.map(drop)
    }

    /// Sends a request to the copy in use. A prefix of the path tells the copy whether the caller
    /// may use the hidden keys, which only fleetd itself sees.
    async fn pass_on(
        &self,
        access: Access,
        mut request: http::Request<Body>,
    ) -> Result<http::Response<Body>, Status> {
        let path = [access.path(), request.uri().path()].concat().parse();
        *request.uri_mut() = path.map_err(|_| Status::invalid_argument("the path is too long"))?;
        let link = self.link().await?;
        let answer = link.channel.clone().oneshot(request);
        link.request(answer.map_err(|_| no_copy())).await
    }

    /// Renews a lease at every copy with a link, and repeats that until one answers. An answer to
    /// an earlier attempt is safe to use, because the holder counts the lease's time from before
    /// the first attempt.
    async fn renew(&self, lease: i64) -> LeaseKeepAliveResponse {
        let mut links = self.links.subscribe();
        let mut answers = FuturesUnordered::new();
        loop {
            answers.extend(
                links
                    .borrow_and_update()
                    .all
                    .iter()
                    .map(|link| link.renew(lease)),
            );
            let mut repeat = pin!(sleep(REPEAT_AFTER));
            loop {
                tokio::select! {
                    biased;
                    Some(answer) = answers.next() => if let Ok(answer) = answer { return answer },
                    _ = links.changed() => break,
                    () = &mut repeat => break,
                }
            }
        }
    }
}

struct KeepAlive(Arc<Client>);

impl StreamingService<LeaseKeepAliveRequest> for KeepAlive {
    type Response = LeaseKeepAliveResponse;
    type ResponseStream = ResponseStream<LeaseKeepAliveResponse>;
    type Future = BoxFuture<'static, Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, request: Request<Streaming<LeaseKeepAliveRequest>>) -> Self::Future {
        let client = Arc::clone(&self.0);
        let closing = client.closing.clone().cancelled_owned();
        let answers = request.into_inner().then(move |asked| {
            let client = Arc::clone(&client);
            async move {
                let renewed = timeout(REQUEST_TIMEOUT, client.renew(asked?.id)).await;
                renewed.map_err(|_| Status::unavailable("etcdserver: request timed out"))
            }
        });
        let response = Response::new(answers.take_until(closing).boxed());
        Box::pin(std::future::ready(Ok(response)))
    }
}
