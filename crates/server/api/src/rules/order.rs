//! What a request to restart, reload or stop units writes: orders in their records, or rollouts.
//!
//! A single unit gets its order at once, and so do all units that are stopped. Several running units, and
//! the machines of a global one, get it one after the other. A stand-in needs a rollout, too.
//!
//! An order is a verb with a serial number in a unit's record, which the unit's machine carries out
//! once. A target is one step of a rollout: a unit, or a global unit on one machine. A stand-in is
//! an extra instance that serves while a unit restarts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use deployment_plan::WithdrawnJob;
use model::requirements::UpdatePolicy;
use model::rollout::{TargetId, TargetUpdate};
use model::{
    Cluster, DesiredState, Order, Progress, Rollout, Unit, UnitRecord, UnknownFields, Verb, Version,
};
use records::StoredRollout;
use unitfile::UnitName;

use super::RequestError;
use super::unit_write::request_start;

/// A request, and what it is decided on.
pub(crate) struct OrderRequest<'a> {
    pub(crate) verb: Verb,
    /// Existing units, each once.
    pub(crate) units: &'a [&'a Unit],
    pub(crate) cluster: &'a Cluster,
    /// The latest rollouts of their services.
    pub(crate) rollouts: &'a BTreeMap<UnitName, StoredRollout>,
    /// The jobs among the units whose new version was withdrawn. A restart runs that version.
    pub(crate) withdrawn_jobs: &'a BTreeMap<UnitName, WithdrawnJob>,
    /// The id of the new rollouts.
    pub(crate) id: &'a Arc<str>,
    pub(crate) author: &'a Arc<str>,
    /// The time since the Unix epoch.
    pub(crate) now: Duration,
}

/// What to write.
#[derive(Debug, Default)]
pub(crate) struct OrderPlan {
    pub(crate) serial: u64,
    /// Records of units. They come first: a rollout restarts only launched units.
    pub(crate) records: BTreeMap<UnitName, UnitRecord>,
    /// Rollouts with their services, in the order of their turns.
    pub(crate) rollouts: Vec<(UnitName, Rollout)>,
    pub(crate) refusals: BTreeMap<UnitName, RequestError>,
}

impl OrderRequest<'_> {
    pub(crate) fn plan(&self) -> OrderPlan {
        let (verb, serial) = (self.verb, self.serial());
        let order = Order { verb, serial };
        let mut plan = OrderPlan {
            serial,
            ..OrderPlan::default()
        };
        let targets: Vec<Vec<TargetId>> =
            self.units.iter().map(|unit| self.targets(unit)).collect();
        let mut all = targets.iter().flatten();
        // exactly one target, which is not a machine of a global unit
        let is_single = all.next().is_some_and(|id| id.machine.is_none()) && all.next().is_none();
        // the index of each service's rollout in `plan.rollouts`
        let mut turns: BTreeMap<UnitName, usize> = BTreeMap::new();
        for (unit, targets) in self.units.iter().zip(targets) {
            let service = Rollout::service(&unit.name);
            let at_once = targets.is_empty() || (is_single && !self.needs_stand_in(unit, &service));
            if let Err(error) = self.check(unit, &targets, at_once) {
                plan.refusals.insert(unit.name.clone(), error);
                continue;
            }
            let record = self.record(unit, at_once.then_some(order));
            if record != UnitRecord::from(*unit) {
                plan.records.insert(unit.name.clone(), record);
            }
            if !at_once {
                let turn = *turns.entry(service.clone()).or_insert_with(|| {
                    let rollout = self.rollout(&service, order, plan.rollouts.len());
                    plan.rollouts.push((service, rollout));
                    plan.rollouts.len() - 1
                });
                self.add(&mut plan.rollouts[turn].1, unit, targets);
            }
        }
        // skip the settle time if the last rollout has a single target: no unit comes after it
        if let Some((_, last)) = plan
            .rollouts
            .last_mut()
            .filter(|(_, rollout)| rollout.targets.len() == 1)
        {
            last.settle_time = Duration::ZERO;
        }
        plan
    }

    /// Whether a stand-in must serve during the order. While its service is being updated, a single
    /// unit restarts without a stand-in, because a service has only one rollout at a time.
    fn needs_stand_in(&self, unit: &Unit, service: &UnitName) -> bool {
        let requirements = unit.requirements.as_ref();
        let wants_stand_in = requirements.is_some_and(|it| it.update_order.has_stand_in());
        let has_machine = self.cluster.targets.contains_key(&unit.name);
        let is_being_updated = self
            .active_rollout(service)
            .is_some_and(|rollout| rollout.order.is_none());
        self.verb == Verb::Restart && wants_stand_in && has_machine && !is_being_updated
    }

    /// A number above those of all earlier orders, even if a clock was wrong.
    fn serial(&self) -> u64 {
        let recorded = self.units.iter().filter_map(|unit| unit.order);
        let rollouts = self
            .rollouts
            .values()
            .filter_map(|record| record.rollout.as_ref()?.order);
        let states = self
            .cluster
            .unit_states
            .values()
            .flat_map(model::MachineStates::values);
        let serials = recorded.chain(rollouts).map(|order| order.serial);
        let latest = serials.chain(states.map(|state| state.order.serial)).max();
        let time = u64::try_from(self.now.as_millis()).unwrap_or(u64::MAX);
        time.max(latest.unwrap_or_default().saturating_add(1))
    }

    /// Returns the targets of a unit, which get the order one after the other. There are none for a
    /// stop, and none for a stopped unit, which a restart simply starts.
    fn targets(&self, unit: &Unit) -> Vec<TargetId> {
        if self.verb == Verb::Stop || unit.desired == DesiredState::Inactive {
            return Vec::new();
        }
        // a launched unit is restarted even where it is down; other orders reach only running copies
        let restarts_all = self.verb == Verb::Restart && unit.desired == DesiredState::Launched;
        let states = self
            .cluster
            .unit_states
            .get(&unit.name)
            .into_iter()
            .flatten();
        let mut states = states.filter(|(_, state)| restarts_all || state.occupies_machine());
        let target = |machine| TargetId {
            unit: unit.name.clone(),
            machine,
        };
        let is_global = unit.requirements.as_ref().is_some_and(|it| it.global);
        if is_global {
            states
                .map(|(machine, _)| target(Some(machine.clone())))
                .collect()
        } else if restarts_all || states.next().is_some() {
            vec![target(None)]
        } else {
            Vec::new()
        }
    }

    /// Refuses an order that does not suit the unit's state, or that conflicts with an active
    /// rollout. A rollout without an order is an update.
    fn check(&self, unit: &Unit, targets: &[TargetId], at_once: bool) -> Result<(), RequestError> {
        let service = Rollout::service(&unit.name);
        let refuse = |reason: String| Err(RequestError::conflict(reason));
        if unit.desired == DesiredState::Inactive {
            return refuse("it is inactive".to_owned());
        }
        if self.verb == Verb::Stop {
            return Ok(());
        }
        if self.verb == Verb::Reload && targets.is_empty() {
            return refuse("it is not running".to_owned());
        }
        let Some(active) = self.active_rollout(&service) else {
            return Ok(());
        };
        match active.order {
            Some(order) if order.verb == self.verb => Ok(()),
            Some(order) => {
                let participle = order.verb.participle();
                refuse(format!(
                    "{service} is being {participle}; try again when that has ended"
                ))
            }
            // an update conflicts only with an order that needs a rollout of its own
            None if at_once => Ok(()),
            None if active.is_paused() => Err(super::paused(&service)),
            None => refuse(format!(
                "{service} is being updated; try again when that has ended, or name a single unit"
            )),
        }
    }

    /// Returns the unit's new record. `order` is `None` if a rollout passes the order on later.
    fn record(&self, unit: &Unit, order: Option<Order>) -> UnitRecord {
        let mut record = UnitRecord::from(unit);
        record.order = order.or(record.order);
        match self.verb {
            Verb::Restart => record.desired = DesiredState::Launched,
            Verb::Stop => record.desired = DesiredState::Loaded,
            Verb::Reload => {}
        }
        let restarts_at_once = self.verb == Verb::Restart && order.is_some();
        if restarts_at_once && let Some(job) = self.withdrawn_jobs.get(&unit.name) {
            record.replace_version(Version {
                hash: job.hash,
                time: self.now.as_secs(),
                author: Arc::clone(self.author),
                unknown_fields: UnknownFields::default(),
            });
        }
        // for a unit without a machine, let the scheduler retry the machines that it has left
        if restarts_at_once && !self.cluster.targets.contains_key(&unit.name) {
            request_start(&mut record, self.now);
        }
        record
    }

    /// Creates the rollout of a service. If it replaces an active rollout, it takes over the
    /// targets that are still waiting there.
    fn rollout(&self, service: &UnitName, order: Order, turn: usize) -> Rollout {
        let (id, author) = (Arc::clone(self.id), Arc::clone(self.author));
        let mut rollout = Rollout {
            order: Some(order),
            turn: u32::try_from(turn).unwrap_or(u32::MAX),
            ..Rollout::new(id, author, self.now.as_secs())
        };
        let previous = self.active_rollout(service).into_iter();
        for (id, target) in previous.flat_map(|rollout| &rollout.targets) {
            if target.state == Progress::Waiting {
                rollout.targets.insert(id.clone(), target.clone());
            }
        }
        rollout
    }

    fn add(&self, rollout: &mut Rollout, unit: &Unit, targets: Vec<TargetId>) {
        match self.cluster.files.get(&unit.hash) {
            Some(record) => {
                rollout.follow_policy(UpdatePolicy::from_unit_file(&unit.name, &record.file))
            }
            None => rollout.parallelism = 1,
        }
        let update = |id| (id, TargetUpdate::new(unit.hash, unit.hash));
        rollout.targets.extend(targets.into_iter().map(update));
    }

    fn active_rollout(&self, service: &UnitName) -> Option<&Rollout> {
        let rollout = self.rollouts.get(service)?.rollout.as_ref();
        rollout.filter(|rollout| rollout.is_active())
    }
}
