//! Lost and leaving machines: which of their units stay assigned to them, and for how long.
//!
//! Most units move as soon as a machine is lost. A unit may ask for time (`MoveDelaySec=`), or to
//! stay until an operator forgets the machine (`Sticky=`). When more machines are lost at once than
//! is likely, the network or the control plane has probably failed, not the machines. Then all their
//! units stay until enough of the machines return or an operator forgets them. This is the
//! mass-failure protection.

use std::collections::BTreeSet;
use std::time::Duration;

use model::{Cluster, LostMachine, Machine, MachineId, Requirements};

use crate::PlanContext;

/// Machines that are lost within this time count as lost together.
const MASS_FAILURE_WINDOW: Duration = Duration::from_secs(60);

/// When a mass failure ends because enough machines have returned, the others get this much more
/// time: they may be about to return as well.
const RETURN_GRACE: Duration = Duration::from_secs(30);

/// How long a lost machine may return with its units. Orders to remove units are kept that long.
const MAX_ABSENCE: Duration = Duration::from_secs(30 * 24 * 3_600);

/// Why a unit stays assigned to a lost machine. Times are counted since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Retention {
    /// `MoveDelaySec=` has not passed yet; it ends at this time.
    MoveDelay(Duration),
    /// An operator announced the absence (`fleetctl cordon --grace`) until this time.
    Grace(Duration),
    /// `Sticky=yes`.
    Sticky,
    /// Too many machines were lost at once. With a time: enough of them have returned, and this one
    /// has until then to follow.
    MassFailure(Option<Duration>),
}

/// Why `unit` stays assigned to `machine`. `None` if the machine is a member, or the unit moves.
pub fn retention(
    cluster: &Cluster,
    unit: &str,
    machine: &MachineId,
    now: Duration,
) -> Option<Retention> {
    if cluster.machines.contains_key(machine) {
        return None;
    }
    let record = cluster.lost_machines.get(machine)?;
    let unit = cluster.units.get(unit)?;
    let departure = Departure::new(cluster, machine, record.clone());
    departure.retention(unit.requirements.as_deref(), now)
}

/// A machine that is lost or leaving.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Departure {
    pub(crate) id: MachineId,
    /// The record `lost/<id>` as it is or will be written.
    pub(crate) record: LostMachine,
    forgotten: bool,
    /// How long an operator has announced the machine to be down.
    grace: Duration,
}

impl Departure {
    fn new(cluster: &Cluster, id: &MachineId, record: LostMachine) -> Self {
        let cordon = cluster.cordons.get(id);
        Departure {
            id: id.clone(),
            record,
            forgotten: cluster.forgotten_machines.contains(id),
            grace: cordon.map_or(Duration::ZERO, |cordon| cordon.grace),
        }
    }

    /// Whether neither the machine nor an operator announced the departure. An operator does so by
    /// forgetting the machine, or by cordoning it with a grace period.
    fn is_unexpected(&self) -> bool {
        !self.forgotten && !self.record.announced && self.grace.is_zero()
    }

    /// Whether the machine's units stay because it was lost together with too many others.
    pub(crate) fn is_mass_failure(&self) -> bool {
        self.is_unexpected() && self.record.mass_failure
    }

    /// Whether the machine may return with the units that it ran.
    pub(crate) fn may_return(&self, now: Duration) -> bool {
        let returns = !self.forgotten && !self.record.announced;
        returns && now < self.record.since.saturating_add(MAX_ABSENCE)
    }

    /// Whether the machine counts among those that are being lost together now.
    pub(crate) fn is_recent(&self, now: Duration) -> bool {
        self.is_unexpected() && now < self.record.since + MASS_FAILURE_WINDOW
    }

    pub(crate) fn retention(
        &self,
        requirements: Option<&Requirements>,
        now: Duration,
    ) -> Option<Retention> {
        if self.forgotten {
            return None;
        }
        if self.is_mass_failure() {
            return Some(Retention::MassFailure(None));
        }
        if let Some(until) = self.record.retain_until.filter(|until| now < *until) {
            return Some(Retention::MassFailure(Some(until)));
        }
        if requirements.is_some_and(|requirements| requirements.sticky) {
            return Some(Retention::Sticky);
        }
        let move_delay = requirements.map_or(Duration::ZERO, |requirements| {
            Duration::from_secs(requirements.move_delay)
        });
        let end = self.record.since.saturating_add(move_delay.max(self.grace));
        if now >= end {
            return None;
        }
        if self.grace > move_delay {
            Some(Retention::Grace(end))
        } else {
            Some(Retention::MoveDelay(end))
        }
    }
}

/// The machines that are still registered.
#[derive(Clone, Copy)]
struct MemberCounts {
    responsive: usize,
    /// Those that do not respond, and may be lost next. A machine that is leaving or has a grace
    /// period is expected to stop responding, and is not counted here.
    unresponsive: usize,
}

/// All lost and leaving machines.
#[derive(Default)]
pub(crate) struct Departures {
    /// In order of id.
    pub(crate) all: Vec<Departure>,
    /// Whether the mass-failure protection is active.
    pub(crate) mass_failure: bool,
    pub(crate) now: Duration,
}

impl Departures {
    /// Decides for the machines `departed`, lost or leaving, whether they were lost in a mass
    /// failure.
    pub(crate) fn new(
        cluster: &Cluster,
        departed: &BTreeSet<MachineId>,
        context: &PlanContext,
    ) -> Self {
        let all = departed
            .iter()
            .map(|id| Departure::new(cluster, id, record_of(cluster, id, context.now)));
        let mut departures = Departures {
            all: all.collect(),
            mass_failure: false,
            now: context.now,
        };
        let members = count_members(cluster, context);
        let is_mass_failure = departures.exceeds_limit(members, context);
        departures.apply_protection(cluster, is_mass_failure);
        if !is_mass_failure && !departures.all.is_empty() {
            // Would it be a mass failure if the machines that have just returned were still lost?
            // For example, 4 of 5 leases expire and 3 machines are back before the next plan. The
            // fourth then gets time to follow.
            let returned = count_returned(cluster, context);
            let before_return = MemberCounts {
                responsive: members.responsive - returned,
                unresponsive: members.unresponsive + returned,
            };
            if departures.exceeds_limit(before_return, context) {
                departures.grant_return_grace();
            }
        }
        departures
    }

    /// Whether the recently lost and the unresponsive machines together are more than
    /// `brake_percent` of all. They must be at least two, and one must be lost. At 50 percent, 3 of
    /// 5 exceed the limit, and 2 of 4 do not.
    fn exceeds_limit(&self, members: MemberCounts, context: &PlanContext) -> bool {
        let lost = self
            .all
            .iter()
            .filter(|departure| departure.is_recent(self.now) || departure.is_mass_failure())
            .count();
        let failed = lost + members.unresponsive;
        let all = failed + members.responsive;
        lost > 0 && failed > 1 && failed * 100 > context.brake_percent as usize * all
    }

    /// Marks the machines that were lost together, for as long as they are too many. When that
    /// ends, they get [`RETURN_GRACE`] to return, if the records had marked more than one.
    ///
    /// For example, m1, m2 and m3 of five machines are lost and marked. When m1 returns, m2 and m3
    /// lose the mark, and keep their units for another 30 seconds.
    fn apply_protection(&mut self, cluster: &Cluster, is_mass_failure: bool) {
        let recorded = cluster.lost_machines.values();
        let were_several_marked = recorded.filter(|machine| machine.mass_failure).count() > 1;
        let now = self.now;
        for departure in &mut self.all {
            let was_protected = departure.is_mass_failure();
            let is_protected = is_mass_failure && (was_protected || departure.is_recent(now));
            departure.record.mass_failure = is_protected;
            if was_protected && !is_protected && were_several_marked {
                departure.record.retain_until = Some(now + RETURN_GRACE);
            }
        }
        self.mass_failure = self.all.iter().any(Departure::is_mass_failure);
    }

    /// Gives recently lost machines time to return. This applies when many were lost together, and
    /// enough of them returned before any plan saw the mass failure.
    fn grant_return_grace(&mut self) {
        let now = self.now;
        for departure in self
            .all
            .iter_mut()
            .filter(|departure| departure.is_recent(now))
        {
            let until = departure.record.retain_until;
            departure.record.retain_until = until.or(Some(now + RETURN_GRACE));
        }
    }

    pub(crate) fn get(&self, id: &MachineId) -> Option<&Departure> {
        let position = self.all.binary_search_by(|departure| departure.id.cmp(id));
        Some(&self.all[position.ok()?])
    }

    /// When the first of the machines ceases to count as recently lost.
    pub(crate) fn next_expiry(&self) -> Option<Duration> {
        self.all
            .iter()
            .filter(|departure| departure.is_recent(self.now))
            .map(|departure| departure.record.since + MASS_FAILURE_WINDOW)
            .min()
    }
}

/// The record of a departed machine, or the one that will be written.
fn record_of(cluster: &Cluster, id: &MachineId, now: Duration) -> LostMachine {
    // a departed machine that is still registered has announced that it leaves
    let is_leaving = cluster.machines.contains_key(id);
    let record = cluster.lost_machines.get(id);
    // for such a machine, the record of an unannounced loss is from an earlier absence
    let current = record.filter(|record| record.announced || !is_leaving);
    current.cloned().unwrap_or_else(|| LostMachine {
        since: now,
        announced: is_leaving,
        ..LostMachine::default()
    })
}

fn count_members(cluster: &Cluster, context: &PlanContext) -> MemberCounts {
    let is_expected = |machine: &Machine| {
        let cordon = cluster.cordons.get(&machine.id);
        machine.leaving || cordon.is_some_and(|cordon| !cordon.grace.is_zero())
    };
    let unresponsive: Vec<&Machine> = context
        .unresponsive
        .iter()
        .filter_map(|id| cluster.machines.get(id))
        .collect();
    let responsive = cluster.machines.len() - unresponsive.len();
    let unexpected = unresponsive
        .into_iter()
        .filter(|machine| !is_expected(machine));
    MemberCounts {
        responsive,
        unresponsive: unexpected.count(),
    }
}

/// How many responsive machines have registered again since their schedule was confirmed: their
/// leases had expired, too.
fn count_returned(cluster: &Cluster, context: &PlanContext) -> usize {
    let confirmed = |machine: &Machine| cluster.scheduled_generations.get(&machine.id);
    cluster
        .machines
        .values()
        .filter(|machine| !context.unresponsive.contains(&machine.id))
        .filter(|machine| {
            confirmed(machine).is_some_and(|&confirmed| confirmed != machine.generation)
        })
        .count()
}
