//! Remembers the units of machines that shut down, and returns them after a start of the whole cluster.
//!
//! Machines that shut down one after the other hand all units to the last one. Machines that boot
//! one after the other get the units of those that are late. In both cases the units would stay
//! there.
//!
//! So `displaced/<machine>` lists the units that a machine had. A start of the cluster or
//! `fleetctl reboot` sets its field `returns`, and the units move back. If a single machine returns
//! otherwise, the record is deleted and its units stay where they are.

use std::collections::BTreeSet;
use std::time::Duration;

use model::event::{Event, EventKind};
use model::maintenance::{Displaced, Reboot};
use model::operation::Edit;
use model::text::unit_count;
use model::{ChangeSet, ChangedItem, Cluster, DesiredState, MachineId, Readiness};
use unitfile::UnitName;

/// How long the units of a machine are remembered, and how long a start of the cluster lasts. Only
/// time under one leader counts, so that an outage may last for any time.
const MEMORY: Duration = Duration::from_secs(600);

/// How many records an edit writes. A transaction is limited.
const MAX_WRITES: usize = 100;

/// What a leader has seen of the machines.
#[derive(Debug, Default)]
pub(super) struct Returns {
    leading_since: Option<Duration>,
    /// The machines that have registered again, and got their first schedule from this leader.
    restarted: BTreeSet<MachineId>,
    /// The machines that this leader has seen at work.
    present: BTreeSet<MachineId>,
    /// Whether this leader has seen the cluster start, and no shutdown since.
    has_seen_start: bool,
}

impl Returns {
    /// Returns the next write. The units of machines that have gone down are recorded first.
    /// Otherwise one such record is deleted, marked for the return, or gets its next units moved
    /// back.
    pub(super) fn plan(
        &mut self,
        cluster: &Cluster,
        changes: &ChangeSet,
        now: Duration,
    ) -> Option<Edit> {
        let is_first_plan = self.leading_since.is_none();
        let leading_since = *self.leading_since.get_or_insert(now);
        let mut edit = Edit::default();
        for machine in changed_machines(cluster, changes) {
            self.observe(cluster, machine);
            // Record the units after a clean shutdown, or after a new loss while the cluster
            // starts. A loss is new until the scheduler has written `lost/`. That test would miss
            // a clean shutdown, because a machine that leaves writes `lost/` itself.
            let is_news =
                !cluster.lost_machines.contains_key(machine) || *changes == ChangeSet::All;
            let is_down = !is_present(cluster, machine)
                && (has_left(cluster, machine) || (is_news && self.is_starting(now)));
            if is_down && edit.displaced.len() < MAX_WRITES {
                remember(&mut edit, cluster, machine, now);
            }
        }
        self.has_seen_start |= self.have_half_restarted(cluster, is_first_plan);
        if !edit.displaced.is_empty() {
            return Some(edit);
        }
        cluster.displaced.iter().find_map(|(machine, record)| {
            let age = now.abs_diff(record.since.max(leading_since));
            self.advance_record(cluster, machine, record, age, now)
        })
    }

    /// Notes that a machine is at work, has shut down, or has restarted.
    fn observe(&mut self, cluster: &Cluster, machine: &MachineId) {
        if is_present(cluster, machine) {
            self.present.insert(machine.clone());
        } else if has_left(cluster, machine) {
            let was_present = self.present.remove(machine);
            if was_present {
                // a shutdown ends the start of the cluster, so this machine's units will not return
                // because of that start
                self.has_seen_start = false;
                self.restarted.clear();
            }
        }
        if has_restarted(cluster, machine) {
            self.restarted.insert(machine.clone());
        }
    }

    /// Returns the next write for one record, if there is any.
    fn advance_record(
        &self,
        cluster: &Cluster,
        machine: &MachineId,
        record: &Displaced,
        age: Duration,
        now: Duration,
    ) -> Option<Edit> {
        // `fleetctl reboot` marks the record of its machine itself, however long the boot takes
        let is_rebooting = cluster.reboot.as_ref().and_then(Reboot::machine) == Some(machine);
        if age >= MEMORY && !is_rebooting {
            return Some(rewrite(machine, None));
        }
        if record.returns {
            return next_return(cluster, machine, record, now);
        }
        if is_rebooting {
            return None;
        }
        if self.is_starting(now) {
            let returning = Displaced {
                returns: true,
                ..record.clone()
            };
            return Some(rewrite(machine, Some(returning)));
        }
        // if the leader has restarted too, this may yet turn out to be a start of the cluster
        let is_back_alone = is_present(cluster, machine) && !self.has_leader_restarted(cluster);
        is_back_alone.then(|| rewrite(machine, None))
    }

    /// Whether the cluster is starting: machines that are missing count as late, not as lost.
    fn is_starting(&self, now: Duration) -> bool {
        self.has_seen_start && self.leading_since.is_some_and(|since| now < since + MEMORY)
    }

    /// Whether at least half of the machines have restarted while there was no leader, which counts
    /// as a start of the cluster. Half is enough, because the last machines to shut down have no
    /// majority to record that, and continue with their old registrations.
    fn have_half_restarted(&self, cluster: &Cluster, is_first_plan: bool) -> bool {
        let had_no_leader = is_first_plan || self.has_leader_restarted(cluster);
        had_no_leader && self.restarted.len() * 2 >= cluster.machines.len().max(1)
    }

    fn has_leader_restarted(&self, cluster: &Cluster) -> bool {
        let leader = cluster.leader.as_ref();
        leader.is_some_and(|leader| self.restarted.contains(leader))
    }
}

/// Deletes some of the records; none if there are none.
pub(super) fn forget(cluster: &Cluster) -> Option<Edit> {
    let machines = cluster.displaced.keys().take(MAX_WRITES);
    (!cluster.displaced.is_empty()).then(|| Edit {
        displaced: machines.map(|machine| (machine.clone(), None)).collect(),
        ..Edit::default()
    })
}

fn changed_machines<'a>(cluster: &'a Cluster, changes: &'a ChangeSet) -> BTreeSet<&'a MachineId> {
    match changes {
        ChangeSet::All => cluster
            .machines
            .keys()
            .chain(cluster.schedule.keys())
            .collect(),
        ChangeSet::Items(items) => items
            .iter()
            .filter_map(|item| match item {
                ChangedItem::Machine(machine) => Some(machine),
                _ => None,
            })
            .collect(),
    }
}

fn is_present(cluster: &Cluster, machine: &MachineId) -> bool {
    cluster
        .machines
        .get(machine)
        .is_some_and(|record| !record.leaving)
}

/// Whether a machine shuts down cleanly, or has done so. A lost one may only be cut off, and the end of
/// such an outage must move no unit.
fn has_left(cluster: &Cluster, machine: &MachineId) -> bool {
    cluster
        .machines
        .get(machine)
        .is_some_and(|record| record.leaving)
        || cluster
            .lost_machines
            .get(machine)
            .is_some_and(|loss| loss.announced)
}

/// Whether a machine is back after a clean shutdown, and has no schedule yet.
fn has_restarted(cluster: &Cluster, machine: &MachineId) -> bool {
    let generation = cluster
        .machines
        .get(machine)
        .map(|record| record.generation);
    let is_new = cluster.scheduled_generations.get(machine).copied() != generation;
    let was_down = has_left(cluster, machine) || cluster.displaced.contains_key(machine);
    is_present(cluster, machine) && is_new && was_down
}

/// Notes the units of a machine for their return. A unit that has moved from m1 to m2 during a
/// shutdown stays noted for m1, even when m2 shuts down too.
pub(super) fn remember(edit: &mut Edit, cluster: &Cluster, machine: &MachineId, now: Duration) {
    let is_known = |unit: &UnitName| {
        let mut records = cluster.displaced.values();
        cluster.move_requests.contains_key(unit)
            || records.any(|record| record.units.contains(unit))
    };
    let assigned = cluster.schedule.get(machine).into_iter().flatten();
    let units = assigned.map(|(unit, _)| unit);
    let mut new = units
        .filter(|unit| may_return(cluster, unit) && !is_known(unit))
        .peekable();
    if new.peek().is_some() {
        let mut record = cluster.displaced.get(machine).cloned().unwrap_or_default();
        record.units.extend(new.cloned());
        record.since = now;
        edit.displaced.insert(machine.clone(), Some(record));
    }
}

/// Whether a unit may move back to its earlier machine. A sticky unit may not, because its data is
/// now on the new machine.
fn may_return(cluster: &Cluster, unit: &UnitName) -> bool {
    let requirements = cluster
        .units
        .get(unit)
        .and_then(|record| record.requirements.as_ref());
    cluster.targets.contains_key(unit)
        && requirements.is_some_and(|requirements| !requirements.sticky)
}

/// Moves units back to `machine`: first all stopped units together, then the running units one at a
/// time. A unit leaves the record with its request, so a move that the scheduler refuses is not
/// repeated.
fn next_return(
    cluster: &Cluster,
    machine: &MachineId,
    record: &Displaced,
    now: Duration,
) -> Option<Edit> {
    // wait while a unit is on a lost machine: only the scheduler decides whether it may leave
    let mut targets = record
        .units
        .iter()
        .filter_map(|unit| cluster.targets.get(unit));
    if !is_present(cluster, machine) || targets.any(|target| !cluster.machines.contains_key(target))
    {
        return None;
    }
    let is_away =
        |unit: &&UnitName| may_return(cluster, unit) && cluster.targets.get(*unit) != Some(machine);
    let is_up = |unit: &&UnitName| {
        let mut states = cluster.unit_states.get(*unit).into_iter().flatten();
        states.any(|(_, state)| state.occupies_machine())
    };
    let (running, stopped): (Vec<_>, Vec<_>) = record.units.iter().filter(is_away).partition(is_up);
    let mut units = BTreeSet::from_iter(running.iter().chain(&stopped).copied().cloned());
    if units.is_empty() {
        return Some(rewrite(machine, None));
    }
    if stopped.is_empty() && arriving_unit(cluster, machine).is_some() {
        return None;
    }
    let next = if stopped.is_empty() {
        &running[..1]
    } else {
        &stopped[..stopped.len().min(MAX_WRITES)]
    };
    units.retain(|unit| !next.contains(&unit));
    let remaining = Displaced {
        units,
        since: now,
        returns: true,
    };
    let mut edit = rewrite(machine, Some(remaining));
    edit.moves = next
        .iter()
        .map(|&unit| (unit.clone(), Some(machine.clone())))
        .collect();
    let event = Event::new(EventKind::Returning).on_machine(machine);
    edit.events.push(match next {
        [unit] => event.for_unit(unit).with_reason("its machine is back"),
        units => event.with_reason(format!(
            "{}: their machine is back",
            unit_count(units.len())
        )),
    });
    Some(edit)
}

/// Returns a unit that is on its way to a machine, or starting there. A unit that has crashed does not
/// count: systemd may restart it without end.
pub(super) fn arriving_unit<'a>(cluster: &'a Cluster, machine: &MachineId) -> Option<&'a UnitName> {
    let mut requests = cluster.move_requests.iter();
    let requested = requests
        .find(|(_, request)| request.machine == *machine)
        .map(|(unit, _)| unit);
    let is_starting = |unit: &UnitName| {
        let requirements = cluster
            .units
            .get(unit)
            .and_then(|record| record.requirements.as_ref());
        let state = cluster
            .unit_states
            .get(unit)
            .and_then(|states| states.get(machine));
        state.is_none_or(|state| {
            let is_job = requirements.is_some_and(|requirements| requirements.is_job);
            !is_job && state.activity().is_transitional() && state.readiness() != Readiness::Down
        })
    };
    let mut assigned = cluster.schedule.get(machine).into_iter().flatten();
    requested.or_else(|| {
        let starting = assigned.find(|(unit, assignment)| {
            assignment.desired == DesiredState::Launched && is_starting(unit)
        });
        starting.map(|(unit, _)| unit)
    })
}

/// Replaces the record of a machine, or deletes it with `None`.
fn rewrite(machine: &MachineId, record: Option<Displaced>) -> Edit {
    Edit {
        displaced: [(machine.clone(), record)].into(),
        ..Edit::default()
    }
}
