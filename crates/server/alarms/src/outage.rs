//! The alarm about a cluster that cannot schedule. It needs neither the store nor a leader.
//!
//! The machines that see each other take turns, in the order of their IDs. At its turn, a machine sends
//! the alarm unless another one has. So a machine that cannot reach the webhook only delays the alarm.
//! If m1 is offline, the turn of m2 begins at once, and the turn of m3 after 30 s.

use std::time::Duration;

use anyhow::Result;
use api_types::v2::{AlarmTarget, ClusterStatus, MemberReport};
use client::Client;
use diagnosis::alarms::name;
use members::ClusterHandle;
use tokio::time::Instant;

use crate::changes::Changes;
use crate::problems::Problems;
use crate::webhook::{self, Throttle};

/// The time that each machine has to send the alarm.
const TURN: Duration = Duration::from_secs(30);

/// Why units are not scheduled, as far as this machine can tell.
pub(crate) enum Cause {
    /// The store does not work for this machine, with this error.
    Store(String),
    /// The store works, but no machine is elected.
    NoLeader,
}

/// Looks for an outage without a write.
pub(crate) async fn find(cluster: &ClusterHandle) -> Option<Cause> {
    let registry = &cluster.records.registry;
    let (has_leader, condition) = (registry.has_leader().await, registry.store_condition());
    match has_leader {
        _ if condition.is_false() => Some(Cause::Store(condition.reason)),
        Err(error) => Some(Cause::Store(error.describe())),
        _ if cluster
            .store
            .as_ref()
            .is_some_and(|store| !store.status().is_writable) =>
        {
            Some(Cause::Store("too few voters save changes".to_owned()))
        }
        Ok(has_leader) => (!has_leader).then_some(Cause::NoLeader),
    }
}

#[derive(Default)]
pub(crate) struct Outage {
    changes: Changes,
    /// The alarm that this machine has sent and not resolved yet; empty without one.
    sent: Problems,
    /// When the first machine's turn begins.
    first_turn: Option<Instant>,
}

impl Outage {
    /// Continues with the alarm that an earlier process has sent.
    pub(crate) fn load() -> Self {
        let saved = std::fs::read(ClusterHandle::OUTAGE_FILE).unwrap_or_default();
        Outage {
            sent: serde_json::from_slice(&saved).unwrap_or_default(),
            ..Outage::default()
        }
    }

    fn save(&self) -> std::io::Result<()> {
        if self.sent.is_empty() {
            return os::file::remove(ClusterHandle::OUTAGE_FILE);
        }
        os::file::replace_durably(
            ClusterHandle::OUTAGE_FILE.as_ref(),
            serde_json::to_vec(&self.sent)?,
            0o600,
        )
    }

    /// Returns the problem that this machine has to report, if any.
    pub(crate) async fn assess(
        &mut self,
        client: &Client,
        cause: Option<&Cause>,
        leads: bool,
    ) -> Result<Problems> {
        let Some(cause) = cause else {
            self.first_turn = None;
            return Ok(Problems::new());
        };
        let now = Instant::now();
        let first_turn = *self.first_turn.get_or_insert(now);
        let has_sent = !self.sent.is_empty();
        // the machine that has sent the alarm keeps the turn
        let has_turn = has_sent || has_turn_begun(client, first_turn, now).await?;
        if !has_turn && !leads {
            return Ok(Problems::new());
        }
        let status = client.diagnose_cluster().await?;
        let others = || {
            status
                .reports
                .iter()
                .filter(|report| report.machine_id != status.machine_id)
        };
        let store_works_elsewhere =
            matches!(cause, Cause::Store(_)) && others().any(|report| has_store(&status, report));
        // If the store fails only for this machine, the leader reports that as an ordinary problem.
        // It is an outage only if this machine is the leader.
        let is_responsible = if store_works_elsewhere {
            leads
        } else {
            has_turn
        };
        let is_sent_by_other = !has_sent && others().any(|report| report.outage_reported);
        let is_still_member = status.removed_by.is_empty();
        if is_responsible && !is_sent_by_other && is_still_member {
            return Ok(Problems::from([(
                "outage".to_owned(),
                describe(&status, cause),
            )]));
        }
        if has_turn {
            // postpone the next attempt, because each diagnosis makes all machines run tests
            self.first_turn = Some(Instant::now() + TURN / 2);
        }
        Ok(Problems::new())
    }

    /// Sends the beginning or the end of the outage when it is due, and saves what was sent.
    pub(crate) async fn report(
        &mut self,
        present: &Problems,
        target: &AlarmTarget,
        throttle: &mut Throttle,
    ) -> Result<()> {
        if let Some(message) = self.changes.observe(&self.sent, present) {
            throttle
                .run(&target.url, webhook::send(target, &message))
                .await?;
            message.note_in(&mut self.sent);
            self.save()?;
        }
        Ok(())
    }
}

/// Whether the machines before this one have had their turns.
async fn has_turn_begun(client: &Client, first_turn: Instant, now: Instant) -> Result<bool> {
    let Some(waited) = now.checked_duration_since(first_turn) else {
        // the turns were postponed
        return Ok(false);
    };
    let status = client.cluster_status().await?;
    Ok(time_before_turn(&status).is_some_and(|time| time <= waited))
}

/// How long this machine waits for others. `None` if it is not a member.
fn time_before_turn(status: &ClusterStatus) -> Option<Duration> {
    let position = status
        .members
        .iter()
        .position(|member| member.machine_id == status.machine_id)?;
    let earlier = status.members[..position]
        .iter()
        .filter(|member| member.online != Some(false));
    Some(earlier.map(|_| TURN).sum())
}

/// Whether the store works for the member that has sent `report`.
fn has_store(status: &ClusterStatus, report: &MemberReport) -> bool {
    let uses_external_etcd = !status.etcd_servers.is_empty();
    match &report.store {
        Some(store) => store.is_true() && (report.writable || uses_external_etcd),
        None => report.writable,
    }
}

fn describe(status: &ClusterStatus, cause: &Cause) -> String {
    let text = match cause {
        _ if !status.writable => diagnosis::status::verdict(status, |id| name(status, id)),
        Cause::Store(error) => format!("No units are scheduled: the store does not work: {error}."),
        Cause::NoLeader => "No units are scheduled: no machine is the leader.".to_owned(),
    };
    format!(
        "Machine {} reports: {text}",
        name(status, &status.machine_id)
    )
}
