//! The end of a deployment: units are removed, and credentials set or deleted.

use std::collections::BTreeSet;

use model::credentials::used_credentials;
use model::deployment::{CredentialAction, DeployedCredential, DeployedUnit};
use model::{DesiredState, Kind, Unit};
use unitfile::{Hash, UnitName, UnitType};

use super::run::Run;

/// The names of credentials, each with the version that a unit file asks for.
type Uses = BTreeSet<(String, Option<String>)>;

/// Whether any version of a credential is used.
fn has_any_version(uses: &Uses, name: &str) -> bool {
    // `None` sorts before all versions
    let first = uses.range((name.to_owned(), None)..).next();
    first.is_some_and(|(used, _)| used == name)
}

impl Run<'_, '_> {
    /// Destroys the units that the set no longer has. Returns whether they have stopped.
    pub(super) fn prune(&mut self) -> bool {
        let removals = self.layout.removals();
        let removals: Vec<_> = removals
            .filter(|unit| self.deployment.removes(unit))
            .collect();
        if !self.end_jobs(&removals) {
            return false;
        }
        let mut is_complete = true;
        for unit in removals {
            is_complete &= self.destroy(&unit.name);
        }
        is_complete
    }

    /// Stops the timers among these units. Returns whether no job among them runs any more. Until
    /// then none of the units is destroyed, because a job may need the others, as a backup needs
    /// its database.
    fn end_jobs(&mut self, removals: &[&DeployedUnit]) -> bool {
        let records = removals.iter();
        let records = records.filter_map(|unit| self.cluster.units.get(&unit.name));
        let units: Vec<&Unit> = records.filter(|unit| self.owns(unit)).collect();
        let mut is_complete = true;
        let mut of_timers: BTreeSet<UnitName> = BTreeSet::new();
        for timer in units
            .iter()
            .filter(|unit| unit.name.unit_type() == UnitType::Timer)
        {
            let kind = self
                .file(timer.hash)
                .map(|file| Kind::of(&timer.name, file));
            of_timers.extend(kind.as_ref().and_then(Kind::activated_unit).cloned());
            let is_recorded = self.set_desired(timer, timer.desired.min(DesiredState::Loaded));
            is_complete &= is_recorded && !self.observer.may_run(&timer.name);
        }
        for unit in units {
            let by_timer = of_timers.contains(&unit.name);
            is_complete &= !self.observer.awaits_job(unit, by_timer);
        }
        is_complete
    }

    /// Returns the credentials to set or to delete at the end of the deployment.
    ///
    /// A new value that was rolled back is not set, or the next unit to be submitted would get it.
    /// A credential that the deployment has created was set at its beginning, so after a rollback
    /// it is deleted if no unit uses it.
    pub(super) fn final_credentials(&self) -> Vec<DeployedCredential> {
        let content = &self.layout.content;
        let has_failed = !self.deployment.failures.is_empty();
        let mut changed = content.credentials.clone();
        changed.retain(|credential| credential.action != CredentialAction::Unchanged);
        if changed.is_empty() {
            return changed;
        }
        let planned = content.units.iter().filter(|unit| unit.exists_afterwards());
        let planned = self.uses(planned.map(|unit| unit.hash));
        let current_uses = self.uses(self.cluster.units.values().map(|unit| unit.hash));
        let is_all_rolled_back =
            (has_failed && self.deployment.atomic) || !self.deployment.has_reached_units();
        let mut writes = Vec::new();
        for mut credential in changed {
            let is_unused = !has_any_version(&current_uses, &credential.name);
            if credential.action == CredentialAction::Delete {
                if is_unused && !has_failed {
                    writes.push(credential);
                }
                continue;
            }
            let version = (credential.name.clone(), Some(credential.version.clone()));
            let are_users_rolled_back =
                planned.contains(&version) && !current_uses.contains(&version);
            let is_rolled_back = is_all_rolled_back || are_users_rolled_back;
            if !is_rolled_back {
                writes.push(credential);
            } else if credential.is_first && is_unused {
                credential.action = CredentialAction::Delete;
                writes.push(credential);
            }
        }
        writes
    }

    fn uses(&self, files: impl Iterator<Item = Hash>) -> Uses {
        let files: BTreeSet<Hash> = files.collect();
        let files = files.into_iter().filter_map(|hash| self.file(hash));
        let used = files.flat_map(used_credentials);
        used.map(|credential| (credential.name, credential.version))
            .collect()
    }
}
