//! Counts the requests of this machine's front, and publishes which domains fail their visitors.
//!
//! The counts stay in memory. The store gets a condition only for a domain that fails.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api_types::v2::{RequestCounts, Traffic, Visit};
use front_plan::server_errors::{ROUND, Suspects};
use front_plan::traffic::Counter;
use front_plan::{Front, Sites, request_log};
use futures_util::future::join_all;
use model::condition::{Condition, Subject};
use model::domain::Domain;
use os::time::{boot_time, unix_time};
use parking_lot::Mutex;
use records::OwnConditions;
use tokio::sync::watch;

use crate::caddy;
use crate::server::{Duty, Task};
use crate::tail::Tail;
use crate::visit::visit;

/// How long the visit of a suspected domain waits. That is longer than Caddy waits for an instance.
const VISIT_LIMIT: Duration = Duration::from_secs(10);

/// What this machine's front knows about its visitors. Cheap to clone.
#[derive(Clone, Default)]
pub struct Monitor(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// `None` while this machine has no front.
    sites: Option<Arc<Sites>>,
    counter: Counter,
}

impl Monitor {
    /// Returns the requests of each domain since fleetd has started, by URL.
    pub fn totals(&self) -> Vec<(String, RequestCounts)> {
        let state = self.0.lock();
        Vec::from_iter(
            state
                .counter
                .totals()
                .map(|(domain, counts)| (domain.to_string(), counts)),
        )
    }

    /// Returns the recent requests by URL. The URLs in `with_history` get their history.
    pub fn traffic(&self, with_history: &[String]) -> BTreeMap<String, Traffic> {
        self.0
            .lock()
            .counter
            .traffic(with_history, unix_time().as_secs())
    }

    /// Requests the URLs of domains, and waits up to `limit` for the responses. Leaves out those
    /// that the front does not serve, or cannot try.
    #[boxed::future]
    pub async fn visit(&self, urls: Vec<String>, limit: Duration) -> BTreeMap<String, Visit> {
        let sites = self.0.lock().sites.clone();
        let visit = async |url: String| {
            let domain = Domain::parse(&url)?;
            let visit = visit(sites.as_ref()?, &domain, limit).await?;
            self.0.lock().counter.count_visit(&domain, visit);
            Some((url, visit))
        };
        join_all(urls.into_iter().map(visit))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// Works in the rounds of the router, and therefore needs no timer of its own.
    pub(crate) async fn run(&self, conditions: &OwnConditions, duty: watch::Receiver<Duty>) {
        *self.0.lock() = State {
            sites: None,
            counter: Counter::new(unix_time()),
        };
        // a visit may take seconds, in which the sites must stay current and the log must be read
        tokio::join!(self.count(duty.clone()), self.judge(conditions, duty));
    }

    async fn count(&self, mut duty: watch::Receiver<Duty>) {
        let (mut tail, log) = (
            Tail::default(),
            Path::new(caddy::HOME).join(request_log::FILE),
        );
        let mut next_round = Duration::ZERO;
        while duty.changed().await.is_ok() {
            let task = duty.borrow_and_update().task.clone();
            match task {
                Task::Wait => continue,
                Task::Serve(sites) => self.set_sites(Some(sites)),
                Task::Uninstall => {
                    self.set_sites(None);
                    tail = Tail::default();
                    continue;
                }
            }
            if !is_due(&mut next_round) || !tail.has_news(&log) {
                continue;
            }
            let (monitor, log) = (self.clone(), log.clone());
            let read = move || {
                match tail.read(&log) {
                    Ok(lines) => lines
                        .split(|byte| *byte == b'\n')
                        .for_each(|line| monitor.0.lock().counter.count(line)),
                    Err(error) => tracing::debug!(%error, "cannot read the requests of the front"),
                }
                tail
            };
            tail = os::task::spawn_blocking(read).await.unwrap_or_default();
        }
    }

    fn set_sites(&self, sites: Option<Arc<Sites>>) {
        let mut state = self.0.lock();
        if state.sites.as_ref().map(|it| &it.version) != sites.as_ref().map(|it| &it.version) {
            state
                .counter
                .set_domains(sites.as_deref().map(Sites::domains).unwrap_or_default());
            state.sites = sites;
        }
    }

    async fn judge(&self, conditions: &OwnConditions, mut duty: watch::Receiver<Duty>) {
        let (mut suspects, mut next_round) = (Suspects::default(), Duration::ZERO);
        // `None` at first: an earlier run may have left conditions
        let mut published = None;
        while duty.changed().await.is_ok() {
            let Duty { task, records } = duty.borrow_and_update().clone();
            match (task, records) {
                (Task::Uninstall, _) => suspects = Suspects::default(),
                (Task::Serve(sites), Some(front)) if is_due(&mut next_round) => {
                    self.visit_suspects(&mut suspects, &sites, &front).await;
                }
                _ => continue,
            }
            let found = suspects.conditions(boot_time());
            if published.as_ref() != Some(&found) {
                publish(conditions, published.insert(found));
            }
        }
    }

    async fn visit_suspects(&self, suspects: &mut Suspects, sites: &Sites, front: &Front) {
        let recent = self.0.lock().counter.take_recent();
        let visits = suspects
            .to_visit(&recent)
            .into_iter()
            .map(|domain| async move {
                // a domain without an instance is another problem, or was stopped on purpose
                if !front.has_instance(&domain) {
                    return (None, domain);
                }
                (visit(sites, &domain, VISIT_LIMIT).await, domain)
            });
        for (visit, domain) in join_all(visits).await {
            let counts = recent.get(&domain).copied().unwrap_or_default();
            suspects.note(domain, counts, visit, boot_time());
        }
    }
}

/// Whether a round begins now. If so, sets the time of the next.
fn is_due(next_round: &mut Duration) -> bool {
    let now = boot_time();
    let is_due = now >= *next_round;
    if is_due {
        *next_round = now + ROUND;
    }
    is_due
}

fn publish(conditions: &OwnConditions, found: &BTreeMap<Domain, Condition>) {
    let is_over = |subject: &&Subject| matches!(subject, Subject::Domain(domain) if !found.contains_key(domain));
    for subject in conditions.read(|all| Vec::from_iter(all.keys().filter(is_over).cloned())) {
        conditions.remove(&subject);
    }
    for (domain, condition) in found {
        conditions.set(Subject::Domain(Box::new(domain.clone())), condition.clone());
    }
}
