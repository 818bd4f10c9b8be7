//! Whether a machine has the programs, files and users that a unit needs, by the machine's own checks.
//!
//! A machine that lacks one is the last resort of a pending unit, and no destination of a move.
//!
//! A need is *certain* if the unit is known to fail without it. It is *disproved* if the unit has
//! started successfully on a machine that lacked it.

use std::net::Ipv4Addr;

use model::Refusal;
use model::condition::{Need, Subject};
use model::requirements::ANY_AUTO_PORT;
use unitfile::UnitType;

use crate::feasible::View;
use crate::pass::Pass;
use crate::score::Failures;
use crate::snapshot::{MachineKey, Snapshot, UnitKey, UnusablePort, WorkingCopy};

impl Snapshot {
    fn needs_of(&self, unit: UnitKey) -> &[Need] {
        self.units[unit]
            .requirements()
            .map_or(&[], |requirements| &requirements.needs)
    }

    /// The needs of a unit that a machine has not found, including the uncertain ones. As in
    /// [`model::Cluster::lack`], disproved needs do not count, nor do the cluster's own units and
    /// paths in managed volumes.
    pub(crate) fn unmet_needs(
        &self,
        unit: UnitKey,
        machine: MachineKey,
    ) -> impl Iterator<Item = &Need> {
        self.needs_of(unit).iter().filter(move |need| {
            self.machines[machine].missing.contains_key(&need.subject)
                && !self.is_need_disproved(unit, &need.subject)
                && !self.supplies(&need.subject)
        })
    }

    /// Whether the unit works on a machine that already lacked the subject at the unit's start. If
    /// `web` started at 10:00 and its program was deleted at 11:00, that disproves nothing.
    fn is_need_disproved(&self, unit: UnitKey, subject: &Subject) -> bool {
        let Some(WorkingCopy { machine, since }) = self.units[unit].works_on else {
            return false;
        };
        let had_until = self.machines[machine].missing.get(subject);
        had_until.is_some_and(|until| *until < since)
    }

    /// Whether the subject is one of the cluster's units, or a path in a managed volume.
    fn supplies(&self, subject: &Subject) -> bool {
        let has_record = |unit| self.units[unit].record.is_some();
        matches!(subject, Subject::Unit(name) if self.units.find(name.as_str()).is_some_and(has_record))
            || self.volumes.records.contain(subject)
    }

    /// What a machine lacks, so that the unit would fail there. An uncertain need counts once the unit
    /// has failed on a machine without it.
    fn lack(&self, unit: UnitKey, machine: MachineKey) -> Option<&Subject> {
        let entry = &self.units[unit];
        let has_failed_without = |subject| {
            let tried = entry
                .failed_attempts
                .keys()
                .filter(|id| entry.attempt_since_start(id).is_some());
            tried
                .filter_map(|id| self.machines.find(id))
                .any(|other| self.machines[other].missing.contains_key(subject))
        };
        let mut unmet = self.unmet_needs(unit, machine);
        let need = unmet.find(|need| need.is_certain || has_failed_without(&need.subject))?;
        Some(&need.subject)
    }

    /// What would fail if the unit came to a machine: the unit, one of its ports, or a *follower*,
    /// which names the unit in `MachineOf=`.
    pub(crate) fn failures_on(&self, unit: UnitKey, machine: MachineKey) -> Failures {
        let is_port_unusable = self.unusable_ports_of(unit, machine).next().is_some();
        if self.machines[machine].missing.is_empty() {
            return Failures {
                unit: false,
                port_or_follower: is_port_unusable,
            };
        }
        let patterns = self.units[unit]
            .spec
            .iter()
            .flat_map(|spec| &spec.matched_by);
        let mut followers = patterns.flat_map(|&pattern| &self.patterns[pattern].followers);
        let would_fail = |&unit: &UnitKey| self.lack(unit, machine).is_some();
        Failures {
            unit: would_fail(&unit),
            port_or_follower: is_port_unusable || followers.any(would_fail),
        }
    }

    /// The unit's ports that are taken or blocked at a machine's address. A unit with `Address=`
    /// has none. The check of `ANY_AUTO_PORT` stands for all automatic ports.
    fn unusable_ports_of(
        &self,
        unit: UnitKey,
        machine: MachineKey,
    ) -> impl Iterator<Item = &UnusablePort> {
        let requirements = self.units[unit]
            .requirements()
            .filter(|unit| unit.addresses.is_empty());
        let uses = move |number| {
            requirements.is_some_and(|unit| {
                unit.ports.iter().any(|port| port.number == number)
                    || (number == ANY_AUTO_PORT && !unit.auto_ports.is_empty())
            })
        };
        let ip = self.machines[machine].address;
        self.unusable_ports
            .iter()
            .filter(move |port| Some(port.address.ip()) == ip && uses(port.address.port()))
    }

    /// Whether a failed service may move. It stays with data that would not follow it, and beside a
    /// working service that it follows.
    pub(crate) fn may_leave_after_failure(&self, unit: UnitKey, group: &[UnitKey]) -> bool {
        let must_stay = group
            .iter()
            .map(|&member| &self.units[member])
            .any(|member| {
                let has_immovable_data = member.requirements().is_some_and(|requirements| {
                    requirements.sticky
                        || requirements
                            .local_volumes()
                            .iter()
                            .any(|name| !self.mode_of(name).is_managed())
                });
                let is_working_service =
                    member.works_on.is_some() && member.name.unit_type() == UnitType::Service;
                has_immovable_data || (is_working_service && self.units[unit].has_peers())
            });
        !must_stay
    }
}

impl View<'_> {
    /// Refuses a move to a machine that lacks a need of the unit. The move is allowed if the unit
    /// works nowhere and could not start on its own machine either, because it then has nothing to
    /// lose.
    pub(crate) fn check_needs(self, unit: UnitKey, machine: MachineKey) -> Result<(), Refusal> {
        let snapshot = self.snapshot;
        let Some(subject) = snapshot.lack(unit, machine) else {
            return Ok(());
        };
        let could_start = |own| snapshot.lack(unit, own).is_none();
        if snapshot.units[unit].works_on.is_some()
            || self.placements.machine_of(unit).is_some_and(could_start)
        {
            return Err(Refusal::Lacks(subject.clone()));
        }
        Ok(())
    }

    /// Refuses a machine on which a program outside of the cluster has taken a port of the unit.
    ///
    /// A port counts only if the moving group listens on it. Otherwise the unit announces the port
    /// of a program that it expects there. A port behind a firewall is accepted, because the
    /// firewall may admit the unit's clients.
    pub(crate) fn check_foreign_ports(
        self,
        unit: UnitKey,
        group: &[UnitKey],
        machine: MachineKey,
    ) -> Result<(), Refusal> {
        let taken = self
            .snapshot
            .unusable_ports_of(unit, machine)
            .filter(|port| port.is_taken && port.address.port() != ANY_AUTO_PORT)
            .map(|port| port.address.port())
            .filter(|&port| group.iter().any(|&member| self.listens_on(member, port)));
        let Some(port) = taken.min() else {
            return Ok(());
        };
        let is_taken_by_unit = self.is_port_taken(unit, machine);
        if is_taken_by_unit {
            return Ok(());
        }
        // leave the address out, so that a message can count the equal refusals of several machines
        let network_path = Subject::Path((Ipv4Addr::UNSPECIFIED, port).into());
        Err(Refusal::Lacks(network_path))
    }

    /// Whether the unit's present machine has seen it listen on a port.
    fn listens_on(self, unit: UnitKey, port: u16) -> bool {
        let name = self.snapshot.units[unit].name.as_str();
        self.placements.machine_of(unit).is_some_and(|machine| {
            let mut listeners = self.snapshot.machines[machine].listeners.iter();
            listeners.any(|subject| subject.listener_on(port) == Some(name))
        })
    }

    /// For a service that has failed: a machine with a need or a free port that its own machine lacks.
    pub(crate) fn better_equipped_machine(
        self,
        unit: UnitKey,
        from: MachineKey,
    ) -> Option<(MachineKey, Refusal)> {
        self.machine_with_need(unit, from)
            .or_else(|| self.former_machine_with_free_port(unit, from))
    }

    /// For a service that has failed on a machine which lacks one of its needs: a machine that has this
    /// need. The last choice is the machine from which a drain has taken the service.
    fn machine_with_need(self, unit: UnitKey, from: MachineKey) -> Option<(MachineKey, Refusal)> {
        let (snapshot, machines) = (self.snapshot, &self.snapshot.machines);
        let unmet_on = |machine| {
            snapshot
                .unmet_needs(unit, machine)
                .map(|need| &need.subject)
        };
        if !snapshot.failed_services.contains(&unit) || unmet_on(from).next().is_none() {
            return None;
        }
        let group = self.affinity_group_of(unit, from);
        if !snapshot.may_leave_after_failure(unit, &group) {
            return None;
        }
        let gained_need = |machine: MachineKey| {
            unmet_on(from).find(|subject| machines[machine].present.contains(*subject))
        };
        // A move either ends a lack that is known to be fatal, or leaves fewer needs unmet. So the
        // service does not go back and forth.
        let is_better = |machine| {
            gained_need(machine).is_some()
                && snapshot.lack(unit, machine).is_none()
                && (snapshot.lack(unit, from).is_some()
                    || unmet_on(machine).count() < unmet_on(from).count())
        };
        let best = self.best_machine_where(self.leading_unit(&group)?, |machine| {
            is_better(machine) && self.check_destination(&group, machine).is_ok()
        });
        let earlier = snapshot.units[unit]
            .ran_on
            .iter()
            .filter_map(|id| machines.find(id));
        let mut drained = earlier.filter(|&machine| {
            let cordon = machines[machine].cordon();
            cordon.is_some_and(|cordon| cordon.drain.is_some()) && !snapshot.is_drained(machine)
        });
        let to = best.or_else(|| {
            drained.find(|&machine| {
                is_better(machine) && self.check_group_despite_cordon(&group, machine).is_ok()
            })
        })?;
        Some((to, Refusal::Lacks(gained_need(to)?.clone())))
    }
}

impl Pass<'_> {
    /// Whether a machine is still checking a certain need of these units, for example because it
    /// has just joined. A planned move waits for the result, except in a simulation
    /// (`ignores_budget`).
    pub(crate) fn is_checking(&self, group: &[UnitKey], machine: MachineKey) -> bool {
        let mut needs = group.iter().flat_map(|&unit| self.snapshot.needs_of(unit));
        needs.any(|need| {
            need.is_certain
                && !self.ignores_budget
                && self
                    .cluster
                    .is_checking(&self.snapshot.machines[machine].id, &need.subject)
        })
    }
}
