//! Members report what they see of their disks, clocks and links. They look only when they are asked.

use std::time::{Duration, SystemTime};

use api_types::v2::{Link, MemberReport, ReportRequest};
use axum::http::Request;
use futures_util::future::join_all;
use http_body_util::Full;
use model::MachineId;
use os::time::unix_millis;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use super::ClusterHandle;
use super::link_test::{self, LIMIT};
use super::member_request::send_on;

const PATH: &str = "/fleet/v2/cluster/reports";

/// The number of links that each member tests.
const MAX_LINKS: usize = 10;

/// Maximum time for a member to test its links and to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);
const MAX_ANSWER_BYTES: usize = 64 << 10;

/// Reports cause at most one test write to an external etcd in this time.
const MAX_TEST_AGE: Duration = Duration::from_secs(60);

/// A report, with the times of its machine in milliseconds since 1970.
#[derive(Debug, Serialize, Deserialize)]
pub struct TimedReport {
    began: i64,
    ended: i64,
    report: MemberReport,
}

impl ClusterHandle {
    /// The number of members that are asked. It keeps the cost the same in a cluster of any size.
    pub const MAX_REPORTS: usize = 32;

    /// Exists from this machine's alarm about an outage until its message about the end.
    pub const OUTAGE_FILE: &str = "/var/lib/fleet/outage.json";

    /// Collects the reports of this machine and of the first of `members`, which test their links to
    /// each other. Members that do not answer have none.
    #[boxed::future]
    pub async fn collect_reports(&self, members: &[MachineId]) -> Vec<MemberReport> {
        let tested = members.iter().take(MAX_LINKS).map(ToString::to_string);
        let request = ReportRequest {
            members: tested.collect(),
        };
        let others = members.iter().filter(|id| **id != self.machine);
        let others = others.take(Self::MAX_REPORTS - 1);
        let others = join_all(others.map(|id| self.ask_for_report(id, &request)));
        let (own, others) = tokio::join!(self.report(&request), others);
        let others = others.into_iter().flatten();
        std::iter::once(own.report).chain(others).collect()
    }

    /// Tests this machine's disk, and its links to members.
    #[boxed::future]
    pub async fn report(&self, request: &ReportRequest) -> TimedReport {
        let began = now();
        let members = request.members.iter().take(MAX_LINKS);
        let links = join_all(members.map(|id| self.test_link(id)));
        let disk = async { self.store.as_ref()?.test_disk(LIMIT).await };
        let registry = &self.records.registry;
        let etcd = async {
            if registry.is_external() {
                _ = timeout(LIMIT, registry.test_store(MAX_TEST_AGE)).await;
            }
        };
        let (links, disk, ()) = tokio::join!(links, disk, etcd);
        let report = MemberReport {
            machine_id: self.machine.to_string(),
            writable: self
                .store
                .as_ref()
                .is_some_and(|it| it.status().is_writable),
            store: Some(registry.store_condition()),
            outage_reported: std::path::Path::new(Self::OUTAGE_FILE).exists(),
            disk,
            backup_error: self.store.as_ref().and_then(|it| it.backup_error()),
            links: links.into_iter().flatten().collect(),
            clock_ahead_millis: 0,
        };
        TimedReport {
            began,
            ended: now(),
            report,
        }
    }

    /// Tests the link to a member; `None` for this machine or an unknown ID. It takes an ID and not
    /// an address, so that a request can cause connections only to members.
    pub(super) async fn test_link(&self, id: &str) -> Option<Link> {
        let id = MachineId::parse(id).ok().filter(|id| *id != self.machine)?;
        let (address, began) = (self.access_list.address(&id)?, Instant::now());
        let state = link_test::test(&self.connector, &id, &address).await;
        Some(Link {
            machine_id: id.to_string(),
            state,
            heard: self.connector.addresses().last_request(&id) >= Some(began),
        })
    }

    async fn ask_for_report(
        &self,
        id: &MachineId,
        request: &ReportRequest,
    ) -> Option<MemberReport> {
        let body = Full::from(serde_json::to_vec(request).ok()?);
        let request = Request::post(PATH).body(body).ok()?;
        let connect = self.connector.connect(Some(id), "");
        let stream = timeout(LIMIT, connect).await.ok()?.ok()?;
        let sent = now();
        let answer = async { send_on(stream, request).await?.json(MAX_ANSWER_BYTES).await };
        let answer: TimedReport = timeout(ANSWER_TIMEOUT, answer).await.ok()?.ok()?;
        Some(MemberReport {
            machine_id: id.to_string(),
            clock_ahead_millis: clock_ahead([sent, answer.began, answer.ended, now()]),
            ..answer.report
        })
    }
}

/// Returns by how many milliseconds the other clock is certainly ahead; negative if it is behind.
/// `sent` and `received` are times of this machine, `began` and `ended` of the other one.
///
/// With `[0, 530, 540, 100]`, the other clock is between 440 and 530 ahead. The result is the value
/// closest to zero, 440, so that delays never look like a wrong clock.
fn clock_ahead([sent, began, ended, received]: [i64; 4]) -> i64 {
    let (least, most) = (ended.saturating_sub(received), began.saturating_sub(sent));
    0.max(least).min(most)
}

fn now() -> i64 {
    unix_millis(SystemTime::now()).cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_do_not_look_like_a_wrong_clock() {
        assert_eq!(clock_ahead([0, 3_000, 3_100, 3_101]), 0);
        assert_eq!(clock_ahead([0, 1, 100, 3_100]), 0);
        assert_eq!(clock_ahead([0, 5_010, 6_010, 1_020]), 4_990);
        assert_eq!(clock_ahead([0, -4_990, -3_990, 1_020]), -4_990);
    }
}
