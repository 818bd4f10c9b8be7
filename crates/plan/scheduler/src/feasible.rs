//! Whether a machine may run a unit. This is the only place that decides it. (`disrupt` uses
//! further refusals as the reasons of moves.)
//!
//! The rules are checked in the order of this list, and the first that fails is the [`Refusal`]:
//!
//! 1. [`check_identity`](View::check_identity) and [`check_metadata`](View::check_metadata): the
//!    machine itself (`MachineID=`, `MachineMetadata=`, `Constraint=`)
//!    and whether the machine is a witness, cannot install files, or has a unit of its own with this
//!    name ([`check_acceptance`](View::check_acceptance))
//! 2. [`check_availability`](View::check_availability): whether the machine accepts units at all, has a
//!    network for the addresses of this one and the podman that it needs, and the unit has not failed there lately
//! 3. [`check_peers`](View::check_peers): `MachineOf=`; [`check_volumes`](View::check_volumes): `VolumeMode=`
//! 4. [`check_conflicts`](View::check_conflicts): `Conflicts=` and `Replaces=`
//! 5. [`check_capacity`](View::check_capacity): `MaxPerMachine=` and reservations
//! 6. [`check_conditions`](View::check_conditions): whether systemd has skipped the unit there lately
//!
//! Placed units must keep fulfilling rules 1, 3 and 4. The others apply to new placements only. Rule 6
//! does not keep a unit from having a machine: it yields if no machine fulfils it.

use model::requirements::Peer;
use model::{FailedAttempt, MachineId, Refusal, Requirements, Resources};

use crate::placements::Placements;
use crate::snapshot::{MachineKey, Member, PatternKey, Snapshot, Unit, UnitKey};

/// The snapshot and the placements so far: all that feasibility and scores depend on.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) snapshot: &'a Snapshot,
    pub(crate) placements: &'a Placements,
}

impl<'a> View<'a> {
    /// Whether `machine` may run `unit`.
    pub(crate) fn check(self, unit: UnitKey, machine: MachineKey) -> Result<(), Refusal> {
        self.check_machine(unit, machine)?;
        self.check_placement(unit, machine)?;
        self.check_conditions(unit, machine)
    }

    /// Checks the machine's ID and metadata (rule 1).
    pub(crate) fn check_machine(self, unit: UnitKey, machine: MachineKey) -> Result<(), Refusal> {
        self.check_identity(unit, machine)?;
        let mut unmet = self.check_metadata(unit, machine);
        unmet.next().map_or(Ok(()), Err)
    }

    /// Checks the rest of rule 1 and rules 2 to 5, for a machine that has passed `check_machine`.
    pub(crate) fn check_placement(self, unit: UnitKey, machine: MachineKey) -> Result<(), Refusal> {
        self.check_acceptance(unit, machine)?;
        self.check_availability(unit, machine)?;
        self.check_peers(unit, machine, &[])?;
        self.check_volumes(unit, machine, &[])?;
        self.check_conflicts(unit, machine)?;
        self.check_capacity(unit, machine)
    }

    /// Checks `MachineID=`: the whole id or its first eight characters.
    pub(crate) fn check_identity(self, unit: UnitKey, machine: MachineKey) -> Result<(), Refusal> {
        let requirements = self.snapshot.units[unit].requirements();
        let id = &self.snapshot.machines[machine].id;
        match requirements.and_then(|requirements| requirements.other_machine_id(id)) {
            Some(required) => Err(Refusal::MachineIdMismatch(required.clone())),
            None => Ok(()),
        }
    }

    /// Whether the machine accepts the unit. A unit that is installed on the machine itself is
    /// never replaced, and a witness (a machine that only votes) takes only units with `MachineID=`.
    pub(crate) fn check_acceptance(
        self,
        unit: UnitKey,
        machine: MachineKey,
    ) -> Result<(), Refusal> {
        let requirements = self.snapshot.units[unit].requirements();
        if self.snapshot.machines[machine].is_witness()
            && requirements.is_none_or(|requirements| requirements.machine_id.is_none())
        {
            return Err(Refusal::Witness);
        }
        let name = &self.snapshot.units[unit].name;
        let own_units = self.snapshot.own_units.get(&machine);
        match own_units.and_then(|units| units.get(name)) {
            Some(origin) => Err(Refusal::OwnUnit(name.clone(), origin.clone())),
            None => Ok(()),
        }
    }

    /// `MachineMetadata=` and `Constraint=`: everything that the machine's metadata does not
    /// fulfil.
    pub(crate) fn check_metadata(
        self,
        unit: UnitKey,
        machine: MachineKey,
    ) -> impl Iterator<Item = Refusal> + 'a {
        let requirements = self.snapshot.units[unit].requirements();
        let member = &self.snapshot.machines[machine].member;
        // a lost machine has no metadata to check
        let is_lost = requirements.is_some() && member.is_none();
        let both = requirements.zip(member.as_ref());
        let missing = both.into_iter().flat_map(|(requirements, member)| {
            let selector = &requirements.selector;
            let missing = selector.missing_metadata(&member.metadata);
            let unmet = selector.unmet_constraints(&member.metadata);
            missing
                .map(Refusal::MissingMetadata)
                .chain(unmet.map(|constraint| Refusal::ConstraintUnmet(constraint.to_string())))
        });
        is_lost
            .then_some(Refusal::MachineLeaving)
            .into_iter()
            .chain(missing)
    }

    /// Whether the machine accepts the unit as a new placement (rule 2).
    ///
    /// Global units and units whose data is on the machine skip the last checks, such as the cordon.
    pub(crate) fn check_availability(
        self,
        unit: UnitKey,
        machine: MachineKey,
    ) -> Result<(), Refusal> {
        let has_its_data = self.snapshot.is_source(unit, machine);
        let unit = &self.snapshot.units[unit];
        let machine = &self.snapshot.machines[machine];
        let Some(requirements) = unit.requirements() else {
            return Err(Refusal::UnitFileMissing);
        };
        if let Some(constraint) = &requirements.oversized_constraint {
            return Err(Refusal::ConstraintTooLarge(constraint.clone()));
        }
        if let Some(option) = &requirements.unknown_option {
            return Err(Refusal::UnknownOption(option.clone()));
        }
        if !machine.is_member() || machine.is_leaving() {
            return Err(Refusal::MachineLeaving);
        }
        let member = machine.member.as_ref();
        if let Some(release) = member.and_then(|member| member.incompatible_release.as_ref()) {
            return Err(Refusal::IncompatibleRelease(release.clone()));
        }
        check_podman(requirements, member)?;
        check_addresses(requirements, member)?;
        if self.snapshot.unresponsive_machines.contains(&machine.id) {
            return Err(Refusal::MachineUnresponsive);
        }
        if unit.is_global() {
            return Ok(());
        }
        if !machine.unwritable_units.is_empty() {
            return Err(Refusal::UnitFilesUnwritable);
        }
        if has_its_data {
            return Ok(());
        }
        if let Some(problem) = member.and_then(|member| member.network_problem.as_ref()) {
            return Err(Refusal::NetworkBroken(problem.clone()));
        }
        if let Some(cordon) = machine.cordon() {
            return Err(Refusal::Cordoned(cordon.reason.clone()));
        }
        match self.recent_attempt(unit, &machine.id) {
            // an attempt with a condition was skipped, not failed: see `check_conditions`
            Some(attempt) if attempt.condition.is_empty() => {
                let limit = requirements.reschedule_after;
                Err(Refusal::FailedRepeatedly(limit.unwrap_or(attempt.count)))
            }
            _ => Ok(()),
        }
    }

    /// Refuses a machine on which systemd has lately skipped the unit for an unmet condition.
    pub(crate) fn check_conditions(
        self,
        unit: UnitKey,
        machine: MachineKey,
    ) -> Result<(), Refusal> {
        let unit = &self.snapshot.units[unit];
        let attempt = self.recent_attempt(unit, &self.snapshot.machines[machine].id);
        match attempt.filter(|attempt| !attempt.condition.is_empty()) {
            Some(attempt) => Err(Refusal::ConditionUnmet(attempt.condition.clone())),
            None => Ok(()),
        }
    }

    /// The attempt because of which a machine is not tried again yet.
    fn recent_attempt(self, unit: &'a Unit, machine: &MachineId) -> Option<&'a FailedAttempt> {
        let attempt = unit.attempt_since_start(machine)?;
        (self.snapshot.departures.now < attempt.retry_at()).then_some(attempt)
    }

    /// Checks `MachineOf=`: the named units are on the machine, or come with `companions`. A
    /// pattern needs one matching unit there, and with `all:` every matching unit. The unit itself
    /// never counts: web@1 with `MachineOf=all:web@*` needs web@2 and web@3, if there are three.
    pub(crate) fn check_peers(
        self,
        unit: UnitKey,
        machine: MachineKey,
        companions: &[UnitKey],
    ) -> Result<(), Refusal> {
        let has_peer = |pattern: PatternKey, peer: &Peer| {
            let is_matching = |unit: UnitKey| self.snapshot.units[unit].is_matched_by(pattern);
            let matches_itself = is_matching(unit);
            let counts_itself = matches_itself && self.placements.is_on(unit, machine);
            let placed = self.placements.matches(pattern, machine).matching as usize;
            let coming = companions
                .iter()
                .filter(|&&other| other != unit && is_matching(other));
            let present = placed - usize::from(counts_itself) + coming.count();
            let in_cluster =
                || self.snapshot.patterns[pattern].matching_units - usize::from(matches_itself);
            present > 0 && (!peer.all || present == in_cluster())
        };
        let mut peers = self.snapshot.units[unit].peers();
        let missing = peers.find(|&(pattern, peer)| {
            // a malformed pattern matches no unit
            !pattern.is_some_and(|pattern| has_peer(pattern, peer))
        });
        match missing {
            Some((_, peer)) => Err(Refusal::MissingPeer(peer.to_string())),
            None => Ok(()),
        }
    }

    /// Checks `Conflicts=` of either unit, and `Replaces=` of the units on the machine.
    pub(crate) fn check_conflicts(self, unit: UnitKey, machine: MachineKey) -> Result<(), Refusal> {
        let name = |unit: UnitKey| self.snapshot.units[unit].name.clone();
        if let Some(other) = self.conflicting_unit(unit, machine) {
            return Err(Refusal::Conflict(name(other)));
        }
        if let Some(other) = self.replacing_unit(unit, machine) {
            return Err(Refusal::Replaced(name(other)));
        }
        Ok(())
    }

    /// Whether a unit on the machine conflicts. Cheaper than finding out which.
    pub(crate) fn has_conflict(self, unit: UnitKey, machine: MachineKey) -> bool {
        let Some(spec) = &self.snapshot.units[unit].spec else {
            return false;
        };
        let matches = |pattern: PatternKey| self.placements.matches(pattern, machine);
        // Both directions count: a pattern of this unit matches a unit there, or a unit there has a
        // pattern in `Conflicts=` that matches this unit.
        let mut conflicts = spec.conflicts.iter();
        let mut matched_by = spec.matched_by.iter();
        conflicts.any(|&pattern| matches(pattern).matching > 0)
            || matched_by.any(|&pattern| matches(pattern).conflicting > 0)
    }

    /// Whether no unit of a group conflicts with another one, or replaces it.
    pub(crate) fn are_compatible(self, group: &[UnitKey]) -> bool {
        let units = &self.snapshot.units;
        let excludes = |one: UnitKey, other: UnitKey| {
            let specs = units[one].spec.as_ref().zip(units[other].spec.as_ref());
            specs.is_some_and(|(one, other)| has_common(&one.conflicts, &other.matched_by))
                || self.snapshot.replaces(one, other)
        };
        group.iter().all(|&one| {
            group
                .iter()
                .all(|&other| one == other || !excludes(one, other))
        })
    }

    /// The first unit by name that conflicts with `unit`, which is not on the machine yet.
    fn conflicting_unit(self, unit: UnitKey, machine: MachineKey) -> Option<UnitKey> {
        if !self.has_conflict(unit, machine) {
            return None;
        }
        let conflicting = self.conflicting_units(unit, machine);
        conflicting.min_by_key(|&other| &self.snapshot.units[other].name)
    }

    /// All units on the machine that conflict with `unit`, which is not there yet.
    pub(crate) fn conflicting_units(
        self,
        unit: UnitKey,
        machine: MachineKey,
    ) -> impl Iterator<Item = UnitKey> + 'a {
        let units = &self.snapshot.units;
        self.placements.units_on(machine).filter(move |&other| {
            let specs = units[unit].spec.as_ref().zip(units[other].spec.as_ref());
            specs.is_some_and(|(spec, other)| {
                has_common(&spec.conflicts, &other.matched_by)
                    || has_common(&other.conflicts, &spec.matched_by)
            })
        })
    }

    /// The first unit by name on the machine that replaces `unit`.
    pub(crate) fn replacing_unit(self, unit: UnitKey, machine: MachineKey) -> Option<UnitKey> {
        let units = &self.snapshot.units;
        let mut matched_by = units[unit].spec.as_ref()?.matched_by.iter();
        if !matched_by.any(|&pattern| self.placements.matches(pattern, machine).replacing > 0) {
            return None;
        }
        self.placements
            .units_on(machine)
            .filter(|&other| self.snapshot.replaces(other, unit))
            .min_by_key(|&other| &units[other].name)
    }

    /// Checks `MaxPerMachine=` and reservations. Placed units do not lose their machine for them.
    pub(crate) fn check_capacity(self, unit: UnitKey, machine: MachineKey) -> Result<(), Refusal> {
        self.check_max_per_machine(unit, machine, 0)?;
        let spec = &self.snapshot.units[unit].spec;
        let reservation = spec.as_ref().map(|spec| spec.reservation());
        self.check_reservation(reservation.unwrap_or_default(), machine)
    }

    /// Checks `MaxPerMachine=`, when `companions` other instances come to the machine as well.
    pub(crate) fn check_max_per_machine(
        self,
        unit: UnitKey,
        machine: MachineKey,
        companions: usize,
    ) -> Result<(), Refusal> {
        let unit = &self.snapshot.units[unit];
        let siblings = unit.spec.as_ref().and_then(|spec| spec.siblings);
        let max = unit
            .requirements()
            .and_then(|requirements| requirements.max_per_machine);
        let Some((siblings, max)) = siblings.zip(max) else {
            return Ok(());
        };
        let instances = self.placements.matches(siblings, machine).matching as usize + companions;
        if instances >= max as usize {
            Err(Refusal::MaxPerMachineReached(max))
        } else {
            Ok(())
        }
    }

    /// Whether the machine has room for a reservation. An unknown capacity (0) counts as unlimited.
    pub(crate) fn check_reservation(
        self,
        reservation: Resources,
        machine: MachineKey,
    ) -> Result<(), Refusal> {
        let member = self.snapshot.machines[machine].member.as_ref();
        let Some(member) = member.filter(|_| !reservation.is_zero()) else {
            return Ok(());
        };
        let total = self.placements.reserved(machine).plus(reservation);
        let exceeds = |reserved: u64, total: u64, capacity: u64| {
            reserved > 0 && capacity > 0 && total > capacity
        };
        let capacity = member.capacity;
        let is_insufficient = exceeds(reservation.memory, total.memory, capacity.memory)
            || exceeds(reservation.cpu, total.cpu, capacity.cpu);
        if is_insufficient {
            Err(Refusal::InsufficientResources(reservation))
        } else {
            Ok(())
        }
    }
}

/// `Address=`: the machine has an interface with a carrier for each address. A placed unit does not
/// lose its machine by this rule: `disrupt` moves it if the loss lasts and another machine is feasible.
pub(crate) fn check_addresses(
    requirements: &Requirements,
    member: Option<&Member>,
) -> Result<(), Refusal> {
    let Some(member) = member.filter(|_| !requirements.addresses.is_empty()) else {
        return Ok(());
    };
    let (networks, disconnected) = (&member.networks, &member.disconnected_networks);
    let mut addresses = requirements.addresses.iter();
    addresses.try_for_each(|address| address.interface_in(networks, disconnected).map(drop))
}

/// Checks that the machine's podman understands the unit's Quadlet.
fn check_podman(requirements: &Requirements, member: Option<&Member>) -> Result<(), Refusal> {
    match requirements.podman.zip(member) {
        Some((required, member)) if member.podman.is_none_or(|version| version < required) => {
            Err(Refusal::NoPodman(required, member.podman))
        }
        _ => Ok(()),
    }
}

fn has_common(some: &[PatternKey], others: &[PatternKey]) -> bool {
    some.iter().any(|pattern| others.contains(pattern))
}
