//! The etcd v3 API over gRPC.

mod cluster;
mod hidden_keys;
mod kv;
mod lease;
mod maintenance;
mod peer;
mod status;
mod unimplemented;
mod watch;

pub(crate) use unimplemented::unimplemented_reason;

use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use tonic::service::{Routes, RoutesBuilder};

use self::peer::PeerService;
use crate::node::Node;
use crate::proto::etcdserverpb::cluster_server::ClusterServer;
use crate::proto::etcdserverpb::kv_server::KvServer;
use crate::proto::etcdserverpb::lease_server::LeaseServer;
use crate::proto::etcdserverpb::maintenance_server::MaintenanceServer;
use crate::proto::etcdserverpb::watch_server::WatchServer;
use crate::proto::peerpb::peer_server::PeerServer;

/// The maximum size of a request message: etcd's request limit and 512 KiB for the envelope.
const MAX_MESSAGE_BYTES: usize = 2 << 20;

/// The maximum size of a message between members: a batch of raft messages.
pub(crate) const MAX_PEER_MESSAGE_BYTES: usize = 256 << 20;

/// The gRPC services of a member.
#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) node: Arc<Node>,
    /// Cancelled when the server must stop, to close its streams.
    pub(crate) closing: CancellationToken,
    pub(crate) access: Access,
}

/// Which keys a client may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// All keys.
    All,
    /// All keys without [`HIDDEN_PREFIX`](crate::HIDDEN_PREFIX).
    Public,
}

impl Access {
    /// What a client puts before the path of a request that it passes on.
    pub(crate) fn path(self) -> &'static str {
        match self {
            Access::All => "/peerpb.AllKeys",
            Access::Public => "/peerpb.PublicKeys",
        }
    }
}

/// The routes of the protocol between members.
pub(crate) fn peer_routes(node: Arc<Node>) -> Routes {
    let closing = node.stopped.clone();
    let service = PeerServer::new(PeerService { node, closing });
    let mut routes = RoutesBuilder::default();
    routes.add_service(service.max_decoding_message_size(MAX_PEER_MESSAGE_BYTES));
    routes.routes()
}

/// The routes of etcd's services.
pub(crate) fn routes(node: Arc<Node>, closing: CancellationToken, access: Access) -> Routes {
    let api = Api {
        node,
        closing,
        access,
    };
    let mut routes = RoutesBuilder::default();
    routes
        .add_service(KvServer::new(api.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES))
        .add_service(WatchServer::new(api.clone()))
        .add_service(LeaseServer::new(api.clone()))
        .add_service(ClusterServer::new(api.clone()))
        .add_service(MaintenanceServer::new(api));
    routes.routes()
}
