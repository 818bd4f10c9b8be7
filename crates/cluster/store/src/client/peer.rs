//! What a client answers to other members: a machine may join through any of them.

use std::sync::Arc;

use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

use super::link::Link;
use super::{Client, no_copy};
use crate::peers::ResponseStream;
use crate::proto::peerpb::peer_client::PeerClient;
use crate::proto::peerpb::peer_server::{Peer, PeerServer};
use crate::proto::peerpb::{
    Batch, Beat, Cluster, DescribeRequest, Description, ExportRequest, IdentifyRequest, Member,
    Pulse, Received, Registration, SnapshotPart,
};

type Answer<T> = Result<Response<T>, Status>;

impl Client {
    /// The routes of the protocol between members.
    pub(crate) fn peer_routes(self: &Arc<Self>) -> Routes {
        Routes::new(PeerServer::from_arc(Arc::clone(self)))
    }

    /// Returns the link to the copy in use. Fails at once if there is none, because the asking
    /// member can turn to another member.
    fn present_link(&self) -> Result<Arc<Link>, Status> {
        self.links.borrow().chosen.clone().ok_or_else(no_copy)
    }
}

#[tonic::async_trait]
impl Peer for Client {
    type AttachStream = ResponseStream<Pulse>;
    type ExportStream = ResponseStream<SnapshotPart>;

    async fn register(&self, request: Request<Registration>) -> Answer<Cluster> {
        let link = self.present_link()?;
        let mut peer = PeerClient::new(link.channel.clone());
        link.request(peer.register(request.into_inner())).await
    }

    async fn identify(&self, request: Request<IdentifyRequest>) -> Answer<Cluster> {
        let link = self.present_link()?;
        let mut peer = PeerClient::new(link.channel.clone());
        link.request(peer.identify(request.into_inner())).await
    }

    async fn describe(&self, _: Request<DescribeRequest>) -> Answer<Description> {
        let view = self.known.borrow().view.clone();
        Ok(Response::new(Description {
            cluster_id: view.cluster_id,
            incarnation: view.incarnation,
            has_leader: view.leader.is_some(),
            is_leaving: self.profile.leaving.is_cancelled(),
            view: Some(view),
        }))
    }

    async fn deliver(&self, _: Request<Streaming<Batch>>) -> Answer<Received> {
        needs_copy()
    }

    async fn install_snapshot(&self, _: Request<Streaming<SnapshotPart>>) -> Answer<Received> {
        needs_copy()
    }

    async fn attach(&self, _: Request<Streaming<Beat>>) -> Answer<Self::AttachStream> {
        needs_copy()
    }

    async fn leave(&self, _: Request<Member>) -> Answer<Received> {
        needs_copy()
    }

    async fn export(&self, _: Request<ExportRequest>) -> Answer<Self::ExportStream> {
        needs_copy()
    }
}

fn needs_copy<T>() -> Answer<T> {
    Err(Status::unavailable("this member has no copy of the store"))
}
