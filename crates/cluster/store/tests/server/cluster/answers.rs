//! The answers of a member as text without everything that differs between two clusters.

use prost::Message;
use prost::bytes::Bytes;
use tokio::time::timeout;
use tokio_stream::StreamExt as _;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;

use super::repeat::PATIENCE;
use super::requests::Call;
use crate::proto::etcdserverpb::response_op::Response;
use crate::proto::etcdserverpb::watch_request::RequestUnion;
use crate::proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse,
    LeaseGrantResponse, LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeResponse,
    LeaseTimeToLiveResponse, PutRequest, PutResponse, RangeRequest, RangeResponse, TxnResponse,
    WatchCreateRequest, WatchRequest, WatchResponse,
};

/// A connection to a member of a cluster.
#[derive(Clone)]
pub(crate) struct Connection(Grpc<Channel>);

impl Connection {
    pub(crate) fn to(address: &str) -> Self {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
        Self(Grpc::new(endpoint.connect_lazy()))
    }

    /// The current revision of the cluster. This member has it too afterwards.
    pub(crate) async fn revision(&self) -> i64 {
        let read = RangeRequest {
            key: "a".into(),
            ..Default::default()
        };
        let answered = async {
            loop {
                match self.unary::<RangeResponse>("KV/Range", &read).await {
                    Ok(response) => return response.header.unwrap().revision,
                    // as on a busy host
                    Err(status) => assert_eq!(status.code(), Code::Unavailable, "{status}"),
                }
            }
        };
        timeout(PATIENCE, answered).await.expect("an answer")
    }

    /// Raises the revision of an empty cluster to a higher one and compacts it. No key is left.
    pub(crate) async fn advance_to(&self, revision: i64) -> Result<(), Status> {
        let key = Bytes::from_static(b"a");
        let put = PutRequest {
            key: key.clone(),
            ..Default::default()
        };
        while self.revision().await < revision - 1 {
            let _: PutResponse = self.unary("KV/Put", &put).await?;
        }
        let delete = DeleteRangeRequest {
            key,
            ..Default::default()
        };
        let _: DeleteRangeResponse = self.unary("KV/DeleteRange", &delete).await?;
        let compact = CompactionRequest {
            revision,
            physical: true,
        };
        let _: CompactionResponse = self.unary("KV/Compact", &compact).await?;
        Ok(())
    }

    /// Sends a request and describes the answer.
    pub(crate) async fn answer(&self, call: &Call) -> String {
        let answer = match call {
            Call::Put(put) => text(self.unary::<PutResponse>("KV/Put", put).await),
            Call::Range(range) => text(self.unary::<RangeResponse>("KV/Range", range).await),
            Call::Delete(delete) => text(
                self.unary::<DeleteRangeResponse>("KV/DeleteRange", delete)
                    .await,
            ),
            Call::Txn(txn) => {
                let answer = self.unary::<TxnResponse>("KV/Txn", txn).await;
                text(answer.map(without_nested_headers))
            }
            Call::Compact(compact) => text(
                self.unary::<CompactionResponse>("KV/Compact", compact)
                    .await,
            ),
            Call::Grant(grant) => text(
                self.unary::<LeaseGrantResponse>("Lease/LeaseGrant", grant)
                    .await,
            ),
            Call::Revoke(revoke) => text(
                self.unary::<LeaseRevokeResponse>("Lease/LeaseRevoke", revoke)
                    .await,
            ),
            Call::TimeToLive(request) => {
                let path = "Lease/LeaseTimeToLive";
                let answer = self.unary::<LeaseTimeToLiveResponse>(path, request).await;
                text(answer.map(|mut lease| {
                    lease.ttl = lease.ttl.signum();
                    lease.keys.sort();
                    lease
                }))
            }
            Call::Leases => {
                let path = "Lease/LeaseLeases";
                let request = LeaseLeasesRequest {};
                let answer = self.unary::<LeaseLeasesResponse>(path, &request).await;
                text(answer.map(|mut answer| {
                    answer.leases.sort_by_key(|lease| lease.id);
                    answer
                }))
            }
            Call::Watch(watch) => text(self.watch(watch).await),
        };
        without_ids(&answer)
    }

    async fn unary<T: Message + Default + 'static>(
        &self,
        path: &str,
        request: &(impl Message + Clone + 'static),
    ) -> Result<T, Status> {
        let mut grpc = self.0.clone();
        grpc.ready().await.unwrap();
        let codec = ProstCodec::default();
        let answer = grpc.unary(Request::new(request.clone()), full(path), codec);
        Ok(answer.await?.into_inner())
    }

    /// The first response to a watch, and all events up to two new ones: a key in the range is
    /// written and deleted.
    async fn watch(&self, create: &WatchCreateRequest) -> Result<Vec<String>, Status> {
        let request = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create.clone())),
        };
        let mut grpc = self.0.clone();
        grpc.ready().await.unwrap();
        let requests = tokio_stream::once(request).chain(tokio_stream::pending());
        let codec = ProstCodec::default();
        let answers = grpc.streaming(Request::new(requests), full("Watch/Watch"), codec);
        let mut responses = answers.await?.into_inner();
        let mut seen = Vec::new();
        let mut last = i64::MAX;
        loop {
            let Ok(response) = timeout(PATIENCE, responses.message()).await else {
                seen.push("nothing more".to_owned());
                return Ok(seen);
            };
            let Some(response): Option<WatchResponse> = response? else {
                seen.push("the end".to_owned());
                return Ok(seen);
            };
            let events = response.events.clone();
            seen.extend(events.iter().map(|event| format!("{event:?}")));
            if events.is_empty() {
                let mut response = response.clone();
                // the store's header has the current revision, which etcd leaves at 0
                response.header.take_if(|_| response.canceled);
                seen.push(format!("{response:?}"));
            }
            if response.canceled {
                return Ok(seen);
            }
            if response.created {
                last = self.change(create).await?;
            }
            let revisions = events.iter().filter_map(|event| event.kv.as_ref());
            if revisions.map(|kv| kv.mod_revision).max() >= Some(last) {
                return Ok(seen);
            }
        }
    }

    /// Writes and deletes the first key of a watch. Returns the revision of the last event that
    /// the watch does not filter.
    async fn change(&self, watch: &WatchCreateRequest) -> Result<i64, Status> {
        let key = if watch.key.is_empty() {
            "a".into()
        } else {
            watch.key.clone()
        };
        let put = PutRequest {
            key: key.clone(),
            ..Default::default()
        };
        let put: PutResponse = self.unary("KV/Put", &put).await?;
        let delete = DeleteRangeRequest {
            key,
            ..Default::default()
        };
        let delete: DeleteRangeResponse = self.unary("KV/DeleteRange", &delete).await?;
        let last = if watch.filters.contains(&1) {
            put.header
        } else {
            delete.header
        };
        Ok(last.unwrap().revision)
    }
}

/// Removes the headers of nested transactions: the store's have the current revision, which etcd
/// leaves at 0.
fn without_nested_headers(mut txn: TxnResponse) -> TxnResponse {
    for op in &mut txn.responses {
        if let Some(Response::ResponseTxn(nested)) = &mut op.response {
            *nested = without_nested_headers(std::mem::take(nested));
            nested.header = None;
        }
    }
    txn
}

fn full(path: &str) -> PathAndQuery {
    format!("/etcdserverpb.{path}").parse().unwrap()
}

fn text<T: std::fmt::Debug>(answer: Result<T, Status>) -> String {
    match answer {
        Ok(response) => format!("{response:?}"),
        Err(status) => format!("{:?}: {}", status.code(), status.message()),
    }
}

/// Removes everything but the revision from the headers.
fn without_ids(answer: &str) -> String {
    let mut parts = answer.split("ResponseHeader { ");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| {
        let (header, rest) = part.split_once(" }").unwrap();
        let mut fields = header.split(", ");
        let revision = fields.find(|field| field.starts_with("revision")).unwrap();
        text + revision + rest
    })
}
