//! Decides what a request does with each unit.
//!
//! A *set* is the named group of units that `apply` manages. A request replaces the set's
//! deployment in progress, and *inherits* the units that it leaves unfinished.
//!
//! For example, deployment 5 is updating `web` from v1 to v2 when a request for v2 replaces it. The
//! record of `web` has v2 already, but v2 has not proved healthy. Deployment 6 therefore repeats
//! the action of deployment 5, and its rollback would restore v1.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use unitfile::{Hash, UnitFile, UnitName};

use crate::request::Files;
use crate::unfinished::unfinished_units;
use crate::{PlanError, Request};
use model::deployment::{Action, Before, Content, DeployedUnit, Deployment, SetRecord};
use model::requirements::{UpdatePolicy, instance_file, instances};
use model::{Activity, Cluster, DesiredState, Kind, Rollout, Unit, UnitState, UpdateAction};

/// Returns the units of the deployment, ordered by name, and the reasons to refuse it. `hashes` are
/// those of the requested units; `files` has their files, and gets those of further instances.
pub(crate) fn compare(
    cluster: &Cluster,
    request: &Request,
    hashes: &BTreeMap<&UnitName, Hash>,
    latest: Option<(&Deployment, &Content)>,
    files: &mut Files,
) -> (Vec<DeployedUnit>, Vec<PlanError>) {
    let set = cluster.sets.get(&request.set);
    let succeeded = set.and_then(SetRecord::last_succeeded);
    let mut comparison = Comparison {
        cluster,
        request,
        hashes,
        files,
        inherited: latest.map(unfinished_units).unwrap_or_default(),
        has_undone: succeeded.is_some_and(|deployment| deployment.undoes.is_some()),
        succeeded: succeeded.and_then(|deployment| cluster.deployment_content(deployment)),
        activated: activated_units(cluster, request),
        errors: Vec::new(),
    };
    let names: BTreeSet<&UnitName> = request.units.keys().chain(cluster.units.keys()).collect();
    let units = names.into_iter().filter_map(|name| comparison.unit(name));
    (units.collect(), comparison.errors)
}

/// The requested units that stay as they are, and that systemd has skipped for an unmet condition.
/// They are candidates for another start. A global job is left out, because another start would
/// repeat it on the other machines. So is a unit with `UpdateRetry=no` that is not ready somewhere.
pub(crate) fn skipped_units(
    cluster: &Cluster,
    request: &Request,
    content: &Content,
) -> Vec<UnitName> {
    let is_settled =
        |state: &UnitState| matches!(state.activity(), Activity::Running | Activity::Skipped);
    let is_skipped = |unit: &&Unit| {
        let is_global_job = unit
            .requirements
            .iter()
            .any(|requirements| requirements.global && requirements.is_job);
        unit.desired == DesiredState::Launched
            && !is_global_job
            && (retries(cluster, unit) || states(cluster, unit).all(is_settled))
            && states(cluster, unit).any(|state| state.activity() == Activity::Skipped)
    };
    let unchanged = content.units.iter().filter(|unit| {
        matches!(unit.action, Action::Unchanged | Action::Adopt)
            && unit.state == DesiredState::Launched
            && request.units.contains_key(&unit.name)
    });
    let units = unchanged.filter_map(|unit| cluster.units.get(&unit.name));
    units
        .filter(is_skipped)
        .map(|unit| unit.name.clone())
        .collect()
}

/// Whether a launched unit has no machine, or does not work on one of its machines.
pub fn is_down(cluster: &Cluster, unit: &Unit) -> bool {
    let has_target = cluster.targets.contains_key(&unit.name);
    let is_pending = !has_target && !unit.is_global(has_target);
    unit.desired == DesiredState::Launched
        && (is_pending || states(cluster, unit).any(UnitState::is_down))
}

/// `UpdateRetry=` of a unit's present version.
fn retries(cluster: &Cluster, unit: &Unit) -> bool {
    let stored = cluster.files.get(&unit.hash);
    stored.is_none_or(|stored| UpdatePolicy::retries(&unit.name, &stored.file))
}

fn states<'a>(cluster: &'a Cluster, unit: &Unit) -> impl Iterator<Item = &'a UnitState> {
    let states = cluster.unit_states.get(&unit.name);
    states.into_iter().flat_map(model::MachineStates::values)
}

struct Comparison<'a> {
    cluster: &'a Cluster,
    request: &'a Request,
    hashes: &'a BTreeMap<&'a UnitName, Hash>,
    files: &'a mut Files,
    /// The units that the deployment in progress leaves unfinished.
    inherited: BTreeMap<&'a UnitName, &'a DeployedUnit>,
    /// The last deployment that has succeeded.
    succeeded: Option<Content>,
    /// Whether that deployment was an undo, which loads the earlier jobs without running them.
    has_undone: bool,
    /// The units that an existing timer, socket or path unit starts.
    activated: BTreeSet<UnitName>,
    errors: Vec<PlanError>,
}

impl Comparison<'_> {
    fn unit(&mut self, name: &UnitName) -> Option<DeployedUnit> {
        let state = self.request.units.get(name).and_then(|unit| unit.state);
        match (self.cluster.units.get(name), state) {
            (None, state) => Some(DeployedUnit {
                action: Action::Add,
                ..DeployedUnit::new(name.clone(), self.hashes[name], state?)
            }),
            (Some(current), Some(state)) => {
                self.check_owner(current);
                let outside = false;
                Some(self.change(current, self.hashes[name], state, outside))
            }
            (Some(current), None) => self.unrequested(current),
        }
    }

    fn check_owner(&mut self, unit: &Unit) {
        let set = &self.request.set;
        if let Some(other) = unit.set.as_ref().filter(|other| *other != set)
            && !self.request.take_over
        {
            self.errors.push(PlanError::OtherSet {
                unit: unit.name.clone(),
                other: Arc::clone(other),
                set: Arc::clone(set),
            });
        }
    }

    /// What becomes of a unit that the request does not ask for. `None` if the deployment has
    /// nothing to do with it.
    fn unrequested(&mut self, unit: &Unit) -> Option<DeployedUnit> {
        let request = self.request;
        let is_member = unit.set.as_ref() == Some(&request.set);
        let is_in_other_set = !is_member && unit.set.is_some();
        if unit.is_stand_in() || is_in_other_set {
            return None;
        }
        let template = unit.name.template().filter(|_| !unit.name.is_template());
        let template = template.and_then(|name| Some(&request.units.get(&name)?.file));
        let outside = !is_member;
        if outside {
            // a unit without a set matters only as an instance of a requested template
            let template = template?;
            let hash = self.instance_version(&unit.name, template);
            return Some(self.change(unit, hash, unit.desired, outside));
        }
        let inherited = self.inherited.get(&unit.name).copied();
        let is_removed = request.removals.contains(&unit.name);
        if let Some(template) = template.filter(|_| is_numbered(&unit.name)) {
            if instances(template).is_some() || is_removed {
                return Some(self.removal(unit, Action::RemoveSurplus));
            }
            // keep and update the instance, which `fleetctl scale` has started
            let hash = self.instance_version(&unit.name, template);
            return Some(self.change(unit, hash, unit.desired, outside));
        }
        if is_removed || (request.prune && request.undoes.is_none()) {
            return Some(self.removal(unit, Action::Remove));
        }
        // keep the unit, but take back what the replaced deployment has begun to do with it
        Some(
            match inherited.and_then(|earlier| earlier.before.as_ref()) {
                Some(before) => self.change(unit, before.hash, before.state, outside),
                None => DeployedUnit {
                    action: Action::Keep,
                    ..DeployedUnit::new(unit.name.clone(), unit.hash, unit.desired)
                },
            },
        )
    }

    /// The version of an instance: its own if it has drop-ins, or else that of its template.
    fn instance_version(&mut self, name: &UnitName, template: &UnitFile) -> Hash {
        self.hashes.get(name).copied().unwrap_or_else(|| {
            let file = instance_file(template);
            let hash = file.hash();
            self.files.entry(hash).or_insert_with(|| Arc::new(file));
            hash
        })
    }

    fn removal(&self, unit: &Unit, action: Action) -> DeployedUnit {
        DeployedUnit {
            action,
            before: self.before(unit),
            inherited: self.inherited.contains_key(&unit.name),
            ..DeployedUnit::new(unit.name.clone(), unit.hash, unit.desired)
        }
    }

    /// What an existing unit needs to get to this version and state. `outside` marks an instance
    /// that was started by hand: it gets the file of its template, and does not join the set.
    fn change(&self, unit: &Unit, hash: Hash, state: DesiredState, outside: bool) -> DeployedUnit {
        let file = self.file(hash);
        let is_same = |(old, new): (&UnitFile, &UnitFile)| old.means_the_same(new);
        let is_current = hash == unit.hash || self.file(unit.hash).zip(file).is_some_and(is_same);
        let hash = if is_current { unit.hash } else { hash };
        let rollout = self.cluster.rollouts.get(&Rollout::service(&unit.name));
        let is_about_to_change = rollout
            .and_then(|rollout| rollout.next_version(&unit.name))
            .is_some();
        let keeps_version = is_current && !is_about_to_change;
        let kind = file.map_or(Kind::Other, |file| Kind::of(&unit.name, file));

        let mut planned = DeployedUnit::new(unit.name.clone(), hash, state);
        planned.outside = outside;
        // Decide whether a unit that was started by hand may keep running. A changed job must not
        // run before its time, nor may a changed service whose timer, socket or path unit is new.
        let may_run = keeps_version || (!kind.is_job() && self.activated.contains(&unit.name));
        let is_started_by_hand =
            (state, unit.desired) == (DesiredState::Loaded, DesiredState::Launched);
        planned.keeps_running = is_started_by_hand
            && may_run
            && states(self.cluster, unit).any(UnitState::occupies_machine);
        planned.action = if keeps_version {
            self.action_for_same_version(unit, &planned, &kind)
        } else {
            self.action_for_new_version(unit, &planned, &kind)
        };

        let inherited = self.inherited.get(&unit.name);
        if planned.action == Action::Retry {
            let now = u64::try_from(self.request.origin.time.as_millis()).unwrap_or(u64::MAX);
            // the number must increase even if the clock was set back
            planned.start_request = now.max(unit.start_request.saturating_add(1));
        } else if let Some(earlier) = inherited
            && (earlier.hash, earlier.state) == (hash, state)
            && earlier.action.is_change()
        {
            // repeat the action of the replaced deployment: the unit has the version, but has not
            // yet proved healthy with it
            (planned.action, planned.start_request) = (earlier.action, earlier.start_request);
        }
        if planned.action.is_change() || is_down(self.cluster, unit) {
            planned.before = self.before(unit);
            planned.inherited = inherited.is_some();
        }
        planned
    }

    fn action_for_new_version(&self, unit: &Unit, planned: &DeployedUnit, kind: &Kind) -> Action {
        let (before, after) = (unit.desired, planned.desired());
        if kind.is_job() && after == DesiredState::Launched {
            return Action::Run;
        }
        if self.stays_running(unit, after, kind) {
            return self.update(unit, planned.hash);
        }
        let is_undo_of_job = kind.is_job() && self.request.undoes.is_some();
        match (before, after) {
            (DesiredState::Launched, _) if is_undo_of_job => Action::Load,
            (DesiredState::Launched, _) => Action::Restart,
            (_, DesiredState::Launched) => Action::Start,
            _ if before == after => Action::Change,
            _ => Action::Load,
        }
    }

    fn action_for_same_version(&self, unit: &Unit, planned: &DeployedUnit, kind: &Kind) -> Action {
        let (before, after) = (unit.desired, planned.desired());
        if before != after {
            let is_finished_job = before == DesiredState::Loaded
                && !unit.may_be_global()
                && self.has_run(planned, kind);
            return match after {
                DesiredState::Launched if is_finished_job => Action::Unchanged,
                DesiredState::Launched => Action::Start,
                DesiredState::Loaded | DesiredState::Inactive => Action::Load,
            };
        }
        let requested = self.request.units.get(&unit.name);
        let has_requested_state = requested.is_some_and(|requested| requested.state.is_some());
        let joins_set = !planned.outside && unit.set.as_ref() != Some(&self.request.set);
        if has_requested_state && retries(self.cluster, unit) && is_down(self.cluster, unit) {
            Action::Retry
        } else if joins_set {
            Action::Adopt
        } else {
            Action::Unchanged
        }
    }

    /// Whether a unit runs before and after a change: it is launched, or a socket has started it.
    fn stays_running(&self, unit: &Unit, desired: DesiredState, kind: &Kind) -> bool {
        let is_activated = matches!(kind, Kind::Service { .. })
            && states(self.cluster, unit).any(UnitState::occupies_machine);
        unit.desired == desired && (desired == DesiredState::Launched || is_activated)
    }

    /// What another version does to a running unit.
    fn update(&self, unit: &Unit, hash: Hash) -> Action {
        let rollout = self.cluster.rollouts.get(&Rollout::service(&unit.name));
        let has_version = |state: &UnitState| state.hash == hash && state.is_ready();
        // a paused rollout has changed only its canary, so the other instances need no restart to
        // return to the version that they still run
        let is_beside_canary = rollout.is_some_and(Rollout::is_paused) && hash == unit.hash;
        if is_beside_canary && states(self.cluster, unit).all(has_version) {
            return Action::Change;
        }
        // restart if the file is the same, because an unfinished rollout may have given the unit
        // another version
        if hash == unit.hash || is_down(self.cluster, unit) {
            return Action::Restart;
        }
        let files = self.file(unit.hash).zip(self.file(hash));
        match files.map(|(old, new)| UpdateAction::between(old, new)) {
            Some(UpdateAction::Keep) => Action::Change,
            Some(UpdateAction::Reload) => Action::Reload,
            Some(UpdateAction::Restart) | None => Action::Restart,
        }
    }

    /// Whether a job has run in this version for the last deployment that succeeded. A rollback
    /// leaves it loaded, and the next deployment must not run an old migration again.
    fn has_run(&self, job: &DeployedUnit, kind: &Kind) -> bool {
        let earlier = self.succeeded.as_ref();
        let earlier = earlier.and_then(|content| content.unit(job.name.as_str()));
        *kind == Kind::Job { remains: false }
            && earlier.is_some_and(|earlier| {
                earlier.exists_afterwards()
                    && earlier.hash == job.hash
                    && (earlier.state == job.state || self.has_undone)
            })
    }

    /// Returns what a rollback would restore for a unit.
    fn before(&self, unit: &Unit) -> Option<Before> {
        if let Some(inherited) = self.inherited.get(&unit.name) {
            return inherited.before.clone();
        }
        // a unit in a rollout returns to the last version that was rolled out completely
        let rollout = self.cluster.rollouts.get(&Rollout::service(&unit.name));
        let target = rollout.and_then(|rollout| rollout.targets_of(&unit.name).next());
        let is_down = is_down(self.cluster, unit);
        Some(Before {
            hash: target.map_or(unit.hash, |(_, update)| update.from),
            state: unit.desired,
            set: unit.set.as_deref().unwrap_or_default().to_owned(),
            down: target.is_none()
                && is_down
                && !states(self.cluster, unit).any(UnitState::is_ready),
        })
    }

    fn file(&self, hash: Hash) -> Option<&UnitFile> {
        let stored = || self.cluster.files.get(&hash).map(|record| &record.file);
        self.files.get(&hash).or_else(stored).map(|file| &**file)
    }
}

fn activated_units(cluster: &Cluster, request: &Request) -> BTreeSet<UnitName> {
    let units = request.units.iter();
    units
        .filter(|(name, _)| cluster.units.contains_key(*name))
        .filter_map(|(name, unit)| Kind::of(name, &unit.file).activated_unit().cloned())
        .collect()
}

/// Refuses a request that has no unit in common with its existing set, unless the operator has
/// named the set. It probably comes from another directory with the same name.
pub(crate) fn check_set(cluster: &Cluster, request: &Request) -> Option<PlanError> {
    let units = cluster.units.values();
    let mut members = units
        .filter(|unit| unit.set.as_ref() == Some(&request.set))
        .peekable();
    let example = members.peek()?.name.clone();
    let is_familiar = members.any(|unit| request.units.contains_key(&unit.name));
    (!is_familiar && !request.is_set_given).then(|| PlanError::ForeignSet {
        set: Arc::clone(&request.set),
        example,
    })
}

/// Whether a unit is one of the instances 0, 1, 2 and so on. `web@01.service` is not.
fn is_numbered(name: &UnitName) -> bool {
    let is_plain = |text: &str| {
        text.parse::<u32>()
            .is_ok_and(|number| number.to_string() == text)
    };
    name.instance().is_some_and(is_plain)
}
