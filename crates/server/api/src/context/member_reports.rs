//! Collects the reports of the members for the status of the cluster. Concurrent clients share one
//! collection.

use std::sync::Arc;
use std::time::Duration;

use api_types::v2::{ClusterStatus, DiskState, LinkState, Member, MemberReport, StoreRole};
use members::ClusterHandle;
use model::MachineId;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};

use super::shared_answers::shared_for;

/// While new reports are late, a client that polls gets earlier ones of at most this age.
const MAX_OVERDUE_AGE: Duration = Duration::from_secs(30);
/// How long such a client waits for new reports. A member that is off delays them for longer.
const PATIENCE: Duration = Duration::from_millis(300);
/// How many offline members are asked in preference to the voters.
const FIRST_OFFLINE: usize = 5;

/// The latest reports. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Reports {
    latest: watch::Sender<Option<Collection>>,
    collecting: Arc<Mutex<()>>,
}

struct Collection {
    ended: Instant,
    /// Which members were online. Reports about another situation are outdated.
    online: Vec<Option<bool>>,
    reports: Vec<MemberReport>,
}

impl Collection {
    fn lifetime(&self) -> Duration {
        let is_well = |report: &MemberReport| {
            matches!(report.disk, None | Some(DiskState::Works))
                && report
                    .links
                    .iter()
                    .all(|link| link.state == LinkState::Works)
                && !report.store.as_ref().is_some_and(|store| store.is_false())
        };
        let is_complete = self.reports.len() >= self.online.len().min(ClusterHandle::MAX_REPORTS);
        shared_for(
            self.reports.len(),
            is_complete && self.reports.iter().all(is_well),
        )
    }
}

impl Reports {
    /// Waits for new reports.
    pub(crate) async fn collect(
        &self,
        cluster: &ClusterHandle,
        status: &ClusterStatus,
    ) -> Vec<MemberReport> {
        let mut latest = self.latest.subscribe();
        if let Ok(collecting) = self.collecting.clone().try_lock_owned() {
            let (cluster, latest) = (cluster.clone(), self.latest.clone());
            let (members, online) = (by_importance(&status.members), online(status));
            os::task::spawn(async move {
                let reports = cluster.collect_reports(&members).await;
                // unlock before sending, so that no request waits for a result that was already
                // sent
                drop(collecting);
                latest.send_replace(Some(Collection {
                    ended: Instant::now(),
                    online,
                    reports,
                }));
            });
        }
        // cannot fail: `self` has the sender
        _ = latest.changed().await;
        let latest = latest.borrow();
        latest
            .iter()
            .flat_map(|round| round.reports.clone())
            .collect()
    }

    /// Returns recent reports without a long wait; none if there are none yet.
    pub(crate) async fn recent(
        &self,
        cluster: &ClusterHandle,
        status: &ClusterStatus,
    ) -> Vec<MemberReport> {
        let not_older_than = |age: fn(&Collection) -> Duration| {
            let latest = self.latest.borrow();
            let latest = latest
                .as_ref()
                .filter(|round| round.ended.elapsed() < age(round))?;
            (latest.online == online(status)).then(|| latest.reports.clone())
        };
        if let Some(reports) = not_older_than(Collection::lifetime) {
            return reports;
        }
        let collected = timeout(PATIENCE, self.collect(cluster, status)).await;
        let reports = collected
            .ok()
            .or_else(|| not_older_than(|_| MAX_OVERDUE_AGE));
        reports.unwrap_or_default()
    }
}

fn online(status: &ClusterStatus) -> Vec<Option<bool>> {
    status.members.iter().map(|member| member.online).collect()
}

/// Sorts the members by how much their reports matter, because only the first ones are asked in a
/// large cluster: a few offline members, the voters, the other offline members, and the rest.
fn by_importance(members: &[Member]) -> Vec<MachineId> {
    let mut members: Vec<&Member> = members.iter().collect();
    members.sort_by_key(|member| member.online != Some(false));
    let offline = members.iter().filter(|member| member.online == Some(false));
    let first = offline.count().min(FIRST_OFFLINE);
    members[first..].sort_by_key(|member| member.store_role != Some(StoreRole::Voter));
    let ids = members
        .iter()
        .map(|member| MachineId::parse(&member.machine_id));
    ids.flatten().collect()
}
