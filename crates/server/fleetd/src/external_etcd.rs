//! Watches over an external etcd: finds versions with defects that fleet cannot make up for, warns
//! before the database is full, and compacts the history if the operator wants that.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::error::Error;
use std::time::Duration;

use api::EtcdProblems;
use records::{Registry, ServerStatus};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// How often to check the servers.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const COMPACTION_INTERVAL: Duration = Duration::from_secs(60);

/// The default of etcd's `--quota-backend-bytes`.
const DEFAULT_QUOTA: i64 = 2 << 30;

/// The share of the quota, in percent, from which on to warn.
const WARNING_PERCENT: i64 = 75;

const COMPACTION_DENIED: &str = "etcd_compaction_retention has no effect: this etcd lets only root compact \
    its history. Give its servers --auto-compaction-retention=1h instead.";

/// Checks the servers of an external etcd regularly.
#[derive(Clone)]
pub(crate) struct EtcdMonitor {
    pub(crate) registry: Registry,
    /// The URLs of the servers.
    pub(crate) servers: Vec<String>,
    /// How long the history is kept; 0 to leave it alone.
    pub(crate) retention: Duration,
    /// Whether this machine leads: only one compacts the history.
    pub(crate) engine_status: watch::Receiver<leader::Status>,
    pub(crate) problems: watch::Sender<EtcdProblems>,
}

impl EtcdMonitor {
    /// Never returns.
    pub(crate) async fn run(self) -> Result<(), Infallible> {
        // the revisions seen within the retention time, each with its time, oldest first
        let mut revisions = VecDeque::new();
        let (mut next_compaction, mut compaction_problem) = (Instant::now(), None);
        loop {
            let statuses = self.registry.server_statuses().await;
            let servers = self.servers.iter().map(String::as_str);
            let answers = servers
                .zip(&statuses)
                .filter_map(|(server, status)| Some((server, status.as_ref().ok()?)));
            let mut problems = find_problems(answers);
            // a server that refuses the request is still running, so it does not count as silent
            let are_silent = statuses
                .iter()
                .map(|status| status.as_ref().is_err_and(records::Error::is_unreachable));
            add_silent_servers(&mut problems, self.servers.iter().cloned().zip(are_silent));
            if !self.retention.is_zero() && next_compaction <= Instant::now() {
                compaction_problem = self.compact(&mut revisions).await;
                next_compaction = Instant::now() + COMPACTION_INTERVAL;
            }
            problems.all.extend(compaction_problem.clone());
            self.publish(problems);
            sleep(CHECK_INTERVAL).await;
        }
    }

    fn publish(&self, found: EtcdProblems) {
        self.problems.send_if_modified(|known| {
            for problem in found.all.iter().filter(|it| !known.all.contains(it)) {
                tracing::warn!("{problem}");
            }
            let is_changed = *known != found;
            *known = found;
            is_changed
        });
    }

    /// Notes the present revision in `revisions`. On the leader, compacts the history that is older
    /// than the retention time. Returns a problem if the etcd user may not compact.
    async fn compact(&self, revisions: &mut VecDeque<(Instant, i64)>) -> Option<String> {
        revisions.push_back((Instant::now(), self.registry.revision()));
        let mut expired = None;
        while let Some((time, revision)) = revisions.front().copied()
            && time.elapsed() >= self.retention
        {
            expired = Some(revision);
            revisions.pop_front();
        }
        let leads = self.engine_status.borrow().leader_since.is_some();
        if let Some(revision) = expired.filter(|revision| leads && *revision > 0)
            && let Err(error) = self.registry.compact(revision).await
        {
            if error.is_denied() {
                return Some(COMPACTION_DENIED.to_owned());
            }
            let error: &dyn Error = &error;
            tracing::warn!(error, "cannot compact the history of etcd");
        }
        None
    }
}

/// Adds a problem for each server that does not answer, and notes the others as needed if they are
/// a bare majority. Adds nothing if no server answers: the status then reports an outage.
fn add_silent_servers(problems: &mut EtcdProblems, servers: impl Iterator<Item = (String, bool)>) {
    let (silent, answering): (Vec<_>, Vec<_>) = servers.partition(|(_, is_silent)| *is_silent);
    if silent.is_empty() || answering.is_empty() {
        return;
    }
    for (server, _) in &silent {
        problems.all.push(format!("etcd at {server} does not answer. Start it, or remove it from etcd and from etcd_servers."));
    }
    let majority = (answering.len() + silent.len()) / 2 + 1;
    if answering.len() == majority {
        problems.needed_servers = answering.into_iter().map(|(server, _)| server).collect();
    }
}

/// Major, minor and patch version.
type Version = (u32, u32, u32);

fn parse_version(text: &str) -> Option<Version> {
    let release = text.split(['-', '+']).next()?;
    let mut numbers = release.split('.').map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??, numbers.next()??))
}

/// Whether a server renews leases although another one leads by now.
fn renews_leases_without_leading(version: Version) -> bool {
    version < (3, 4, 31) || ((3, 5, 0)..(3, 5, 13)).contains(&version)
}

/// Whether the records of the servers may differ after a crash.
fn may_diverge(version: Version) -> bool {
    ((3, 5, 0)..(3, 5, 3)).contains(&version)
}

fn find_problems<'a>(servers: impl Iterator<Item = (&'a str, &'a ServerStatus)>) -> EtcdProblems {
    let mut problems = EtcdProblems::default();
    let mut versions: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (server, status) in servers {
        versions.entry(&status.version).or_default().push(server);
        let quota = match status.db_size_quota {
            0 => DEFAULT_QUOTA,
            // `--quota-backend-bytes=-1` turns the quota off
            ..0 => i64::MAX,
            quota => quota,
        };
        let megabytes = |bytes: i64| bytes / 1_000_000;
        if status.errors.iter().any(|error| error.contains("NOSPACE")) {
            problems.all.push(format!(
                "etcd at {server} is full and takes no changes. Compact its history, defragment it and disarm \
                 its alarm with etcdctl."
            ));
        } else if status.db_size >= quota / 100 * WARNING_PERCENT {
            problems.all.push(format!(
                "The database of etcd at {server} has {} MB; from {} MB on, etcd takes no changes, unless its \
                 --quota-backend-bytes is higher. Compact its history and defragment it with etcdctl, and let \
                 etcd compact it regularly (--auto-compaction-retention=1h).",
                megabytes(status.db_size),
                megabytes(quota)
            ));
        }
    }
    for (version, servers) in versions {
        let Some(number) = parse_version(version) else {
            continue;
        };
        let servers = servers.join(", ");
        if may_diverge(number) {
            problems.all.push(format!(
                "The records in etcd {version} at {servers} may differ between its servers after a crash. \
                 Install etcd 3.5.13 or later."
            ));
        }
        if renews_leases_without_leading(number) {
            problems.fencing = format!(
                "etcd {version} at {servers} may renew a machine's lease although another server leads: a unit \
                 with Fence=yes can then run twice. Install etcd 3.4.31, 3.5.13 or later."
            );
            problems.all.push(problems.fencing.clone());
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(version: &str, db_size: i64, errors: &[&str]) -> EtcdProblems {
        let status = ServerStatus {
            version: version.to_owned(),
            db_size,
            errors: errors.iter().map(|error| (*error).to_owned()).collect(),
            ..ServerStatus::default()
        };
        find_problems([("http://a:2379", &status)].into_iter())
    }

    #[test]
    fn versions_with_defects_are_named() {
        for (version, count) in [
            ("3.4.23", 1),
            ("3.4.31", 0),
            ("3.5.0", 2),
            ("3.5.2", 2),
            ("3.5.3", 1),
            ("3.5.12", 1),
            ("3.5.13", 0),
            ("3.6.0-rc.1", 0),
            ("unknown", 0),
        ] {
            let found = problems(version, 0, &[]);
            assert_eq!(found.all.len(), count, "{version}: {found:?}");
            assert_eq!(found.fencing.is_empty(), count == 0, "{version}");
        }
    }

    #[test]
    fn the_servers_of_a_bare_majority_are_needed() {
        for (servers, silent, warnings, needed) in [
            (3, 0, 0, 0),
            (3, 1, 1, 2),
            (5, 1, 1, 0),
            (5, 2, 2, 3),
            (1, 1, 0, 0),
        ] {
            let mut found = EtcdProblems::default();
            add_silent_servers(
                &mut found,
                (0..servers).map(|index| (format!("e{index}"), index < silent)),
            );
            assert_eq!(
                (found.all.len(), found.needed_servers.len()),
                (warnings, needed),
                "{silent} of {servers}"
            );
        }
    }

    #[test]
    fn a_database_that_fills_up_is_reported_in_time() {
        assert_eq!(problems("3.6.1", 1 << 30, &[]), EtcdProblems::default());
        let unlimited = ServerStatus {
            version: "3.6.1".to_owned(),
            db_size: 9 << 30,
            db_size_quota: -1,
            ..ServerStatus::default()
        };
        assert_eq!(
            find_problems([("http://a:2379", &unlimited)].into_iter()),
            EtcdProblems::default()
        );
        let nearly_full = problems("3.6.1", 1_700_000_000, &[]);
        assert!(
            nearly_full.all[0].contains("has 1700 MB; from 2147 MB on"),
            "{nearly_full:?}"
        );
        let full = problems("3.6.1", 1_700_000_000, &["memberID:1 alarm:NOSPACE "]);
        assert!(
            full.all[0].contains("takes no changes. Compact"),
            "{full:?}"
        );
    }
}
