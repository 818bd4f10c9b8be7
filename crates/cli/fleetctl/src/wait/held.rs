//! Units whose restart waits for the disruption budget. That time does not count against
//! `--block-attempts`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api_types::v2::UnitStatus;
use client::Client;
use model::DesiredState;
use outcome::{Goal, TrackedUnit};
use terminal::output;

use super::now;

const INTERVAL: Duration = Duration::from_secs(1);

/// How many units one poll asks about. It takes the last ones by name, because the leader admits
/// restarts in that order, so these wait longest.
const MAX_ASKED: usize = 3;

/// What the server has said about the disruption budget.
#[derive(Default)]
pub(super) struct Held {
    /// The units that ran before the command.
    candidates: BTreeSet<String>,
    asked_at: Duration,
    /// What a unit was waiting for at the last poll.
    awaited: Option<String>,
}

impl Held {
    pub(super) fn add(&mut self, goal: Goal, before: &UnitStatus) {
        if goal == Goal::Started && before.desired_state == DesiredState::Launched {
            self.candidates.insert(before.name.clone());
            self.asked_at = now();
        }
    }

    /// Whether one of the `open` units waits for the budget. Asks the server at most once per
    /// [`INTERVAL`], and prints the reason when it changes.
    pub(super) async fn is_waiting(
        &mut self,
        client: &Client,
        open: &BTreeMap<String, TrackedUnit>,
    ) -> bool {
        if now() >= self.asked_at + INTERVAL {
            self.candidates.retain(|unit| open.contains_key(unit));
            let awaited = tokio::time::timeout(INTERVAL, self.ask(client))
                .await
                .unwrap_or_default();
            if let Some(awaited) = awaited.as_ref().filter(|_| awaited != self.awaited) {
                output::eprint(&format!("Waiting for {awaited}"));
            }
            (self.awaited, self.asked_at) = (awaited, now());
        }
        self.awaited.is_some()
    }

    async fn ask(&self, client: &Client) -> Option<String> {
        for unit in self.candidates.iter().rev().take(MAX_ASKED) {
            if let Some(wait) = client.explain(unit).await.ok()??.stop_wait {
                return Some(wait.awaited);
            }
        }
        None
    }
}
