//! Says on stderr why units are taking long.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::Client;
use model::stand_in;
use outcome::{Goal, TrackedUnit};
use terminal::{format, output};
use tokio::time::Instant;
use unitfile::UnitName;

use super::now;

/// Time without progress after which units are reported.
pub(super) const STALL_TIME: Duration = Duration::from_secs(2);
/// Time after which a pending unit is reported. Not at once: the leader may be about to place it.
const PENDING_TIME: Duration = Duration::from_millis(500);
/// Time without progress after which units are reported although they run.
const SETTLE_REPORT_TIME: Duration = Duration::from_secs(5);
/// Number of messages per report; the others follow in the next one.
const MAX_MESSAGES: usize = 5;
/// For how many units of a deployment or an operation the reasons are looked up.
const MAX_EXPLAINED: usize = 100;

/// Reports units that take long, each with its reason, and each reason once.
pub(crate) struct Stalls {
    /// Pairs of unit and reason that have been reported.
    reported: BTreeSet<(String, String)>,
    last_outcome: Instant,
}

impl Stalls {
    /// Starts measuring the time without progress.
    pub(crate) fn new() -> Self {
        Stalls {
            reported: BTreeSet::new(),
            last_outcome: Instant::now(),
        }
    }

    /// Records that a unit has reached its goal or failed.
    pub(crate) fn record_outcome(&mut self) {
        self.last_outcome = Instant::now();
    }

    /// Whether no unit has reached its goal or failed for a while.
    pub(crate) fn is_stalled(&self) -> bool {
        self.last_outcome.elapsed() >= STALL_TIME
    }

    /// Looks up and prints what the units of a deployment or an operation are waiting for.
    pub(super) async fn explain(&mut self, client: &Client, units: impl Iterator<Item = &str>) {
        crate::connect::read_machine_names(client).await;
        let statuses = super::statuses(client, units.take(MAX_EXPLAINED)).await;
        let tracked = statuses
            .into_iter()
            .filter(|(_, status)| status.exists)
            .filter_map(|(name, status)| {
                let goal = Goal::from(status.desired_state.known()?);
                Some((name, TrackedUnit::new(goal, &status, None, now())))
            });
        let mut tracked: BTreeMap<String, TrackedUnit> = tracked.collect();
        self.report(&mut tracked);
        // A stand-in is the extra instance of `UpdateOrder=start-first`. While a service has one,
        // its other units may still run the old version, so they are not reported as watched.
        let parse = |name: &str| UnitName::parse(name).ok();
        let stand_ins: Vec<UnitName> = tracked
            .keys()
            .filter_map(|name| parse(name))
            .filter(stand_in::has_name)
            .collect();
        let has_stand_in = |name: &str| {
            parse(name).is_some_and(|name| {
                !stand_in::has_name(&name)
                    && stand_ins
                        .iter()
                        .any(|other| other.prefix() == name.prefix())
            })
        };
        let settling = tracked
            .iter()
            .filter(|(name, unit)| unit.is_settling() && !has_stand_in(name))
            .map(|(name, _)| name.as_str());
        if self.last_outcome.elapsed() >= SETTLE_REPORT_TIME {
            self.print_once(
                &Vec::from_iter(settling),
                "running, and watched for failures (UpdateSettleSec=)",
            );
        }
    }

    /// Prints what `units` are waiting for, unless it has been printed. Units with the same reason
    /// share a line.
    pub(crate) fn report(&mut self, units: &mut BTreeMap<String, TrackedUnit>) {
        let is_stalled = self.is_stalled();
        let mut by_reason: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for (name, unit) in units {
            unit.advance(now());
            let is_late = is_stalled && !unit.is_settling();
            let is_pending = unit.pending_time().is_some_and(|time| time >= PENDING_TIME);
            if is_late || is_pending {
                by_reason
                    .entry(unit.reason().describe(super::name))
                    .or_default()
                    .push(name);
            }
        }
        for (reason, names) in by_reason.into_iter().take(MAX_MESSAGES) {
            self.print_once(&names, &reason);
        }
    }

    fn print_once(&mut self, names: &[&str], reason: &str) {
        let mut has_new = false;
        for name in names {
            let pair = ((*name).to_owned(), reason.to_owned());
            has_new |= self.reported.insert(pair);
        }
        if has_new {
            output::eprint(&format!("Waiting for {}: {reason}", format::names(names)));
        }
    }
}
