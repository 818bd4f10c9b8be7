//! The Lease service.

use std::pin::Pin;

use futures_util::{Stream, StreamExt as _};
use tonic::{Request, Response, Status, Streaming};

use super::kv::mismatch;
use super::{Access, Api};
use crate::HIDDEN_PREFIX;
use crate::proto::etcdserverpb::lease_server::Lease;
use crate::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use crate::proto::storepb::command::Op;
use crate::state::Reply;

#[tonic::async_trait]
impl Lease for Api {
    type LeaseKeepAliveStream =
        Pin<Box<dyn Stream<Item = Result<LeaseKeepAliveResponse, Status>> + Send>>;

    async fn lease_grant(
        &self,
        request: Request<LeaseGrantRequest>,
    ) -> Result<Response<LeaseGrantResponse>, Status> {
        let Reply::Grant(mut response) = self.node.grant(request.into_inner()).await? else {
            return Err(mismatch());
        };
        self.fill_header(&mut response.header);
        Ok(Response::new(response))
    }

    async fn lease_revoke(
        &self,
        request: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        let op = Op::Revoke(request.into_inner());
        let Reply::Revoke(mut response) = self.node.propose(op).await? else {
            return Err(mismatch());
        };
        self.fill_header(&mut response.header);
        Ok(Response::new(response))
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let api = self.clone();
        let closing = self.closing.clone().cancelled_owned();
        let answers = request.into_inner().then(move |asked| {
            let api = api.clone();
            async move { api.renew(asked?.id).await }
        });
        Ok(Response::new(Box::pin(answers.take_until(closing))))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        Ok(Response::new(
            self.time_to_live(&request.into_inner()).await?,
        ))
    }

    async fn lease_leases(
        &self,
        _: Request<LeaseLeasesRequest>,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        let leases = self
            .node
            .state()
            .leases()
            .map(|(id, _)| LeaseStatus { id })
            .collect();
        Ok(Response::new(LeaseLeasesResponse {
            header: self.node.header_now(),
            leases,
        }))
    }
}

impl Api {
    /// Renews a lease. The TTL of an expired lease is 0, as in etcd.
    async fn renew(&self, id: i64) -> Result<LeaseKeepAliveResponse, Status> {
        let seconds = self.node.lease_seconds(vec![id], true).await?;
        Ok(LeaseKeepAliveResponse {
            header: self.node.header_now(),
            id,
            ttl: seconds.first().copied().unwrap_or(0),
        })
    }

    /// The remaining TTL. That of an expired lease is -1, as in etcd.
    async fn time_to_live(
        &self,
        request: &LeaseTimeToLiveRequest,
    ) -> Result<LeaseTimeToLiveResponse, Status> {
        let id = request.id;
        let renew = false;
        let seconds = self.node.lease_seconds(vec![id], renew).await?;
        let header = self.node.header_now();
        let is_visible =
            |key: &[u8]| self.access == Access::All || !key.starts_with(HIDDEN_PREFIX.as_bytes());
        let state = self.node.state();
        let Some(lease) = state.lease(id) else {
            return Ok(LeaseTimeToLiveResponse {
                header,
                id,
                ttl: -1,
                ..Default::default()
            });
        };
        Ok(LeaseTimeToLiveResponse {
            header,
            id,
            ttl: seconds.first().copied().unwrap_or(0),
            granted_ttl: lease.ttl(),
            keys: lease
                .keys()
                .filter(|key| request.keys && is_visible(key))
                .cloned()
                .collect(),
        })
    }
}
