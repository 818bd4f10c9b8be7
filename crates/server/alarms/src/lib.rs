//! Sends each problem of the cluster to a webhook: once when it begins, and once when it ends.
//!
//! The leader finds problems through the API. It sends a message, and then notes that in the vault,
//! the encrypted part of the records. If the leader fails in between, the message is sent twice.
//! The heartbeat is sent only by a leader for which the store works.
//!
//! The target is the webhook's URL and an optional heartbeat URL. The server behind the heartbeat
//! URL expects regular requests, and alerts the operator when they stop.
//!
//! | file | content |
//! |---|---|
//! | `problems` | what counts as a problem, and when two are the same |
//! | `changes` | when a message is due |
//! | `rest` | when a search for problems can wait |
//! | `outage` | which machine reports that the cluster cannot schedule |
//! | `relay` | sends through another machine |
//! | `saved_target` | the target for a start without the store |
//! | `webhook` | the formats |

mod changes;
mod outage;
mod problems;
mod relay;
mod rest;
mod saved_target;
mod webhook;

use std::io;
use std::time::Duration;

use anyhow::{Context, Result};
use api_types::v2::{AlarmStatus, AlarmTarget};
use client::Client;
use members::{ClusterHandle, Vault};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use changes::Changes;
use outage::Outage;
use problems::Problems;
pub use relay::Delivery;
use relay::Relay;
use rest::Rest;
use webhook::Throttle;
pub use webhook::test;

const PREFIX: &str = "alarms/";
/// The API writes this record.
const TARGET: &str = "alarms/target";
/// The leader writes this one.
const SENT: &str = "alarms/sent";

const INTERVAL: Duration = Duration::from_secs(10);
/// The longest pause for a webhook that keeps failing. Public services ban those who do not slow down.
const MAX_INTERVALS: u32 = 30;
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(50);
/// Maximum time for a search for problems. The API's lists wait for watches, so without a limit, a
/// stuck watch would block the alarm about it.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(45);

#[derive(Clone, Default)]
struct Records {
    target: Option<AlarmTarget>,
    sent: Sent,
    /// Whether the vault has not been read yet. The target is then the saved one, and `sent` is
    /// unknown.
    is_from_file: bool,
}

/// The record of what the webhook has been told.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Sent {
    /// The problems whose beginning was sent, and whose end was not.
    open: Problems,
    /// Why the latest message has not arrived; empty if it has.
    failure: String,
}

impl Records {
    fn enter(&mut self, name: &str, value: Option<&[u8]>) {
        match name {
            TARGET => self.target = value.and_then(|it| serde_json::from_slice(it).ok()),
            SENT => {
                self.sent = value
                    .and_then(|it| serde_json::from_slice(it).ok())
                    .unwrap_or_default()
            }
            _ => {}
        }
    }
}

/// Returns where alarms go, and what anyone may know about them.
///
/// # Errors
/// The vault cannot be read.
#[boxed::future]
pub async fn read(vault: &Vault) -> io::Result<Option<(AlarmTarget, AlarmStatus)>> {
    let Records { target, sent, .. } = vault.read(PREFIX, Records::enter).await?;
    Ok(target.map(|target| {
        let [webhook, heartbeat] = [&target.url, &target.heartbeat].map(|url| webhook::host(url));
        (
            target,
            AlarmStatus {
                webhook,
                heartbeat,
                open: sent.open.into_values().collect(),
                failure: sent.failure,
            },
        )
    }))
}

/// Sets or removes the target. A new webhook gets the problems that are open.
///
/// # Errors
/// The vault cannot be written.
#[boxed::future]
pub async fn set(vault: &Vault, target: Option<AlarmTarget>) -> io::Result<()> {
    let previous = vault
        .update(TARGET, |stored| std::mem::replace(stored, target.clone()))
        .await?;
    if previous != target {
        vault.update(SENT, |stored| *stored = None::<Sent>).await?;
    }
    Ok(())
}

/// Sends alarms in an endless loop. Every machine watches for an outage, and the leader reports all
/// other problems. `client` is connected to this machine's API.
///
/// # Errors
/// The vault cannot be read.
pub async fn run(
    cluster: ClusterHandle,
    client: Client,
    is_leader: impl Fn() -> bool,
) -> io::Result<()> {
    let vault = Vault(cluster.records.clone());
    let (sender, mut records) = watch::channel(Records {
        target: saved_target::load(&cluster),
        is_from_file: true,
        ..Records::default()
    });
    let mut watcher = Watcher {
        outage: Outage::load(),
        ..Watcher::default()
    };
    let rounds = async {
        loop {
            let current = records.borrow_and_update().clone();
            if let Err(error) = saved_target::save(&cluster, current.target.as_ref()) {
                tracing::warn!(%error, "cannot save the target of alarms");
            }
            let Some(target) = current.target else {
                // cannot fail: the sender outlives this future
                _ = records.changed().await;
                continue;
            };
            let round = async {
                let cause = outage::find(&cluster).await;
                // a leader without contact loses its lease, and another machine takes over
                let last_contact = cluster.records.registry.last_contact();
                let leads = is_leader() && last_contact.is_some_and(|age| age < INTERVAL);
                let present = watcher
                    .outage
                    .assess(&client, cause.as_ref(), leads)
                    .await?;
                watcher
                    .outage
                    .report(&present, &target, &mut watcher.throttle)
                    .await?;
                if leads && cause.is_none() && !current.is_from_file {
                    return watcher
                        .report_problems(&client, &target, &cluster, current.sent)
                        .await;
                }
                watcher.forget_problems();
                Ok(())
            };
            if let Err(error) = Box::pin(round).await {
                tracing::warn!(error = format!("{error:#}"), "cannot send alarms");
            }
            sleep(INTERVAL * watcher.refusals.clamp(1, MAX_INTERVALS)).await;
        }
    };
    tokio::select! {
        failed = vault.follow(&[PREFIX], Records::enter, &sender) => failed,
        never = Box::pin(rounds) => never,
    }
}

#[derive(Default)]
struct Watcher {
    problems: Changes,
    /// What was sent but is not in the vault yet, so that a failed write does not repeat a message.
    unrecorded: Option<Sent>,
    outage: Outage,
    /// The pause after a search that has found nothing new.
    rest: Option<Rest>,
    throttle: Throttle,
    relay: Relay,
    /// The rounds in a row in which the webhook has failed.
    refusals: u32,
    last_heartbeat: Option<Instant>,
    /// How many heartbeats in a row have failed, and why.
    heartbeat_failures: u32,
    heartbeat_error: Option<String>,
}

impl Watcher {
    fn forget_problems(&mut self) {
        self.problems = Changes::default();
        self.unrecorded = None;
        self.refusals = 0;
        self.rest = None;
    }

    /// Runs one round of the leader: searches for problems, sends the changes, records what was
    /// sent, and sends the heartbeat if it is due.
    async fn report_problems(
        &mut self,
        client: &Client,
        target: &AlarmTarget,
        cluster: &ClusterHandle,
        recorded: Sent,
    ) -> Result<()> {
        // this revision is current, because `outage::find` has just asked the store
        let revision = cluster.records.registry.revision();
        let is_heartbeat_due = self
            .last_heartbeat
            .is_none_or(|sent| sent.elapsed() >= HEARTBEAT_INTERVAL);
        let is_resting = self
            .rest
            .is_some_and(|rest| rest.lasts(revision, Instant::now()));
        if is_resting && !is_heartbeat_due {
            return Ok(());
        }
        self.rest = None;
        let search = Box::pin(problems::find(client, &recorded.open));
        let (mut present, report_count) = timeout(SEARCH_TIMEOUT, search)
            .await
            .context("looking for problems")??;
        if let Some(error) = &self.heartbeat_error {
            present.insert(
                "heartbeat".to_owned(),
                format!("The heartbeat does not arrive: {error}"),
            );
        }
        // the search has tested a write
        let store_works = cluster.records.registry.store_condition().is_true();
        if !store_works {
            return Ok(());
        }
        let webhook_works = self
            .send_changes(target, cluster, &present, &recorded)
            .await?;
        if !webhook_works {
            // send no heartbeat either, so that the operator still gets an alarm
            return Ok(());
        }
        if self.problems.is_quiet() {
            self.rest = Some(Rest::after_search(revision, report_count, Instant::now()));
        }
        if is_heartbeat_due {
            self.send_heartbeat(target, cluster).await?;
        }
        Ok(())
    }

    /// Sends the message that is due, if any, and records the result in the vault. Returns whether
    /// the latest message has arrived.
    async fn send_changes(
        &mut self,
        target: &AlarmTarget,
        cluster: &ClusterHandle,
        present: &Problems,
        recorded: &Sent,
    ) -> Result<bool> {
        let sent = self.unrecorded.get_or_insert_with(|| recorded.clone());
        if let Some(message) = self.problems.observe(&sent.open, present) {
            let delivery = Delivery::Message(message.clone());
            let request = self.relay.send(cluster, target, delivery);
            match self.throttle.run(&target.url, request).await {
                Ok(()) => {
                    message.note_in(&mut sent.open);
                    sent.failure.clear();
                }
                Err(error) => sent.failure = error.to_string(),
            }
        } else if !sent.failure.is_empty() && self.problems.is_quiet() {
            // A problem has begun and ended while the webhook failed, so no message is left to
            // repeat. Tell the webhook of the gap, which also shows whether it works again.
            let request = self.relay.send(cluster, target, Delivery::Gap);
            let result = self.throttle.run(&target.url, request).await;
            if result.is_ok() {
                sent.failure.clear();
            }
        }
        let webhook_works = sent.failure.is_empty();
        self.refusals = if webhook_works { 0 } else { self.refusals + 1 };
        if *sent != *recorded {
            let vault = Vault(cluster.records.clone());
            vault
                .update(SENT, |stored| *stored = Some(sent.clone()))
                .await?;
        }
        self.unrecorded = None;
        Ok(webhook_works)
    }

    /// Sends the heartbeat. From the second failure in a row, its error counts as a problem.
    async fn send_heartbeat(
        &mut self,
        target: &AlarmTarget,
        cluster: &ClusterHandle,
    ) -> Result<()> {
        self.last_heartbeat = Some(Instant::now());
        let request = self.relay.send(cluster, target, Delivery::Heartbeat);
        let result = self.throttle.run(&target.heartbeat, request).await;
        if let Err(error) = &result {
            self.heartbeat_failures += 1;
            self.heartbeat_error = (self.heartbeat_failures > 1).then(|| error.to_string());
        } else {
            self.heartbeat_failures = 0;
            self.heartbeat_error = None;
        }
        result
    }
}
