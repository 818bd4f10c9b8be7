//! A deployment as the API returns it: what happens to each unit, why, and how far that is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_types::v2;
use model::credentials::{UsedCredential, used_credentials, without_credential_versions};
use model::deployment::{Action, Content, DeployedUnit, Deployment};
use model::files::{files_version, without_files_version};
use model::{Activity, Cluster, DesiredState, Kind, Progress, Requirements, requirements, text};
use unitfile::{Hash, UnitFile, UnitName};

/// A recorded deployment with all its units. `None` if the records have lost its content.
pub fn describe(cluster: &Cluster, set: &str, deployment: &Deployment) -> Option<v2::Deployment> {
    let description = Description {
        cluster,
        content: &cluster.deployment_content(deployment)?,
        files: &BTreeMap::new(),
        started_by: &BTreeMap::new(),
        with_unchanged: true,
    };
    Some(description.deployment(set, deployment, |unit| {
        cluster.unit_progress(deployment, unit)
    }))
}

/// How far a unit is before anything has happened.
pub(crate) fn planned_progress(unit: &DeployedUnit) -> Progress {
    if unit.action.is_change() || unit.action.is_removal() {
        Progress::Waiting
    } else {
        Progress::Unchanged
    }
}

pub(crate) struct Description<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) content: &'a Content,
    /// The unit files that the cluster does not have yet.
    pub(crate) files: &'a BTreeMap<Hash, Arc<UnitFile>>,
    pub(crate) started_by: &'a BTreeMap<UnitName, UnitName>,
    /// Whether the units that stay as they are get listed, or only counted.
    pub(crate) with_unchanged: bool,
}

impl Description<'_> {
    pub(crate) fn deployment(
        &self,
        set: &str,
        deployment: &Deployment,
        progress: impl Fn(&DeployedUnit) -> Progress,
    ) -> v2::Deployment {
        // by group, the units that go away; the group's other units are said to replace them
        let mut predecessors: BTreeMap<usize, Vec<&str>> = BTreeMap::new();
        for unit in self
            .content
            .units
            .iter()
            .filter(|unit| !unit.exists_afterwards())
        {
            if let Some(group) = unit.group {
                let names = predecessors.entry(group).or_default();
                names.push(unit.name.as_str());
            }
        }
        // `destroy --set` deploys no directory and leaves no unit
        let destroys_set = deployment.directory.is_empty()
            && !self
                .content
                .units
                .iter()
                .any(DeployedUnit::exists_afterwards);
        let mut described = v2::Deployment::new(set, deployment);
        for unit in &self.content.units {
            if unit.action == Action::Unchanged && !self.with_unchanged {
                described.unchanged += u64::from(!unit.outside);
                continue;
            }
            let replaced = unit.group.and_then(|group| predecessors.get(&group));
            let replaced =
                replaced.filter(|_| unit.exists_afterwards() && !unit.name.is_template());
            let reason = special_reason(deployment, unit, destroys_set)
                .unwrap_or_else(|| self.reason(unit, replaced.map_or(&[], Vec::as_slice)));
            described.units.push(v2::DeploymentUnit {
                progress: progress(unit).into(),
                reason,
                ..self.unit(unit)
            });
        }
        let credentials = self.content.credentials.iter();
        described.credentials = credentials
            .map(|credential| v2::DeploymentCredential {
                name: credential.name.clone(),
                version: credential.version.clone(),
                action: credential.action.into(),
            })
            .collect();
        described
    }

    fn unit(&self, unit: &DeployedUnit) -> v2::DeploymentUnit {
        let machine = self.cluster.targets.get(&unit.name);
        let is_global = |file| Requirements::from_unit_file(&unit.name, file).global;
        let before = unit.before.as_ref();
        v2::DeploymentUnit {
            name: unit.name.to_string(),
            action: unit.action.into(),
            stage: self.content.stage_of(unit).into(),
            hash: unit.hash.to_string(),
            previous_hash: before.map_or_else(String::new, |before| before.hash.to_string()),
            desired_state: unit.desired().into(),
            machine_id: machine.map_or_else(String::new, ToString::to_string),
            global: self.file(unit.hash).is_some_and(is_global),
            ..v2::DeploymentUnit::default()
        }
    }

    fn file(&self, hash: Hash) -> Option<&UnitFile> {
        let stored = || self.cluster.files.get(&hash).map(|record| &record.file);
        self.files.get(&hash).or_else(stored).map(|file| &**file)
    }

    fn reason(&self, unit: &DeployedUnit, predecessors: &[&str]) -> String {
        let is_job = |file| Kind::of(&unit.name, file).is_job();
        let runs = unit.action.is_change()
            && unit.action != Action::Adopt
            && unit.desired() == DesiredState::Launched
            && self.file(unit.hash).is_some_and(is_job);
        let parts = [
            self.cause(unit),
            (!predecessors.is_empty()).then(|| format!("replaces {}", text::names(predecessors))),
            runs.then(|| "runs once".to_owned()),
        ];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        parts.join("; ")
    }

    fn cause(&self, unit: &DeployedUnit) -> Option<String> {
        Some(match (unit.action, &unit.before) {
            (Action::Unchanged, _) => return None,
            (Action::Keep, _) => "not in the directory; --prune removes it".to_owned(),
            (Action::Remove, _) => "not in the directory".to_owned(),
            (Action::RemoveSurplus, _) => {
                let template = self.content.unit(unit.name.template()?.as_str())?;
                let count = requirements::instances(self.file(template.hash)?)?;
                format!("Instances={count}")
            }
            (_, None) => format!("started by {}", self.started_by.get(&unit.name)?),
            (_, Some(before)) if before.hash != unit.hash => {
                difference(self.file(before.hash)?, self.file(unit.hash)?)
            }
            (Action::Retry, _) => self.why_down(&unit.name).to_owned(),
            (_, Some(before)) if before.state != unit.desired() => format!("is {}", before.state),
            (Action::Adopt, Some(before)) if before.set.is_empty() => {
                "belongs to no set".to_owned()
            }
            (Action::Adopt, Some(before)) => format!("belongs to the set {}", before.set),
            _ => "returns from an unfinished update".to_owned(),
        })
    }

    fn why_down(&self, unit: &UnitName) -> &'static str {
        let Some(states) = self.cluster.unit_states.get(unit) else {
            return "is pending";
        };
        if states
            .values()
            .any(|state| state.activity() == Activity::Failed)
        {
            "has failed"
        } else {
            "is down"
        }
    }
}

/// The reason for a unit of `undo` or `destroy --set`, where a usual reason such as "not in the
/// directory" does not fit.
fn special_reason(
    deployment: &Deployment,
    unit: &DeployedUnit,
    destroys_set: bool,
) -> Option<String> {
    if deployment.restores_data() && unit.exists_afterwards() {
        return Some("returns with the data".to_owned());
    }
    match (unit.action, deployment.undoes) {
        (Action::Remove | Action::Keep, Some(number)) => {
            Some(format!("not in deployment {number}"))
        }
        (Action::Remove, None) if destroys_set => Some("the set is destroyed".to_owned()),
        _ => None,
    }
}

/// Names what differs: `ExecStart= Restart=, files, credential web.conf`.
fn difference(old: &UnitFile, new: &UnitFile) -> String {
    let options = changed_options(
        &without_files_version(&without_credential_versions(old)),
        &without_files_version(&without_credential_versions(new)),
    );
    let old_credentials = used_credentials(old);
    let credentials = used_credentials(new).into_iter().filter(|credential| {
        let has_other_version =
            |old: &UsedCredential| old.name == credential.name && old.version != credential.version;
        old_credentials.iter().any(has_other_version)
    });
    let credentials = credentials.map(|credential| format!("credential {}", credential.name));
    let files = (files_version(old) != files_version(new)).then(|| "files".to_owned());
    let parts: Vec<String> = options
        .into_iter()
        .chain(files)
        .chain(credentials)
        .collect();
    if parts.is_empty() {
        "order of options".to_owned()
    } else {
        parts.join(", ")
    }
}

/// The names of the options whose values differ; none if all are equal.
fn changed_options(old: &UnitFile, new: &UnitFile) -> Option<String> {
    let all_options = old.options().iter().chain(new.options());
    let names: BTreeSet<(&str, &str)> = all_options
        .map(|option| (option.section.as_str(), option.name.as_str()))
        .collect();
    let changed = names
        .into_iter()
        .filter(|(section, name)| !old.values(section, name).eq(new.values(section, name)));
    let changed: Vec<String> = changed.map(|(_, name)| format!("{name}=")).collect();
    (!changed.is_empty()).then(|| changed.join(" "))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn changed_options_and_credentials_are_named() {
        let file = |text: &str| UnitFile::parse(text.replace("; ", "\n").as_bytes()).unwrap();
        let old = file("[Service]; A=1; B=1; B=2; C=1");
        assert_eq!(
            difference(&old, &file("[Service]; A=2; B=2; B=1; C=1")),
            "A= B="
        );
        assert_eq!(
            difference(&old, &file("[Service]; A=1; B=1; B=2; [Unit]; C=1")),
            "C= C="
        );
        assert_eq!(
            difference(&old, &file("[Service]; C=1; B=1; B=2; A=1")),
            "order of options"
        );

        let unit =
            "[Service]; LoadCredential=a; LoadCredential=b; [X-Fleet]; CredentialVersion=a:1";
        let old = file(&format!("{unit}; CredentialVersion=b:1"));
        let new = file(&format!("{unit}; CredentialVersion=b:2"));
        assert_eq!(difference(&old, &new), "credential b");
        let new = file(&format!("{unit}; CredentialVersion=b:2; Instances=2"));
        assert_eq!(difference(&old, &new), "Instances=, credential b");
    }
}
