//! Two applications whose directories have the same name, and thus the same set.

use std::collections::BTreeSet;

use api_types::warning::{Warning, WarningKind};
use deployment_plan::{Effect, Plan};
use model::deployment::{Action, DeployedUnit};
use model::text::shell_word;
use model::{Cluster, Requirements};

/// Returns a warning if a set was applied from another path, and the plan does not look like an update.
///
/// For example, `shop/deploy` and `blog/deploy` both name the set `deploy`. A directory that has all
/// units of the set counts as a second checkout if it keeps one of the set's domains. If either has
/// no domain, one unit must be unchanged. A directory with none of the set's units is refused
/// elsewhere.
pub(crate) fn other_directory(plan: &Plan, cluster: &Cluster) -> Option<Warning> {
    let latest = cluster.sets.get(&plan.set)?.latest()?;
    let (earlier, present) = (&latest.directory, &plan.deployment.directory);
    let is_other = !earlier.is_empty() && !present.is_empty() && earlier != present;
    if plan.effect != Effect::Record || !is_other {
        return None;
    }
    let has = |action| plan.content.units.iter().any(|unit| unit.action == action);
    let lacks_units = has(Action::Remove) || has(Action::Keep);
    let is_update = !lacks_units && keeps_domain(plan, cluster).unwrap_or_else(|| keeps_unit(plan));
    (!is_update).then(|| {
        let set = shell_word(&plan.set);
        WarningKind::OtherDirectory.says(format!(
            "the set {set} was applied from {earlier:?}, not from {present:?}. If this is the same \
             application, confirm that with \"--set {set}\". Another one needs its own names for the \
             set and the units: \"fleetctl convert . deploy/NAME\" or --namespace NAME gives it \
             both. \"fleetctl undo --set {set} --to {}\" brings the earlier units back.",
            latest.number
        ))
    })
}

/// Whether a unit is unchanged. If the set has a project, one of its processes must be: two projects
/// may have the same cache or database.
fn keeps_unit(plan: &Plan) -> bool {
    let has_project = |unit: &&DeployedUnit| {
        let file = plan.files.get(&unit.hash);
        file.is_some_and(|file| model::files::project(file).is_some())
    };
    let units = || plan.content.units.iter();
    let is_project = units().any(|unit| has_project(&unit));
    let mut witnesses = units().filter(|unit| !is_project || has_project(unit));
    witnesses.any(|unit| unit.action == Action::Unchanged)
}

/// Whether the set keeps one of its domains. `None` if it has none before or after the deployment.
fn keeps_domain(plan: &Plan, cluster: &Cluster) -> Option<bool> {
    let (mut before, mut after) = (BTreeSet::new(), BTreeSet::new());
    for unit in &plan.content.units {
        let stored = cluster.units.get(&unit.name);
        if let Some(options) = stored.and_then(|stored| stored.requirements.as_deref()) {
            before.extend(&options.domains);
        }
        if let Some(file) = plan.files.get(&unit.hash) {
            after.extend(Requirements::from_unit_file(&unit.name, file).domains);
        }
    }
    (!before.is_empty() && !after.is_empty()).then(|| after.iter().any(|it| before.contains(it)))
}
