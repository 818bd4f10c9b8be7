//! Sends each problem of the cluster to a webhook: once when it begins, and once when it ends.
//!
//! The leader asks the API what an operator would, and notes in the vault what it has sent. It sends first,
//! so a leader that fails in between causes a repetition, not a gap. Without a writable store there is no
//! leader and no note: the first of the machines that see each other then reports that.
//!
//! | file | content |
//! |---|---|
//! | `problems` | what counts as a problem, and when two are the same |
//! | `changes` | when a message is due |
//! | `webhook` | the formats |

mod changes;
mod problems;
mod webhook;

use std::io;
use std::time::Duration;

use anyhow::Result;
use api_types::v2::{AlarmStatus, AlarmTarget, ClusterStatus};
use client::Client;
use members::Vault;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use changes::Changes;
use problems::Problems;
pub use webhook::test;

const PREFIX: &str = "alarms/";
/// The API writes this record.
const TARGET: &str = "alarms/target";
/// The leader writes this one.
const SENT: &str = "alarms/sent";

/// What this machine has sent while the store took no note.
const SENT_OUTAGE: &str = "/var/lib/fleet/outage.json";

const INTERVAL: Duration = Duration::from_secs(10);
/// The longest pause for a webhook that keeps failing. Public services ban those who do not slow down.
const MAX_INTERVALS: u32 = 30;
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(50);

#[derive(Clone, Default)]
struct Records {
    target: Option<AlarmTarget>,
    sent: Sent,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Sent {
    open: Problems,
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
    let Records { target, sent } = vault.read(PREFIX, Records::enter).await?;
    Ok(target.map(|it| {
        let [webhook, heartbeat] = [&it.url, &it.heartbeat].map(|it| webhook::host(it));
        (
            it,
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
    if vault
        .update(TARGET, |it| std::mem::replace(it, target.clone()))
        .await?
        != target
    {
        vault.update(SENT, |it| *it = None::<Sent>).await?;
    }
    Ok(())
}

/// Does this machine's part. `client` asks its own API.
///
/// # Errors
/// The vault cannot be read.
pub async fn run(vault: Vault, client: Client, is_leader: impl Fn() -> bool) -> io::Result<()> {
    let (sender, mut records) = watch::channel(Records::default());
    let mut watcher = Watcher {
        sent_outage: serde_json::from_slice(&std::fs::read(SENT_OUTAGE).unwrap_or_default())
            .unwrap_or_default(),
        ..Watcher::default()
    };
    let rounds = async {
        while let Ok(Records {
            target: Some(target),
            sent,
        }) = records
            .wait_for(|it| it.target.is_some())
            .await
            .map(|it| it.clone())
        {
            let round = async {
                let status = client.cluster_status().await?;
                watcher.report_outage(&client, &target, &status).await?;
                if status.writable && is_leader() {
                    return watcher
                        .report_problems(&client, &target, &vault, sent)
                        .await;
                }
                (watcher.problems, watcher.unrecorded, watcher.refusals) = Default::default();
                Ok(())
            };
            if let Err(error) = round.await {
                tracing::warn!(error = format!("{error:#}"), "cannot send alarms");
            }
            sleep(INTERVAL * watcher.refusals.clamp(1, MAX_INTERVALS)).await;
        }
    };
    tokio::select! {
        failed = vault.follow(PREFIX, Records::enter, &sender) => failed,
        () = Box::pin(rounds) => Ok(()),
    }
}

#[derive(Default)]
struct Watcher {
    problems: Changes,
    /// What was sent, while the store refuses the note.
    unrecorded: Option<Sent>,
    outage: Changes,
    sent_outage: Problems,
    /// The rounds in a row in which the webhook has failed.
    refusals: u32,
    last_heartbeat: Option<Instant>,
}

impl Watcher {
    async fn report_outage(
        &mut self,
        client: &Client,
        target: &AlarmTarget,
        status: &ClusterStatus,
    ) -> Result<()> {
        let first = status.members.iter().find(|it| it.online != Some(false));
        let speaks = first.is_none_or(|it| it.machine_id == status.machine_id)
            || !self.sent_outage.is_empty();
        let present = if speaks && !status.writable {
            problems::outage(&client.diagnose_cluster().await?)
        } else {
            Problems::new()
        };
        if let Some(message) = self.outage.observe(&self.sent_outage, &present) {
            webhook::send(target, &message).await?;
            message.note_in(&mut self.sent_outage);
            os::file::replace_durably(
                SENT_OUTAGE.as_ref(),
                serde_json::to_vec(&self.sent_outage)?,
                0o600,
            )?;
        }
        Ok(())
    }

    async fn report_problems(
        &mut self,
        client: &Client,
        target: &AlarmTarget,
        vault: &Vault,
        recorded: Sent,
    ) -> Result<()> {
        let present = Box::pin(problems::find(client, &recorded.open)).await?;
        let sent = self.unrecorded.get_or_insert_with(|| recorded.clone());
        if let Some(message) = self.problems.observe(&sent.open, &present) {
            let result = webhook::send(target, &message)
                .await
                .map(|()| message.note_in(&mut sent.open));
            sent.failure = result.err().map(|it| it.to_string()).unwrap_or_default();
        } else if !sent.failure.is_empty()
            && self.problems.is_quiet()
            && webhook::send_gap(target).await.is_ok()
        {
            sent.failure.clear();
        }
        self.refusals = if sent.failure.is_empty() {
            0
        } else {
            self.refusals + 1
        };
        if *sent != recorded {
            vault.update(SENT, |it| *it = Some(sent.clone())).await?;
        }
        // a missing heartbeat also tells of a webhook that fails
        if self
            .unrecorded
            .take()
            .is_some_and(|it| it.failure.is_empty())
            && self
                .last_heartbeat
                .is_none_or(|it| it.elapsed() >= HEARTBEAT_INTERVAL)
        {
            self.last_heartbeat = Some(Instant::now());
            webhook::beat(target).await?;
        }
        Ok(())
    }
}
