//! What a request takes over from the deployment that it replaces.
//!
//! Two requests in a row have the same effect whether or not the first one has ended. The second one
//! therefore continues the changes of the first that it does not mention, unless it prunes.
//!
//! For example, one request updates `db` and `web`, and a second one names only `web`. The second
//! deployment then also completes the update of `db`. It has *inherited* `db`: a rollback returns to
//! the version from before the first request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::Cluster;
use model::deployment::{Content, CredentialAction, DeployedUnit, Deployment, GroupState};
use unitfile::UnitName;

use crate::{DesiredUnit, Request};

/// Returns the request with the changes that a deployment in progress has not completed or given up.
pub(crate) fn continued(
    cluster: &Cluster,
    request: &Request,
    (deployment, content): (&Deployment, &Content),
) -> Request {
    let mut merged = request.clone();
    let is_doomed = doomed_groups(deployment, content);
    let unfinished = unfinished_units((deployment, content));
    let is_mentioned = |name: &UnitName| {
        request.units.contains_key(name)
            || name
                .template()
                .is_some_and(|template| request.units.contains_key(&template))
    };
    for unit in content
        .units
        .iter()
        .filter(|unit| !is_mentioned(&unit.name))
    {
        let group = deployment.group_of(unit);
        let is_given_up = group.is_some_and(|group| is_doomed.get(group) == Some(&true));
        let group_state = group.map(|group| deployment.group_state(group));
        let is_outstanding =
            group_state == Some(GroupState::Waiting) || unfinished.contains_key(&unit.name);
        if unit.action.is_removal() {
            if deployment.removes(unit) {
                merged.removals.insert(unit.name.clone());
            }
        } else if is_given_up {
            // complete the rollback of a unit that the replaced deployment has added
            if group_state == Some(GroupState::Withdrawing) && unit.before.is_none() {
                merged.removals.insert(unit.name.clone());
            }
        } else if unit.action.is_change()
            && is_outstanding
            && let Some(stored) = cluster.files.get(&unit.hash)
        {
            let file = Arc::clone(&stored.file);
            // an instance that was started by hand keeps its state, and stays outside the set
            let state = (!unit.outside).then_some(unit.state);
            merged
                .units
                .insert(unit.name.clone(), DesiredUnit { file, state });
            // keep the pause at the canaries: only a request that names a unit promotes it
            merged.canary |= deployment.canary;
        }
    }
    if deployment.failures.is_empty() {
        continue_credentials(&mut merged, content);
    }
    merged
}

/// Adds the credentials that the replaced deployment sets, except those in the request's directory.
fn continue_credentials(request: &mut Request, replaced: &Content) {
    let own: BTreeSet<&String> = request.own_credentials.iter().collect();
    for credential in &replaced.credentials {
        if credential.action == CredentialAction::Set && !own.contains(&credential.name) {
            request
                .credentials
                .retain(|other| other.name != credential.name);
            request.credentials.push(credential.clone());
        }
    }
}

/// For each group, whether it or an earlier one will not succeed.
fn doomed_groups(deployment: &Deployment, content: &Content) -> Vec<bool> {
    let mut is_doomed: Vec<bool> = Vec::new();
    for (index, group) in content.groups.iter().enumerate() {
        let follows_failure = group.after.iter().any(|earlier| is_doomed[*earlier]);
        is_doomed.push(follows_failure || deployment.group_state(index).is_unsuccessful());
    }
    is_doomed
}

/// The units that a deployment in progress may have changed, and may still roll back. Groups with
/// the same `tie` are rolled back together, so a group is unfinished until all groups of its tie
/// have ended.
pub(crate) fn unfinished_units<'a>(
    (deployment, content): (&Deployment, &'a Content),
) -> BTreeMap<&'a UnitName, &'a DeployedUnit> {
    if !deployment.phase.is_active() {
        return BTreeMap::new();
    }
    let is_open = |index: usize| match deployment.group_state(index) {
        // a skipped group is still open, because the leader may not have restored its inherited
        // units yet
        GroupState::Skipped => true,
        state => !state.has_ended(),
    };
    let groups = content.groups.iter().enumerate();
    let open_ties: BTreeSet<usize> = groups
        .filter(|(index, _)| is_open(*index))
        .map(|(_, group)| group.tie)
        .collect();
    let is_unfinished = |unit: &&DeployedUnit| {
        let Some(group) = deployment.group_of(unit) else {
            return unit.inherited;
        };
        let state = deployment.group_state(group);
        let has_begun = !matches!(state, GroupState::Waiting | GroupState::Skipped);
        let tie = content.groups.get(group).map(|group| group.tie);
        let may_roll_back = tie.is_some_and(|tie| open_ties.contains(&tie));
        let may_have_changed = has_begun || unit.inherited || unit.before.is_none();
        may_have_changed && may_roll_back
    };
    let units = content.units.iter().filter(is_unfinished);
    units.map(|unit| (&unit.name, unit)).collect()
}
