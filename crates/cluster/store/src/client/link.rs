//! The connection of a client to one copy.
//!
//! A *copy* is a member that has the records. The client sends it *beats*, which may carry the
//! renewal of a lease. The copy answers with *pulses*, which carry its *view* of the cluster
//! whenever that has changed.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::{Client, no_copy};
use crate::incarnation::describe;
use crate::node::MAX_PAUSE;
use crate::peers::endpoint_channel;
use crate::proto::etcdserverpb::{LeaseKeepAliveResponse, ResponseHeader};
use crate::proto::peerpb::peer_client::PeerClient;
use crate::proto::peerpb::{Beat, LeaseRequest, Pulse, View};

/// The times without an answer after which a copy is late, and silent.
const LATE_AFTER: Duration = Duration::from_millis(500);
const SILENT_AFTER: Duration = Duration::from_secs(2);
/// How much may arrive before it is read. Watches with slow readers must leave room for the pulses.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 1 << 30;

/// A connection to a copy. It is not opened again when it has failed.
pub(super) struct Link {
    pub(super) name: String,
    pub(super) address: String,
    pub(super) channel: Channel,
    /// Ends the connection with all its requests.
    pub(super) closing: CancellationToken,
    state: Mutex<LinkState>,
    renewals: mpsc::UnboundedSender<Renewal>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum LinkState {
    Opening,
    Open(Arc<View>, Pace),
    Failed,
    /// The copy has a leader, and does not accept this member's certificate.
    Refused {
        cluster_id: u64,
        incarnation: i64,
    },
}

/// How soon a copy answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    Prompt,
    Late,
    Silent,
}

struct Renewal {
    lease: i64,
    answer: oneshot::Sender<LeaseKeepAliveResponse>,
}

/// Runs the tasks of a connection until it must end.
#[derive(Clone)]
struct Tasks(CancellationToken);

impl hyper::rt::Executor<BoxFuture<'static, ()>> for Tasks {
    fn execute(&self, task: BoxFuture<'static, ()>) {
        os::task::spawn(self.0.clone().run_until_cancelled_owned(task));
    }
}

impl Link {
    pub(super) fn open(client: &Arc<Client>, name: &str, address: &str) -> Arc<Self> {
        let closing = client.closing.child_token();
        let channel = endpoint_channel(name, address, &client.cluster.connect, |endpoint| {
            endpoint
                .executor(Tasks(closing.clone()))
                .initial_stream_window_size(STREAM_WINDOW)
                .initial_connection_window_size(CONNECTION_WINDOW)
        });
        let (renewals, requested) = mpsc::unbounded_channel();
        let link = Arc::new(Self {
            name: name.to_owned(),
            address: address.to_owned(),
            channel,
            closing: closing.clone(),
            state: Mutex::new(LinkState::Opening),
            renewals,
        });
        let run = Arc::clone(&link).run(Arc::clone(client), requested);
        os::task::spawn(closing.run_until_cancelled_owned(run));
        link
    }

    pub(super) fn state(&self) -> LinkState {
        self.state.lock().clone()
    }

    /// Waits for an answer on the channel, until the link ends. A request that is queued just when the
    /// tasks of the channel end would get no answer at all.
    pub(super) async fn request<T>(
        &self,
        answer: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let answer = self.closing.run_until_cancelled(answer).await;
        answer.unwrap_or_else(|| Err(no_copy()))
    }

    /// Renews a lease. The result fails if the link ends first.
    pub(super) fn renew(&self, lease: i64) -> oneshot::Receiver<LeaseKeepAliveResponse> {
        let (answer, answered) = oneshot::channel();
        _ = self.renewals.send(Renewal { lease, answer });
        answered
    }

    /// Exchanges beats and pulses until that fails, and records the reason in the link's state.
    async fn run(self: Arc<Self>, client: Arc<Client>, renewals: mpsc::UnboundedReceiver<Renewal>) {
        let Err(status) = self.exchange(&client, renewals).await;
        tracing::debug!(copy = self.name, %status, "the link to a copy of the store has ended");
        let describe_if_led = async || {
            let described = describe(&mut PeerClient::new(self.channel.clone())).await;
            described.ok().filter(|it| it.has_leader)
        };
        let state = match status.code() {
            Code::Unauthenticated => {
                describe_if_led()
                    .await
                    .map_or(LinkState::Failed, |copy| LinkState::Refused {
                        cluster_id: copy.cluster_id,
                        incarnation: copy.incarnation,
                    })
            }
            // the other member runs a release without clients, so this member needs its own copy
            Code::Unimplemented if describe_if_led().await.is_some() => {
                client.profile.invite(&self);
                LinkState::Failed
            }
            _ => LinkState::Failed,
        };
        self.set_state(&client, state);
    }

    /// Sends beats and receives pulses.
    async fn exchange(
        &self,
        client: &Client,
        mut renewals: mpsc::UnboundedReceiver<Renewal>,
    ) -> Result<Infallible, Status> {
        let (beats, stream) = mpsc::unbounded_channel();
        let mut beats = Beats::new(beats);
        beats.send(client.profile.beat());
        let mut peer = PeerClient::new(self.channel.clone());
        let attached = peer.attach(UnboundedReceiverStream::new(stream)).await?;
        let (mut pulses, mut view) = (attached.into_inner(), None);
        loop {
            tokio::select! {
                biased;
                pulse = pulses.message() => {
                    let mut pulse = pulse?.ok_or_else(|| Status::unavailable("the copy stops"))?;
                    view = pulse.view.take().map(Arc::new).or(view);
                    if pulse.is_invitation {
                        client.profile.invite(self);
                    }
                    beats.receive(pulse, view.as_deref());
                }
                Some(renewal) = renewals.recv() => beats.renew(client.profile.beat(), renewal),
                () = sleep_until(beats.next()) => {
                    beats.slow_down();
                    beats.send(client.profile.beat());
                }
            }
            // a copy that has just joined knows nothing yet
            if let Some(view) = view.as_ref().filter(|view| !view.copies.is_empty()) {
                self.set_state(client, LinkState::Open(Arc::clone(view), beats.pace));
            }
        }
    }

    fn set_state(&self, client: &Client, state: LinkState) {
        let mut known = self.state.lock();
        if *known != state {
            *known = state;
            client.changed.notify_one();
        }
    }
}

/// The beats of a link, and which of them have no answer.
struct Beats {
    sender: mpsc::UnboundedSender<Beat>,
    sent: Instant,
    /// When the first beat after the last pulse was sent.
    unanswered: Option<Instant>,
    pace: Pace,
    last_id: u64,
    renewals: HashMap<u64, Renewal>,
}

impl Beats {
    fn new(sender: mpsc::UnboundedSender<Beat>) -> Self {
        Self {
            sender,
            sent: Instant::now(),
            unanswered: None,
            pace: Pace::Prompt,
            last_id: 0,
            renewals: HashMap::new(),
        }
    }

    fn send(&mut self, beat: Beat) {
        self.sent = Instant::now();
        self.unanswered.get_or_insert(self.sent);
        // the stream of the pulses reports a failure
        _ = self.sender.send(beat);
    }

    fn renew(&mut self, beat: Beat, renewal: Renewal) {
        self.last_id += 1;
        let request = LeaseRequest {
            id: self.last_id,
            renew: true,
            leases: vec![renewal.lease],
        };
        self.renewals.retain(|_, it| !it.answer.is_closed());
        self.renewals.insert(self.last_id, renewal);
        self.send(Beat {
            renewal: Some(request),
            ..beat
        });
    }

    fn receive(&mut self, pulse: Pulse, view: Option<&View>) {
        (self.unanswered, self.pace) = (None, Pace::Prompt);
        if let Some((response, view)) = pulse.renewal.zip(view)
            && let Some(renewal) = self.renewals.remove(&response.id)
        {
            let header = ResponseHeader {
                cluster_id: view.cluster_id,
                member_id: 0,
                revision: pulse.revision,
                raft_term: view.term,
            };
            // the caller may have gone
            _ = renewal.answer.send(LeaseKeepAliveResponse {
                header: Some(header),
                id: renewal.lease,
                ttl: response.seconds.first().copied().unwrap_or(0),
            });
        }
    }

    /// When the next beat without a renewal is due. A copy answers such a beat even if it has no
    /// leader. If a beat at 0 s gets no answer, further beats follow at 0.5 s, when the copy
    /// becomes late, and at 2 s, when it becomes silent.
    fn next(&self) -> Instant {
        match (self.unanswered, self.pace) {
            (Some(since), Pace::Prompt) => since + LATE_AFTER,
            (Some(since), Pace::Late) => since + SILENT_AFTER,
            (None, _) | (_, Pace::Silent) => self.sent + MAX_PAUSE,
        }
    }

    /// Notes that the time of [`Beats::next`] has passed without a pulse.
    fn slow_down(&mut self) {
        self.pace = match (self.unanswered, self.pace) {
            (None, _) => Pace::Prompt,
            (Some(_), Pace::Prompt) => Pace::Late,
            (Some(_), Pace::Late | Pace::Silent) => Pace::Silent,
        };
    }
}
