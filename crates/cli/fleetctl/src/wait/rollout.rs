//! Follows the rollouts that a command has requested, and reports their outcome.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

use api_types::v2::{PutResult, Rollout, RolloutFailure, RolloutUnit};
use client::{Client, ClientError, Watch};
use model::Verb;
use model::rollout::{RolloutPhase, TargetState};
use tokio::time::Instant;
use unitfile::UnitName;

use super::{Goal, order};
use crate::format::{MachineAddresses, names, unit_count};
use crate::output;

/// The targets of a rollout by unit. A global unit has one for each machine.
type Targets<'a> = HashMap<&'a str, Vec<&'a RolloutUnit>>;

/// How long after the settle time of a unit the next change of its rollout may take.
const MAX_DELAY: Duration = Duration::from_secs(30);

/// What a change of a rollout leads to.
#[derive(Debug, PartialEq, Eq)]
enum Message {
    /// For stdout.
    Result(String),
    /// For stderr.
    Progress(String),
    /// A service and its units have their previous version again.
    Restored(String, Vec<String>),
}

/// The rollouts of one command.
#[derive(Default)]
pub(super) struct FollowedRollouts {
    /// Unfinished rollouts by service.
    services: BTreeMap<String, FollowedRollout>,
    /// The units that did not get the new version.
    pub(super) failed: HashSet<String>,
    /// The units whose success is not printed.
    pub(super) unreported: HashSet<String>,
    addresses: MachineAddresses,
    /// When a rollout last changed; none after a stall was reported.
    last_change: Option<Instant>,
    /// When a restart or reload last advanced.
    turn_began: Option<Instant>,
}

/// A rollout, and the units that this command has requested it for.
#[derive(Debug, Default)]
struct FollowedRollout {
    id: String,
    /// The order that the units get; none if they get a version.
    verb: Option<Verb>,
    /// Whether the units are loaded, and their sockets start them.
    is_loaded: bool,
    units: BTreeSet<String>,
    /// Those that have the new version.
    updated: BTreeSet<String>,
    settle_time: Duration,
    is_failure_reported: bool,
}

impl FollowedRollouts {
    pub(super) fn new(goal: Goal, results: &[PutResult]) -> Self {
        let mut services: BTreeMap<String, FollowedRollout> = BTreeMap::new();
        for result in results.iter().filter(|result| !result.rollout.is_empty()) {
            let Ok(unit) = UnitName::parse(&result.name) else {
                continue;
            };
            let followed = services
                .entry(model::Rollout::service(&unit).to_string())
                .or_default();
            // a later batch of the same command continues the rollout under a new id
            followed.id.clone_from(&result.rollout);
            followed.is_loaded = goal == Goal::Loaded;
            if !unit.is_template() {
                followed.units.insert(result.name.clone());
            }
        }
        FollowedRollouts {
            services,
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
        if changed.iter().any(|it| it.verb.known().is_some()) {
            self.turn_began = self.last_change;
        }
        for message in changed.iter().flat_map(|rollout| self.update(rollout)) {
            match message {
                Message::Result(text) => output::print(&text),
                Message::Progress(text) => output::eprint(&text),
                Message::Restored(service, units) => {
                    output::eprint(&super::restored::describe(client, &service, &units).await);
                }
            }
        }
    }

    /// How long the present turn of a restart or reload has taken, without the time that a healthy unit
    /// must settle. The time limit of such a command applies to each turn.
    pub(super) fn time_of_turn(&self) -> Option<Duration> {
        let settle_time = self.services.values().map(|it| it.settle_time).max()?;
        Some(self.turn_began?.elapsed().saturating_sub(settle_time))
    }

    /// Reports a stall once, and gives the rollouts up if the command has timed out.
    pub(super) fn check_time(&mut self, has_timed_out: bool) {
        if self.have_ended() {
            return;
        }
        let limit = self.stall_limit();
        if has_timed_out {
            output::eprint("Stopped waiting for the rollout, which continues");
            for (service, followed) in std::mem::take(&mut self.services) {
                self.failed
                    .extend(followed.units.into_iter().chain([service]));
            }
        } else if self
            .last_change
            .take_if(|at| at.elapsed() > limit)
            .is_some()
        {
            output::eprint(&self.describe_stall());
        }
    }

    /// Records a change.
    fn update(&mut self, rollout: &Rollout) -> Vec<Message> {
        let addresses = &self.addresses;
        let Some(followed) = self.services.get_mut(&rollout.service) else {
            return Vec::new();
        };
        followed.settle_time = Duration::from_secs(rollout.settle_seconds);
        let mut messages = Vec::new();
        let has_ended = if rollout.id == followed.id {
            followed.verb = rollout.verb.known();
            let mut targets = Targets::new();
            for target in &rollout.units {
                targets.entry(&target.name).or_default().push(target);
            }
            messages.extend(followed.report_updated(&targets, addresses, &self.unreported));
            messages.extend(followed.report_failure(rollout, addresses));
            messages.extend(followed.report_end(rollout, &targets));
            rollout.has_ended()
        } else {
            messages.push(replaced(rollout));
            true
        };
        if has_ended && let Some(ended) = self.services.remove(&rollout.service) {
            let not_updated = ended.units.difference(&ended.updated);
            self.failed.extend(not_updated.cloned());
        }
        messages
    }

    /// The time without a change after which a rollout waits for something, such as lost machines.
    fn stall_limit(&self) -> Duration {
        let settle_times = self.services.values().map(|followed| followed.settle_time);
        settle_times.max().unwrap_or_default() + MAX_DELAY
    }

    fn describe_stall(&self) -> String {
        let services: Vec<&str> = self.services.keys().map(String::as_str).collect();
        let mut units = self.services.values().flat_map(|followed| {
            let remaining = followed.units.difference(&followed.updated);
            remaining.chain(&followed.units)
        });
        let example = units.next().map_or("UNIT", String::as_str);
        format!(
            "Still waiting for the rollout of {}; \"fleetctl why {example}\" names the reason",
            names(&services)
        )
    }

    pub(super) fn status_line(&self) -> String {
        let rollouts = self.services.iter().map(|(service, followed)| {
            let (updated, total) = (followed.updated.len(), followed.units.len());
            let done = followed.verb.map_or("updated", Verb::participle);
            format!("{service}: {updated} of {} {done}", unit_count(total))
        });
        rollouts.collect::<Vec<_>>().join(", ")
    }
}

impl FollowedRollout {
    fn report_updated(
        &mut self,
        targets: &Targets<'_>,
        addresses: &MachineAddresses,
        unreported: &HashSet<String>,
    ) -> Vec<Message> {
        let mut messages = Vec::new();
        for name in &self.units {
            let targets = targets.get(name.as_str()).map_or(&[][..], Vec::as_slice);
            if is_updated(targets)
                && self.updated.insert(name.clone())
                && !unreported.contains(name)
            {
                messages.extend(self.success(name, targets, addresses));
            }
        }
        messages
    }

    /// The messages for a unit that has had its turn. Those of `start` and `restart` are as in fleet 1.0.
    fn success(
        &self,
        name: &str,
        targets: &[&RolloutUnit],
        addresses: &MachineAddresses,
    ) -> Vec<Message> {
        let updated = Vec::from_iter(targets.iter().filter(|it| it.state == TargetState::Updated));
        let place = match updated.as_slice() {
            [target] if target.machine_id.is_empty() => None,
            [target] => Some(addresses.machine(&target.machine_id, false)),
            targets => Some(format!("{} machines", targets.len())),
        };
        let outcome = match self.verb {
            Some(Verb::Reload) => "reloaded",
            _ if self.is_loaded => "loaded",
            _ => "launched",
        };
        let on_place = place
            .as_ref()
            .map(|it| format!(" on {it}"))
            .unwrap_or_default();
        let result = Message::Result(format!("Unit {name} {outcome}{on_place}"));
        match place.filter(|_| self.verb == Some(Verb::Restart)) {
            Some(place) => {
                let stopped = Message::Result(order::stopped(name, &place));
                vec![stopped, result, Message::Progress(order::restarted(name))]
            }
            None => vec![result],
        }
    }

    fn report_failure(
        &mut self,
        rollout: &Rollout,
        addresses: &MachineAddresses,
    ) -> Option<Message> {
        let failure = rollout.failure.as_ref()?;
        if std::mem::replace(&mut self.is_failure_reported, true) {
            return None;
        }
        let RolloutFailure {
            unit,
            machine_id,
            reason,
        } = failure;
        Some(Message::Progress(match self.verb {
            None => failed(&rollout.service, failure, addresses),
            Some(verb) if rollout.units.iter().any(|it| it.name == *unit) => {
                let machine = addresses.machine_in_message(machine_id);
                format!("Unable to {verb} unit {unit} on {machine}: {reason}")
            }
            Some(_) => return None,
        }))
    }

    /// Reports what the end of a rollout means for the units that do not run with the new version.
    fn report_end(&mut self, rollout: &Rollout, targets: &Targets<'_>) -> Vec<Message> {
        let has = |unit: &str, state: TargetState| {
            targets
                .get(unit)
                .is_some_and(|it| it.iter().any(|it| it.state == state))
        };
        let texts = match (rollout.state.known(), self.verb) {
            (Some(RolloutPhase::Failed), Some(verb)) => {
                self.updated.clear();
                let mut left = Vec::from_iter(self.units.iter().map(String::as_str));
                left.retain(|unit| has(unit, TargetState::Waiting));
                let is_global = |unit: &&str| targets.get(unit).is_some_and(|it| it.len() > 1);
                let place = if left.iter().any(is_global) {
                    " on the remaining machines"
                } else {
                    ""
                };
                let text = || format!("Did not {verb} {}{place}", names(&left));
                Vec::from_iter((!left.is_empty()).then(text))
            }
            (Some(RolloutPhase::Succeeded), Some(verb)) => {
                let describe = |unit: &String| {
                    if has(unit, TargetState::Pending) {
                        format!(
                            "Did not {verb} {unit}: no machine can run it now; see \"fleetctl why {unit}\""
                        )
                    } else {
                        format!("Did not {verb} {unit}: it was stopped or replaced meanwhile")
                    }
                };
                self.units.difference(&self.updated).map(describe).collect()
            }
            (Some(RolloutPhase::Failed), None) => {
                self.updated.clear();
                let units = self.units.iter().cloned().collect();
                return vec![Message::Restored(rollout.service.clone(), units)];
            }
            (Some(RolloutPhase::Succeeded), None) => {
                let others = self.units.difference(&self.updated).map(String::as_str);
                let (pending, skipped): (Vec<&str>, Vec<&str>) =
                    others.partition(|unit| has(unit, TargetState::Pending));
                let texts = [
                    (!pending.is_empty()).then(|| still_pending(&pending)),
                    (!skipped.is_empty()).then(|| {
                        let units = names(&skipped);
                        format!("Did not update {units}: replaced or destroyed by another client")
                    }),
                ];
                texts.into_iter().flatten().collect()
            }
            _ => Vec::new(),
        };
        texts.into_iter().map(Message::Progress).collect()
    }
}

/// The message that the new version of a service is withdrawn.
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

/// The message that a rollout was replaced by the given one.
fn replaced(rollout: &Rollout) -> Message {
    let author = match rollout.author.as_str() {
        "" => "another client",
        author => author,
    };
    Message::Progress(format!(
        "Stopped waiting for {}: {author} has requested another rollout",
        rollout.service
    ))
}

/// The message for units that got the new version and that no machine can run.
fn still_pending(units: &[&str]) -> String {
    let (subject, object, example) = match units {
        [unit] => ("it", "it", *unit),
        _ => ("they", "them", units.first().copied().unwrap_or_default()),
    };
    format!(
        "Unable to start {}: no machine can run {object} now; {subject} will start with the new \
         version once this is resolved; see \"fleetctl why {example}\"",
        names(units)
    )
}

/// Whether a unit runs with the new version on all its machines that are not lost.
fn is_updated(targets: &[&RolloutUnit]) -> bool {
    let is_open = |it: &&RolloutUnit| {
        let done = [
            TargetState::Updated,
            TargetState::Pending,
            TargetState::Skipped,
        ];
        !done.iter().any(|state| it.state == *state)
    };
    targets.iter().any(|it| it.state == TargetState::Updated) && !targets.iter().any(is_open)
}

#[cfg(test)]
mod tests {
    use api_types::v2::Extensible;

    use super::*;

    fn results(names: &[&str]) -> Vec<PutResult> {
        let result = |name: &&str| PutResult {
            name: (*name).to_owned(),
            code: 202,
            rollout: "1".to_owned(),
            ..PutResult::default()
        };
        names.iter().map(result).collect()
    }

    fn rollout(id: &str, state: &str, units: &[(&str, &str)]) -> Rollout {
        let unit = |&(name, state): &(&str, &str)| RolloutUnit {
            name: name.to_owned(),
            machine_id: "1f8dd964".to_owned(),
            state: Extensible::from_name(state),
            ..RolloutUnit::default()
        };
        Rollout {
            service: "web@.service".to_owned(),
            id: id.to_owned(),
            state: Extensible::from_name(state),
            units: units.iter().map(unit).collect(),
            ..Rollout::default()
        }
    }

    fn update(followed: &mut FollowedRollouts, rollout: &Rollout) -> Vec<String> {
        let messages = followed.update(rollout);
        let text = |message| match message {
            Message::Result(text) | Message::Progress(text) => text,
            Message::Restored(service, _) => format!("{service} restored"),
        };
        messages.into_iter().map(text).collect()
    }

    #[test]
    fn each_updated_unit_is_reported_once() {
        let mut followed =
            FollowedRollouts::new(Goal::Started, &results(&["web@1.service", "web@2.service"]));
        let first = [("web@1.service", "updated"), ("web@2.service", "updating")];
        let launched = "Unit web@1.service launched on 1f8dd964...";
        let running = rollout("1", "running", &first);
        assert_eq!(update(&mut followed, &running), [launched]);
        assert!(update(&mut followed, &running).is_empty());
        assert_eq!(followed.status_line(), "web@.service: 1 of 2 units updated");
        let stall = "Still waiting for the rollout of web@.service; \"fleetctl why web@2.service\" \
                     names the reason";
        assert_eq!(followed.describe_stall(), stall);
        let second = [("web@1.service", "updated"), ("web@2.service", "updated")];
        update(&mut followed, &rollout("1", "succeeded", &second));
        assert!(followed.services.is_empty() && followed.failed.is_empty());
    }

    #[test]
    fn all_units_of_a_failed_rollout_have_failed() {
        let mut followed =
            FollowedRollouts::new(Goal::Started, &results(&["web@1.service", "web@2.service"]));
        let units = [("web@1.service", "restoring"), ("web@2.service", "waiting")];
        let restoring = Rollout {
            failure: Some(RolloutFailure {
                unit: "web@1.service".to_owned(),
                machine_id: "1f8dd964".to_owned(),
                reason: "crashed: no configuration".to_owned(),
            }),
            ..rollout("1", "restoring", &units)
        };
        let expected = "Rollout of web@.service failed: web@1.service on 1f8dd964...: crashed: no \
                        configuration; restoring the previous version";
        assert_eq!(update(&mut followed, &restoring), [expected]);
        let failed = Rollout {
            state: RolloutPhase::Failed.into(),
            ..restoring
        };
        let restored = "web@.service restored";
        assert_eq!(update(&mut followed, &failed), [restored]);
        assert_eq!(followed.failed.len(), 2);
    }

    #[test]
    fn pending_unit_is_reported_at_the_end() {
        let mut followed =
            FollowedRollouts::new(Goal::Started, &results(&["web@1.service", "web@2.service"]));
        let units = [("web@1.service", "updated"), ("web@2.service", "pending")];
        let launched = "Unit web@1.service launched on 1f8dd964...";
        let running = rollout("1", "running", &units);
        assert_eq!(update(&mut followed, &running), [launched]);
        let pending = "Unable to start web@2.service: no machine can run it now; it will start with \
                       the new version once this is resolved; see \"fleetctl why web@2.service\"";
        let succeeded = rollout("1", "succeeded", &units);
        assert_eq!(update(&mut followed, &succeeded), [pending]);
        assert_eq!(followed.failed, HashSet::from(["web@2.service".to_owned()]));
    }

    #[test]
    fn rollout_that_was_replaced_is_not_waited_for() {
        let mut followed = FollowedRollouts::new(Goal::Started, &results(&["web@1.service"]));
        let replaced = Rollout {
            author: "bob".to_owned(),
            ..rollout("2", "running", &[("web@1.service", "updating")])
        };
        let message = "Stopped waiting for web@.service: bob has requested another rollout";
        assert_eq!(update(&mut followed, &replaced), [message]);
        assert!(followed.services.is_empty() && followed.failed.len() == 1);
    }
}
