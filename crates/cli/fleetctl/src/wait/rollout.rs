//! Prints what becomes of the units in the rollouts that a command has requested.
//!
//! A rollout gives the running units of one service a new version in turns, or restarts or reloads
//! them. Each unit must then run without a failure for the settle time (`UpdateSettleSec=`).

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use api_types::v2::{PutResult, Rollout, RolloutFailure};
use client::{Client, ClientError, Watch};
use model::Verb;
use outcome::{FollowedRollout, RolloutEvent, machine_count};
use terminal::format::{MachineAddresses, names, unit_count};
use terminal::output;
use tokio::time::Instant;

use super::Goal;
use crate::unit_argument::{is_template, service_of};

/// How long after the settle time of a unit the next change of its rollout may take.
const MAX_DELAY: Duration = Duration::from_secs(30);

/// The rollouts of one command.
#[derive(Default)]
pub(super) struct FollowedRollouts {
    /// Unfinished rollouts by service.
    services: BTreeMap<String, FollowedRollout>,
    /// The units that did not get the new version.
    pub(super) failed: HashSet<String>,
    /// The units whose success is not printed.
    pub(super) unreported: HashSet<String>,
    /// Whether the units are restarted or reloaded. `None` if they get a new version.
    verb: Option<Verb>,
    /// Whether the units are loaded, and their sockets start them.
    is_loaded: bool,
    /// The longest `UpdateSettleSec=` among the rollouts.
    settle_time: Duration,
    addresses: MachineAddresses,
    /// When a rollout last changed; none after a stall was reported.
    last_change: Option<Instant>,
    /// When a restart or reload last advanced.
    turn_began: Option<Instant>,
}

impl FollowedRollouts {
    pub(super) fn new(goal: Goal, results: &[PutResult]) -> Self {
        let mut services: BTreeMap<String, FollowedRollout> = BTreeMap::new();
        for result in results.iter().filter(|result| !result.rollout.is_empty()) {
            let followed = services.entry(service_of(&result.name)).or_default();
            // a later batch of the same command continues the rollout under a new id
            followed.id.clone_from(&result.rollout);
            if !is_template(&result.name) {
                followed.remaining.insert(result.name.clone());
            }
        }
        FollowedRollouts {
            services,
            is_loaded: goal == Goal::Loaded,
            ..Self::default()
        }
    }

    pub(super) fn have_ended(&self) -> bool {
        self.services.is_empty()
    }

    /// Opens a watch on the rollouts, if there are any.
    pub(super) async fn watch(
        &mut self,
        client: &Client,
    ) -> Result<Option<Watch<Rollout>>, ClientError> {
        if self.have_ended() {
            return Ok(None);
        }
        self.addresses = MachineAddresses::new(client.machines().await?);
        crate::connect::read_machine_names(client).await;
        self.last_change = Some(Instant::now());
        let services: Vec<String> = self.services.keys().cloned().collect();
        client.watch_rollouts(&services).await.map(Some)
    }

    /// Prints each unit that was updated, and why a rollout failed.
    pub(super) async fn report(&mut self, client: &Client, changed: &[Rollout]) {
        self.last_change = Some(Instant::now());
        for rollout in changed {
            let Some(followed) = self.services.get_mut(&rollout.service) else {
                continue;
            };
            let events = followed.update(rollout);
            if followed.ends_with(rollout) {
                self.failed.extend(std::mem::take(&mut followed.remaining));
                self.services.remove(&rollout.service);
            }
            self.verb = rollout.verb.known();
            let has_limit_per_turn = self.verb.is_some();
            self.turn_began = if has_limit_per_turn {
                self.last_change
            } else {
                None
            };
            self.settle_time = self
                .settle_time
                .max(Duration::from_secs(rollout.settle_seconds));
            for event in events {
                self.print(client, rollout, event).await;
            }
        }
    }

    async fn print(&self, client: &Client, rollout: &Rollout, event: RolloutEvent) {
        let (service, addresses) = (&rollout.service, &self.addresses);
        let message = match (event, self.verb) {
            (RolloutEvent::Updated(unit, machines), _) => {
                self.print_success(&unit, &machines);
                return;
            }
            (RolloutEvent::Failed(failure), None) => failed(service, &failure, addresses),
            (RolloutEvent::Failed(failure), Some(verb)) => {
                let RolloutFailure {
                    unit,
                    machine_id,
                    reason,
                } = failure;
                // If `db` fails in `restart db web`, the rollout of `web` ends with that failure
                // too. Print it only for the rollout of `db`.
                if rollout.units.iter().all(|target| target.name != unit) {
                    return;
                }
                let machine = addresses.machine_in_message(&machine_id);
                format!("Unable to {verb} unit {unit} on {machine}: {reason}")
            }
            (RolloutEvent::RolledBack(units), _) => {
                super::restored::describe(client, service, &units).await
            }
            (RolloutEvent::NotReached(units, has_global), _) => {
                let place = if has_global {
                    " on the remaining machines"
                } else {
                    ""
                };
                format!("Did not {} {}{place}", rollout.verb, names(&units))
            }
            (RolloutEvent::Pending(units), verb) => pending(service, &units, verb),
            (RolloutEvent::Superseded(units), Some(verb)) => {
                format!(
                    "Did not {verb} {}: stopped or replaced meanwhile",
                    names(&units)
                )
            }
            (RolloutEvent::Superseded(units), None) => {
                format!(
                    "Did not update {}: replaced or destroyed by another client",
                    names(&units)
                )
            }
            (RolloutEvent::Replaced(author), _) => {
                let author = if author.is_empty() {
                    "another client"
                } else {
                    &author
                };
                format!("Stopped waiting for {service}: {author} has requested another rollout")
            }
        };
        output::eprint(&message);
    }

    fn print_success(&self, unit: &str, machines: &[String]) {
        if self.unreported.contains(unit) {
            return;
        }
        let place = match machines {
            [id] if id.is_empty() => None,
            [id] => Some(self.addresses.machine(id, false)),
            all => Some(machine_count(all.len())),
        };
        let state = if self.is_loaded { "loaded" } else { "launched" };
        let on_place = place
            .as_ref()
            .map_or(String::new(), |place| format!(" on {place}"));
        super::print_success(
            self.verb,
            unit,
            place,
            &format!("Unit {unit} {state}{on_place}"),
        );
    }

    /// How long the present turn of a restart or reload has taken, without the time that a healthy unit
    /// must settle. The time limit of such a command applies to each turn.
    pub(super) fn time_of_turn(&self) -> Option<Duration> {
        let began = self.turn_began.filter(|_| !self.have_ended())?;
        Some(began.elapsed().saturating_sub(self.settle_time))
    }

    /// Stops waiting for the unfinished rollouts, and counts their units as failed.
    pub(super) fn give_up(&mut self) {
        if !self.have_ended() {
            output::eprint("Stopped waiting for the rollout, which continues");
        }
        for (service, followed) in std::mem::take(&mut self.services) {
            let units = followed.remaining.into_iter().chain(followed.updated);
            self.failed.extend(units.chain([service]));
        }
    }

    /// Says once that the rollouts have not changed for unusually long.
    pub(super) fn report_stall(&mut self) {
        let limit = self.settle_time + MAX_DELAY;
        if !self.have_ended() && self.last_change.is_some_and(|time| time.elapsed() > limit) {
            self.last_change = None;
            let services = names(&Vec::from_iter(self.services.keys()));
            let mut units = self
                .services
                .values()
                .flat_map(|service| service.remaining.iter().chain(&service.updated));
            let example = units.next().map_or("UNIT", String::as_str);
            output::eprint(&format!(
                "Still waiting for the rollout of {services}; \"fleetctl why {example}\" names the reason"
            ));
        }
    }

    pub(super) fn status_line(&self) -> String {
        let rollouts = self.services.iter().map(|(service, followed)| {
            let updated = followed.updated.len();
            let all = unit_count(updated + followed.remaining.len());
            let done = self.verb.map_or("updated", Verb::participle);
            format!("{service}: {updated} of {all} {done}")
        });
        rollouts.collect::<Vec<_>>().join(", ")
    }
}

/// The message that no machine can run some units of a service.
fn pending(service: &str, units: &[String], verb: Option<Verb>) -> String {
    let (subject, object) = if units.len() == 1 {
        ("it", "it")
    } else {
        ("they", "them")
    };
    let list = names(units);
    let example = units.first().map_or(service, String::as_str);
    let why = format!("see \"fleetctl why {example}\"");
    match verb {
        Some(verb) => format!("Did not {verb} {list}: no machine can run {object} now; {why}"),
        None => format!(
            "Unable to start {list}: no machine can run {object} now; {subject} will start \
             with the new version once this is resolved; {why}"
        ),
    }
}

/// The message that the new version of a service is rolled back.
pub(super) fn failed(
    service: &str,
    failure: &RolloutFailure,
    addresses: &MachineAddresses,
) -> String {
    let machine = match failure.machine_id.as_str() {
        "" => String::new(),
        id => format!(" on {}", addresses.machine_in_message(id)),
    };
    let RolloutFailure { unit, reason, .. } = failure;
    format!(
        "Rollout of {service} failed: {unit}{machine}: {reason}; restoring the previous version"
    )
}
