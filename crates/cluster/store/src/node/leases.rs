//! Renews leases. Only the leader knows when they expire, so that other members ask it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::{Node, ProposeError, REQUEST_TIMEOUT, ReadKind};
use crate::proto::peerpb::{LeaseRequest, LeaseResponse, peer_message};
use crate::random::random_id;

/// After this time without an answer, a question to the leader is repeated. A late answer is still
/// safe to use: the holder measures its lease from before the first question.
pub(crate) const REPEAT_AFTER: Duration = Duration::from_millis(500);

/// The questions to the leader that have no answer yet.
#[derive(Debug, Default)]
pub(super) struct LeaseCalls {
    waiting: Mutex<HashMap<u64, oneshot::Sender<Vec<i64>>>>,
}

impl LeaseCalls {
    /// Adds a question. Returns its ID, which no earlier process has used, and its answer.
    fn add(&self) -> (u64, oneshot::Receiver<Vec<i64>>) {
        let (id, (sender, answer)) = (random_id().unsigned_abs(), oneshot::channel());
        let mut waiting = self.waiting.lock();
        waiting.retain(|_, sender| !sender.is_closed());
        waiting.insert(id, sender);
        (id, answer)
    }
}

impl Node {
    /// Returns the remaining time of each lease in seconds, after renewing them if `renew` is set.
    /// It is 0 for an expired lease.
    pub(crate) async fn lease_seconds(
        &self,
        leases: Vec<i64>,
        renew: bool,
    ) -> Result<Vec<i64>, ProposeError> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let mut leadership = self.leadership.subscribe();
        let mut call = None;
        loop {
            let current = *leadership.borrow_and_update();
            // Renew nothing if this member's disk has hung for long and the cluster works without
            // it. The leases then expire, as if the machine had failed.
            if renew && self.gives_up_leases() {
                sleep(REPEAT_AFTER).await;
            } else if current.leads {
                if let Some(seconds) = self.own_lease_seconds(&leases, renew).await? {
                    return Ok(seconds);
                }
            } else {
                let (id, answer) = call.get_or_insert_with(|| self.lease_calls.add());
                let own_id = self.member.identity.member_id;
                if let Some(leader) = current.leader.filter(|leader| *leader != own_id) {
                    let (id, leases) = (*id, leases.clone());
                    let request = LeaseRequest { id, renew, leases };
                    self.peers
                        .send(leader, vec![peer_message::Kind::LeaseRequest(request)]);
                }
                tokio::select! {
                    biased;
                    seconds = answer => return seconds.map_err(|_| ProposeError::Stopped),
                    _ = leadership.changed() => {}
                    () = sleep(REPEAT_AFTER) => {}
                }
            }
            if self.closing.is_cancelled() {
                return Err(ProposeError::Stopped);
            }
            if Instant::now() >= deadline {
                return Err(ProposeError::TimedOut);
            }
        }
    }

    /// Renews the leases of a member without a copy. There may be many such members, so the leader
    /// lets its next heartbeat confirm the renewals instead of sending messages for each.
    pub(crate) async fn renew_for_client(
        &self,
        leases: Vec<i64>,
    ) -> Result<Vec<i64>, ProposeError> {
        let leads = self.leadership.borrow().leads;
        if leads
            && !self.gives_up_leases()
            && let Some(seconds) = self.renew_known(&leases, ReadKind::NextHeartbeat).await?
        {
            return Ok(seconds);
        }
        self.lease_seconds(leases, true).await
    }

    /// Answers another member's question, if this member leads.
    pub(crate) async fn answer_lease_request(self: Arc<Self>, from: u64, request: LeaseRequest) {
        let answer = self.own_lease_seconds(&request.leases, request.renew);
        if let Ok(Some(seconds)) = answer.await {
            let response = LeaseResponse {
                id: request.id,
                seconds,
            };
            self.peers
                .send(from, vec![peer_message::Kind::LeaseResponse(response)]);
        }
    }

    /// Receives the leader's answer.
    pub(crate) fn receive_lease_response(&self, response: LeaseResponse) {
        if let Some(answer) = self.lease_calls.waiting.lock().remove(&response.id) {
            _ = answer.send(response.seconds);
        }
    }

    /// The answer of this member; `None` if it does not lead.
    ///
    /// The members confirm the leadership after the request has arrived. If another leader is
    /// elected later, it starts with all leases renewed: the holder never overestimates its time.
    async fn own_lease_seconds(
        &self,
        leases: &[i64],
        renew: bool,
    ) -> Result<Option<Vec<i64>>, ProposeError> {
        if renew && let Some(seconds) = self.renew_known(leases, ReadKind::Leadership).await? {
            return Ok(Some(seconds));
        }
        if renew && !self.leadership.borrow().leads {
            return Ok(None);
        }
        // Either the caller only asks for the time, or a lease to renew was unknown. Apply all
        // committed entries first, because one of them may grant the lease.
        self.linearize().await?;
        Ok(self.unconfirmed_lease_seconds(leases, renew))
    }

    /// Renews leases. `None` if this member does not lead, or does not know one of them: it may be
    /// granted by an entry that is not applied yet.
    async fn renew_known(
        &self,
        leases: &[i64],
        confirmation: ReadKind,
    ) -> Result<Option<Vec<i64>>, ProposeError> {
        // Renew twice. The first renewal keeps the leases from expiring while the voters confirm
        // the leadership. Only the second one, after the confirmation, is reported.
        self.unconfirmed_lease_seconds(leases, true);
        self.confirm(confirmation).await?;
        let seconds = self.unconfirmed_lease_seconds(leases, true);
        Ok(seconds.filter(|seconds| !seconds.contains(&0)))
    }

    /// Reads or renews leases in this member's queue, without asking the voters whether it still
    /// leads. Returns `None` if it knows that it does not.
    fn unconfirmed_lease_seconds(&self, leases: &[i64], renew: bool) -> Option<Vec<i64>> {
        if !self.leadership.borrow().leads {
            return None;
        }
        let mut queue = self.lease_queue();
        let now = Instant::now();
        let seconds = leases.iter().map(|lease| {
            if renew {
                queue.renew(*lease, now).unwrap_or(0)
            } else {
                queue.left(*lease, now).unwrap_or(0)
            }
        });
        Some(seconds.collect())
    }
}
