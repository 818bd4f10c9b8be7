//! Keeps units with an equal `Port=` on different machines.
//!
//! A taken port makes no machine infeasible: `Port=` is only a declaration, and the units may bind
//! different addresses. Such a machine has the worst score, and a drain or rebalance avoids it.

use model::Refusal;

use crate::feasible::View;
use crate::snapshot::{MachineKey, UnitKey};

impl View<'_> {
    /// Whether another unit on the machine has a port of this one.
    pub(crate) fn is_port_taken(self, unit: UnitKey, machine: MachineKey) -> bool {
        self.port_holders(unit, machine).next().is_some()
    }

    /// The unit that keeps a planned move of `unit` off a machine. A unit that shares a port on its
    /// present machine, as with `SO_REUSEPORT`, may share it on the next one.
    pub(crate) fn port_holder_in_move(self, unit: UnitKey, to: MachineKey) -> Option<UnitKey> {
        let from = self.placements.machine_of(unit)?;
        if !self.is_port_taken(unit, to) || self.is_port_taken(unit, from) {
            return None;
        }
        let units = &self.snapshot.units;
        let mut holders = Vec::from_iter(self.port_holders(unit, to));
        if self.may_try_sharing_port(unit, from)
            && let Some(template) = units[unit].name.template()
        {
            holders.retain(|&other| units[other].name.template().as_ref() != Some(&template));
        }
        holders.into_iter().min_by_key(|&other| &units[other].name)
    }

    /// Whether a unit that leaves `from` may move beside another instance of its template.
    ///
    /// Instances of one template may be designed to share the port, and only a start shows that. So
    /// a drain may move `web@1` beside `web@2` if all of these hold:
    ///
    /// - The drain has no grace period. With a grace period, as in a reboot, `web@1` can wait for
    ///   its machine.
    /// - `web@1` has no failed attempt on any machine since its latest start request.
    /// - `web@1` may move away again if it fails there.
    fn may_try_sharing_port(self, unit: UnitKey, from: MachineKey) -> bool {
        let units = &self.snapshot.units;
        let cordon = self.snapshot.machines[from].cordon();
        let must_leave =
            cordon.is_some_and(|cordon| cordon.drain.is_some() && cordon.grace.is_zero());
        let mut attempted_on = units[unit].failed_attempts.keys();
        let has_failed = attempted_on.any(|id| units[unit].attempt_since_start(id).is_some());
        if !must_leave || has_failed {
            return false;
        }
        let group = self.affinity_group_of(unit, from);
        self.snapshot.may_leave_after_failure(unit, &group)
    }

    /// Finds a way back for a service that keeps failing on `from` beside another unit with its
    /// port. Returns a machine on which it ran before and its ports are free, and the reason for
    /// the move. That machine may be cordoned, but not drained.
    pub(crate) fn former_machine_with_free_port(
        self,
        unit: UnitKey,
        from: MachineKey,
    ) -> Option<(MachineKey, Refusal)> {
        let (units, machines) = (&self.snapshot.units, &self.snapshot.machines);
        if !units[unit].keeps_failing || units[unit].ran_on.is_empty() {
            return None;
        }
        let holder = self
            .port_holders(unit, from)
            .map(|key| &units[key].name)
            .min()?;
        let group = self.affinity_group_of(unit, from);
        let mut former = units[unit].ran_on.iter().filter_map(|id| machines.find(id));
        let to = former.find(|&machine| {
            machines[machine].is_member()
                && !self.snapshot.is_drained(machine)
                && !self.is_port_taken(unit, machine)
                && self.check_group_despite_cordon(&group, machine).is_ok()
        })?;
        let may_leave = self.snapshot.may_leave_after_failure(unit, &group);
        may_leave.then(|| (to, Refusal::PortTaken(holder.clone())))
    }

    /// The other units on a machine that have a port of `unit`, and may bind the same address.
    fn port_holders(self, unit: UnitKey, machine: MachineKey) -> impl Iterator<Item = UnitKey> {
        let units = &self.snapshot.units;
        units[unit].requirements().into_iter().flat_map(move |own| {
            let ports = own.ports.iter();
            ports
                .flat_map(move |port| self.placements.units_with_port(machine, port.number))
                .filter(move |&other| {
                    let theirs = units[other].requirements();
                    other != unit && theirs.is_some_and(|theirs| own.may_share_address(theirs))
                })
        })
    }
}
