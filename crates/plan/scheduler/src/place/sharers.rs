//! Finds one machine for the pending units of a volume. Placed one by one, the first could take a
//! machine that refuses the others, and would bind them to it.

use model::graph::reachable;

use crate::disrupt::AffinityGroup;
use crate::feasible::View;
use crate::snapshot::{MachineKey, UnitKey};

impl View<'_> {
    /// Returns the pending units that are tied to `unit` by a volume, and the best machine for
    /// them. If no machine fits all, the group shrinks to the units whose `VolumeMode=` makes the
    /// volume managed, and the units that these follow.
    pub(super) fn place_for_sharers(self, unit: UnitKey) -> Option<(AffinityGroup, MachineKey)> {
        let snapshot = self.snapshot;
        let has_pending_sharer = snapshot
            .sharers(unit)
            .any(|other| !self.placements.is_placed(other));
        if !has_pending_sharer {
            return None;
        }
        let all = self.pending_group_of(unit);
        let managers = all
            .iter()
            .copied()
            .filter(|member| snapshot.volumes.managed_units.contains(member));
        let peers = |member| {
            all.iter()
                .copied()
                .filter(move |&peer| snapshot.follows(member, peer))
        };
        let essential = snapshot.units.sorted_by_name(reachable(managers, peers));
        [all, essential].into_iter().find_map(|group| {
            let machine = self.best_machine_for_pending(&group)?;
            Some((group, machine))
        })
    }

    fn best_machine_for_pending(self, group: &[UnitKey]) -> Option<MachineKey> {
        let leading = self
            .leading_unit(group)
            .filter(|_| self.are_compatible(group))?;
        let fits = |machine: MachineKey| self.check_group(group, machine).is_ok();
        let requested = group
            .iter()
            .find_map(|member| self.snapshot.move_requests.get(member));
        let requested = requested.and_then(|id| self.snapshot.machines.find(id));
        let with_data = self.snapshot.machines_with_data(leading).into_iter();
        requested
            .filter(|&machine| fits(machine))
            .or_else(|| {
                with_data
                    .filter(|&machine| fits(machine))
                    .min_by_key(|&machine| self.score(leading, machine))
            })
            .or_else(|| self.best_machine_where(leading, fits))
    }
}
