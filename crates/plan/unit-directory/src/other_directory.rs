//! Two applications whose directories have the same name, and thus the same set.

use api_types::warning::{Warning, WarningKind};
use deployment_plan::{Effect, Plan};
use model::Cluster;
use model::deployment::Action;
use model::text::shell_word;

/// Returns a warning if a set was applied from another path, and the plan does not look like an update.
///
/// For example, `shop/deploy` and `blog/deploy` both name the set `deploy`. A directory that has all
/// units of the set, at least one of them unchanged, counts as a second checkout. A directory with
/// none of the set's units is refused elsewhere.
pub(crate) fn other_directory(plan: &Plan, cluster: &Cluster) -> Option<Warning> {
    let latest = cluster.sets.get(&plan.set)?.latest()?;
    let (earlier, present) = (&latest.directory, &plan.deployment.directory);
    let has = |action| plan.content.units.iter().any(|unit| unit.action == action);
    let lacks_units = has(Action::Remove) || has(Action::Keep);
    let is_update = has(Action::Unchanged) && !lacks_units;
    let is_other = !earlier.is_empty() && !present.is_empty() && earlier != present;
    (plan.effect == Effect::Record && is_other && !is_update).then(|| {
        let set = shell_word(&plan.set);
        WarningKind::OtherDirectory.says(format!(
            "the set {set} was applied from {earlier:?}, not from {present:?}. Another \
             application needs its own name with --set; \"fleetctl undo --set {set} --to {}\" brings \
             the earlier one back. \"--set {set}\" confirms that it is the same.",
            latest.number
        ))
    })
}
