//! Receives the messages of other members.
//!
//! A *copy* is a member that has the records, and a *client* is a member that passes its requests
//! on to a copy. This service runs on copies.

use std::sync::Arc;

use futures_util::stream::{self, StreamExt as _};
use prost_raft::Message as _;
use raft::eraftpb::Message;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use crate::node::{self, Node, ReceivedSnapshot};
use crate::peers::{ResponseStream, add_part, snapshot_parts};
use crate::proto::peerpb::peer_server::Peer;
use crate::proto::peerpb::{
    Batch, Beat, Cluster, DescribeRequest, Description, ExportRequest, IdentifyRequest, Member,
    Pulse, Received, Registration, Route, SnapshotPart,
};
use crate::state::State;
use crate::{attendance, members};

/// The server of the protocol between members.
pub(crate) struct PeerService {
    pub(crate) node: Arc<Node>,
    /// Cancelled when the server must stop.
    pub(crate) closing: CancellationToken,
}

#[tonic::async_trait]
impl Peer for PeerService {
    type AttachStream = ResponseStream<Pulse>;
    type ExportStream = ResponseStream<SnapshotPart>;

    async fn deliver(
        &self,
        request: Request<Streaming<Batch>>,
    ) -> Result<Response<Received>, Status> {
        let mut batches = request.into_inner();
        loop {
            let batch = tokio::select! {
                () = self.closing.cancelled() => return Err(stopped()),
                batch = batches.message() => batch?,
            };
            let Some(Batch { route, messages }) = batch else {
                return Ok(Response::new(Received {}));
            };
            let from = self.check(route)?;
            for message in messages.into_iter().filter_map(|message| message.kind) {
                self.hand_over(node::Request::Receive { from, message })?;
            }
        }
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<SnapshotPart>>,
    ) -> Result<Response<Received>, Status> {
        let mut parts = request.into_inner();
        let Some(mut first) = parts.message().await? else {
            return Err(Status::invalid_argument("the snapshot is empty"));
        };
        self.check(first.route.take())?;
        let message = Message::decode(&first.raft[..])
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let mut state = State::default();
        add_part(&mut state, first);
        while let Some(part) = parts.message().await? {
            add_part(&mut state, part);
        }
        let snapshot = Box::new(ReceivedSnapshot { message, state });
        self.hand_over(node::Request::ReceiveSnapshot(snapshot))?;
        Ok(Response::new(Received {}))
    }

    /// Admits a new member: as a client if it agrees and there are enough copies, otherwise as a
    /// copy.
    async fn register(&self, request: Request<Registration>) -> Result<Response<Cluster>, Status> {
        let Registration {
            member,
            may_be_client,
        } = request.into_inner();
        let member = member.ok_or_else(|| Status::invalid_argument("there is no member"))?;
        if member.id == 0 || member.name.is_empty() || member.address.is_empty() {
            return Err(Status::invalid_argument(
                "a member needs an ID, a name and an address",
            ));
        }
        let protocol = members::protocol_of_others(&self.node.members.borrow(), &member.name);
        if member.protocol < protocol {
            return Err(Status::failed_precondition(format!(
                "the members use protocol {protocol} of the store, and the new one supports only protocol {}: \
                 install their version of fleetd on that machine",
                member.protocol
            )));
        }
        // machines that join at the same time must not all get a copy
        let _turn = self.node.clients.admission.lock().await;
        let mut cluster = self.cluster();
        if may_be_client && self.node.has_enough_copies_without(&member.name) {
            cluster.as_client = Some(self.node.view());
        } else {
            self.node.propose(members::put(&member)).await?;
        }
        Ok(Response::new(cluster))
    }

    /// Tells the caller the ID of this cluster, and whether the caller was removed from it.
    async fn identify(
        &self,
        request: Request<IdentifyRequest>,
    ) -> Result<Response<Cluster>, Status> {
        let id = request.into_inner().member_id;
        // with ID 0, the caller only tests whether its certificate is accepted
        let names_member = id != 0;
        // without a leader, the list of members may be outdated
        let is_current = names_member && self.node.linearize().await.is_ok();
        let is_listed = self.node.members.borrow().contains_key(&id);
        Ok(Response::new(Cluster {
            is_removed: is_current && !is_listed,
            ..self.cluster()
        }))
    }

    async fn describe(&self, _: Request<DescribeRequest>) -> Result<Response<Description>, Status> {
        let view = self.node.view();
        Ok(Response::new(Description {
            cluster_id: view.cluster_id,
            incarnation: view.incarnation,
            has_leader: self.node.leadership.borrow().leader.is_some(),
            is_leaving: self.node.leaving.is_cancelled(),
            view: Some(view),
        }))
    }

    /// Serves a client: answers its heartbeats (`Beat`) with news about the cluster (`Pulse`).
    async fn attach(
        &self,
        request: Request<Streaming<Beat>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        let pulses = attendance::attach(Arc::clone(&self.node), request.into_inner());
        Ok(Response::new(pulses.map(Ok).boxed()))
    }

    async fn leave(&self, request: Request<Member>) -> Result<Response<Received>, Status> {
        self.node.release(&request.into_inner()).await?;
        Ok(Response::new(Received {}))
    }

    async fn export(
        &self,
        _: Request<ExportRequest>,
    ) -> Result<Response<Self::ExportStream>, Status> {
        let parts = snapshot_parts(None, Vec::new(), &self.node.latest_state().await);
        Ok(Response::new(stream::iter(parts).map(Ok).boxed()))
    }
}

impl PeerService {
    fn cluster(&self) -> Cluster {
        Cluster {
            cluster_id: self.node.member.identity.cluster_id,
            ..Cluster::default()
        }
    }

    /// Refuses messages for another member or cluster: an address may have a new owner. Returns the
    /// ID of the sender.
    fn check(&self, route: Option<Route>) -> Result<u64, Status> {
        let Some(Route {
            cluster_id,
            from: Some(from),
            to,
        }) = route
        else {
            return Err(Status::invalid_argument("the message has no sender"));
        };
        let identity = &self.node.member.identity;
        if (cluster_id, to) != (identity.cluster_id, identity.member_id) {
            return Err(Status::failed_precondition(
                "this message is for another member",
            ));
        }
        self.node.peers.learn(&from);
        Ok(from.id)
    }

    fn hand_over(&self, request: node::Request) -> Result<(), Status> {
        self.node.request(request).map_err(|_| stopped())
    }
}

fn stopped() -> Status {
    Status::unavailable("the store has stopped")
}
