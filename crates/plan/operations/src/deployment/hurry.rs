//! Lets a group of services begin early while clients are [locked out](crate::lockout).
//!
//! Normally `web` waits until `db` has run for its settle time. If `db` has got a new password, the
//! old `web` cannot log in meanwhile, so it begins ("overtakes") as soon as `db` is ready. The
//! credential ties both groups, so a failure rolls them back together.

use std::collections::BTreeSet;
use std::time::Duration;

use model::deployment::{DeployedUnit, GroupState};

use super::run::Run;
use crate::lockout::is_locked_out;
use crate::observe::Verdict;

/// Time for a service without a health check to open its port.
const START_TIME: Duration = Duration::from_secs(1);

impl Run<'_, '_> {
    /// The groups that are ready but have not settled, and that are tied to a waiting group with a
    /// locked-out client.
    pub(super) fn groups_to_overtake(&mut self) -> BTreeSet<usize> {
        let (layout, content) = (self.layout, &self.layout.content);
        if self.deployment.canary || !layout.sets_credential {
            return BTreeSet::new();
        }
        let states = &self.deployment.groups;
        let groups_in = |state| (0..states.len()).filter(move |group| states[*group] == state);
        let is_client = |unit: &DeployedUnit| {
            unit.before
                .iter()
                .any(|before| is_locked_out(self.cluster, &unit.name, before.hash, unit.hash))
        };
        let clients =
            groups_in(GroupState::Waiting).filter(|group| layout.units(*group).any(is_client));
        let ties = BTreeSet::from_iter(clients.map(|group| content.groups[group].tie));
        let mut groups = BTreeSet::from_iter(groups_in(GroupState::Checking));
        groups.retain(|group| {
            // count instead of using `all`, so that the timers of all units run from the start
            ties.contains(&content.groups[*group].tie)
                && layout
                    .units(*group)
                    .filter(|unit| !self.has_started(unit))
                    .count()
                    == 0
        });
        groups
    }

    /// Whether a failure of the `earlier` group would undo all that `group` changes.
    pub(super) fn may_overtake(&self, group: usize, earlier: usize) -> bool {
        let groups = &self.layout.content.groups;
        groups[group].tie == groups[earlier].tie || self.layout.units(group).next().is_none()
    }

    /// Whether a unit is ready with its new version. Without a health check, it must have run for
    /// [`START_TIME`].
    fn has_started(&mut self, planned: &DeployedUnit) -> bool {
        let unit = self.cluster.units.get(&planned.name);
        unit.filter(|unit| unit.hash == planned.hash)
            .is_some_and(|unit| {
                let has_check = unit
                    .requirements
                    .iter()
                    .any(|requirements| requirements.health_check.is_some());
                let time = if has_check {
                    Duration::ZERO
                } else {
                    START_TIME
                };
                self.observer.judge(unit, time) == Verdict::Healthy
            })
    }
}
