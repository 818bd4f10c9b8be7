//! The connection to one member, which is opened again whenever it fails.

use std::time::Duration;

use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use prost_raft::Message as _;
use raft::eraftpb::Message;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use tonic::transport::{Channel, Endpoint, Uri};

use super::Connect;
use super::snapshot::snapshot_parts;
use crate::proto::peerpb::peer_client::PeerClient;
use crate::proto::peerpb::{
    Batch, Cluster, Member, PeerMessage, Registration, Route, peer_message,
};
use crate::state::State;

/// The number of waiting sends. Beyond it, messages are dropped: the member does not keep up.
const MAX_WAITING: usize = 4_096;
/// The number of sends that are combined in a batch.
const MAX_BATCH: usize = 64;
/// The maximum time to open a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The delay before a failed connection is opened again.
const RECONNECT_DELAY: Duration = Duration::from_millis(200);
/// After this time without traffic, and once more without an answer, a connection has failed.
const PING_INTERVAL: Duration = Duration::from_secs(3);

/// A connection to one member at one address.
pub(super) struct PeerConnection {
    pub(super) member: Member,
    route: Route,
    client: PeerClient<Channel>,
    queue: mpsc::Sender<Vec<peer_message::Kind>>,
    _task: AbortOnDropHandle<()>,
}

impl PeerConnection {
    pub(super) fn new(member: Member, route: Route, connect: &Connect) -> Self {
        let client = PeerClient::new(channel(&member.name, &member.address, connect));
        let (queue, waiting) = mpsc::channel(MAX_WAITING);
        let task = deliver(client.clone(), route.clone(), waiting);
        Self {
            member,
            route,
            client,
            queue,
            _task: AbortOnDropHandle::new(os::task::spawn(task)),
        }
    }

    pub(super) fn send(&self, messages: Vec<peer_message::Kind>) {
        // raft repeats what is lost
        _ = self.queue.try_send(messages);
    }

    pub(super) fn send_snapshot(
        &self,
        message: &Message,
        state: &State,
    ) -> BoxFuture<'static, bool> {
        let parts = snapshot_parts(Some(self.route.clone()), message.encode_to_vec(), state);
        let (mut client, member) = (self.client.clone(), self.member.name.clone());
        Box::pin(async move {
            let sent = client.install_snapshot(tokio_stream::iter(parts)).await;
            if let Err(status) = &sent {
                let error = status.message();
                tracing::warn!(member, error, "sending a snapshot failed: repeating it");
            }
            sent.is_ok()
        })
    }
}

/// A channel to a member. It connects when it is used.
pub(crate) fn channel(name: &str, address: &str, connect: &Connect) -> Channel {
    endpoint_channel(name, address, connect, |endpoint| endpoint)
}

/// Like [`channel`], with further settings.
pub(crate) fn endpoint_channel(
    name: &str,
    address: &str,
    connect: &Connect,
    configure: impl FnOnce(Endpoint) -> Endpoint,
) -> Channel {
    let (name, address, connect) = (name.to_owned(), address.to_owned(), connect.clone());
    let connector = tower::service_fn(move |_: Uri| {
        let connection = connect(name.clone(), address.clone());
        async move { connection.await.map(TokioIo::new) }
    });
    configure(Endpoint::from_static("http://member"))
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_INTERVAL)
        .keep_alive_while_idle(true)
        .connect_with_connector_lazy(connector)
}

/// Delivers messages, over a new stream whenever one has failed.
async fn deliver(
    mut client: PeerClient<Channel>,
    route: Route,
    mut waiting: mpsc::Receiver<Vec<peer_message::Kind>>,
) {
    let mut is_reachable = true;
    loop {
        let (batches, stream) = mpsc::channel(1);
        let call = client.deliver(ReceiverStream::new(stream));
        let status = tokio::select! {
            () = forward(&route, &mut waiting, &batches) => return,
            ended = call => ended.err().unwrap_or_else(|| Status::ok("the stream ended")),
        };
        let was_reachable = std::mem::replace(&mut is_reachable, status.code() == tonic::Code::Ok);
        if was_reachable && !is_reachable {
            tracing::debug!(to = route.to, error = %status, "a member is unreachable");
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
        // drop the messages that have piled up: raft repeats what it still needs
        while waiting.try_recv().is_ok() {}
    }
}

/// Moves messages to a stream. Returns when the connection is no longer needed.
async fn forward(
    route: &Route,
    waiting: &mut mpsc::Receiver<Vec<peer_message::Kind>>,
    batches: &mpsc::Sender<Batch>,
) {
    let mut sends = Vec::new();
    while waiting.recv_many(&mut sends, MAX_BATCH).await > 0 {
        let messages = sends.drain(..).flatten();
        let messages = messages.map(|kind| PeerMessage { kind: Some(kind) });
        let batch = Batch {
            route: Some(route.clone()),
            messages: messages.collect(),
        };
        if batches.send(batch).await.is_err() {
            // the call reports why the stream has failed
            std::future::pending::<()>().await;
        }
    }
}

/// Asks the member `name` at `address` to admit a member. With an empty name, any member may answer.
pub(crate) async fn register(
    registration: Registration,
    (name, address): (&str, &str),
    connect: &Connect,
) -> Result<Cluster, Status> {
    let mut client = PeerClient::new(channel(name, address, connect));
    Ok(client.register(registration).await?.into_inner())
}
