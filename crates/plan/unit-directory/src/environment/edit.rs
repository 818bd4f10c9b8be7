//! The deployment that sets and removes variables. Its units are those that the set has, so it
//! ships nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use api_types::v2::VariablesRequest;
use api_types::warning::{Finding, Warning, WarningKind};
use deployment_plan::{DesiredUnit, Origin, Request};
use model::credentials::used_credentials;
use model::deployment::{Content, SetRecord};
use model::limits::check_credential;
use model::requirements::{CREDENTIAL_VERSION, SECTION};
use model::text::{names, shell_word};
use model::{Cluster, DesiredState, Kind, Namespace, Phase};
use unitfile::{UnitFile, UnitName, UnitOption};

use super::overrides::Overrides;
use super::syntax::is_name;
use super::{Environment, all_names, new_value};
use crate::{KnownCredentials, Plan, Refusal, similar_name};

/// The new values of the credentials whose variables a request changes.
pub struct VariableEdit {
    /// The texts by the names of their credentials.
    texts: BTreeMap<String, String>,
    message: String,
    warnings: Vec<Warning>,
}

/// The variables of each credential, by its name.
type Values<'a> = BTreeMap<&'a str, BTreeMap<String, String>>;

impl VariableEdit {
    /// The names and new values of the credentials.
    pub fn values(&self) -> Vec<(String, Vec<u8>)> {
        let texts = self.texts.clone().into_iter();
        texts.map(|(name, text)| (name, text.into())).collect()
    }
}

impl Environment {
    /// Carries out a request on the texts of the credentials.
    ///
    /// # Errors
    /// Everything that keeps a variable from being changed.
    pub fn edit(
        &self,
        request: &VariablesRequest,
        cluster: &Cluster,
    ) -> Result<VariableEdit, Refusal> {
        self.check_set(cluster).map_err(Refusal::new)?;
        let present = self.present();
        let values: Values<'_> = present
            .map(|(name, file, text)| (name, file.readers.values(text)))
            .collect();
        let assigned = request.values.iter().map(|(name, it)| (name, Some(it)));
        let removed = request.remove.iter().map(|name| (name, None));
        let mut changes: BTreeMap<&str, Overrides> = BTreeMap::new();
        let (mut reasons, mut warnings) = (Vec::new(), Vec::new());
        for (name, value) in assigned.chain(removed) {
            match self.credential_for(name, request, &values) {
                Ok(credential) => {
                    let (overrides, old) =
                        (changes.entry(credential), values[credential].get(name));
                    let overrides = overrides.or_default();
                    if old != value {
                        overrides.0.insert(name.clone(), value.cloned());
                    }
                    if old.is_none() {
                        warnings.push(announce_new(name, credential, request, &values));
                    }
                }
                Err(reason) => reasons.push(reason),
            }
        }
        let mut texts = BTreeMap::new();
        for (credential, file, text) in self.present() {
            let Some(changes) = changes.remove(credential) else {
                continue;
            };
            if changes.0.is_empty() {
                // the units may lag behind the value, after a deployment that has failed in part
                let is_own = file.owner == *self.set;
                texts.extend(is_own.then(|| (credential.to_owned(), text.to_owned())));
                continue;
            }
            match self.check_other_users(credential, cluster) {
                Ok(note) => warnings.extend(note),
                Err(reason) => reasons.push(reason),
            }
            let mut overrides = Overrides::of(text, file.readers);
            if file.is_from_command {
                // the deployment makes the records forget that no value is from the directory
                let all = values[credential].clone().into_iter();
                overrides.0.extend(all.map(|(name, it)| (name, Some(it))));
            }
            overrides.0.extend(changes.0);
            match overrides.apply_to(text, file.readers) {
                Ok(text) => {
                    let too_large = check_credential(credential, text.len()).err();
                    reasons.extend(too_large.map(|error| error.to_string()));
                    texts.insert(credential.to_owned(), text);
                }
                Err(reason) => reasons.push(reason),
            }
        }
        if !reasons.is_empty() {
            reasons.dedup();
            return Err(Refusal(reasons));
        }
        Ok(VariableEdit {
            texts,
            message: message(request),
            warnings,
        })
    }

    /// Plans the deployment of an edit. `versions` has those of its values, by credential.
    ///
    /// # Errors
    /// Everything that keeps the deployment from being carried out.
    pub fn plan(
        &self,
        edit: VariableEdit,
        versions: &BTreeMap<String, String>,
        mut origin: Origin,
        cluster: &Cluster,
        credentials: &KnownCredentials,
    ) -> Result<Plan, Refusal> {
        let record = cluster.sets.get(&self.set);
        let deployed = record.and_then(|record| record.last_succeeded().or(record.latest()));
        if let Some(deployed) = deployed {
            origin.commit.clone_from(&deployed.commit);
            origin.directory.clone_from(&deployed.directory);
        }
        origin.message = edit.message;
        let content = deployed.and_then(|deployment| cluster.deployment_content(deployment));
        // the rollback of a failed change has left its jobs loaded, and they must judge this one too
        let failed = record.and_then(SetRecord::latest);
        let failed = failed.filter(|it| it.only_variables && it.phase == Phase::Failed);
        let failed = failed.and_then(|deployment| cluster.deployment_content(deployment));
        let units = self.units.iter().filter_map(|(name, member)| {
            let mut state = cluster.units.get(name)?.desired;
            let planned =
                |content: &Option<Content>| Some(content.as_ref()?.unit(name.as_str())?.state);
            if Kind::of(name, &member.file).is_job() {
                state = planned(&failed).unwrap_or(state);
                // a job that was only started by hand must not run again
                if planned(&content).is_some_and(|it| it != DesiredState::Launched) {
                    state = state.min(DesiredState::Loaded);
                }
            }
            let (file, state) = (with_versions(&member.file, versions), Some(state));
            Some((name.clone(), DesiredUnit { file, state }))
        });
        let texts = edit.texts.iter();
        let new = texts.filter_map(|(name, text)| Some(new_value(name, versions.get(name)?, text)));
        let request = Request {
            set: Arc::clone(&self.set),
            units: units.collect(),
            credentials: new.collect(),
            is_set_given: true,
            only_variables: true,
            origin,
            ..Request::default()
        };
        let mut plan = Plan::new(request, cluster, credentials)?;
        let locked_out = crate::passwords::locked_out_clients(&plan.deployment);
        let warnings = edit.warnings.into_iter().chain(locked_out);
        plan.findings.extend(warnings.map(Finding::from));
        Ok(plan)
    }

    /// Refuses a set without variables. Also refuses a set with a deployment in progress, whose
    /// outcome decides which units and values the edit must begin with.
    fn check_set(&self, cluster: &Cluster) -> Result<(), String> {
        let set = shell_word(&self.set);
        if let Some(active) = cluster.sets.get(&self.set).and_then(SetRecord::active) {
            let number = active.number;
            return Err(if active.canary {
                format!(
                    "deployment {number} has canaries; first run \"fleetctl promote {set}\" or \
                     \"fleetctl undo --set {set}\""
                )
            } else {
                format!("deployment {number} is in progress; try again when it has ended")
            });
        }
        if self.units.is_empty() {
            return Err(format!(
                "the set {set} has no units; \"fleetctl list-sets\" shows the sets"
            ));
        }
        if self.present().next().is_none() {
            return Err(format!(
                "no unit of the set {set} reads variables from a credential; create the file \
                 credentials/NAME.env, add LoadCredential=NAME.env and EnvironmentFile=%d/NAME.env \
                 to the units, and apply"
            ));
        }
        Ok(())
    }

    /// Chooses the credential in which a variable is set or removed.
    fn credential_for<'a>(
        &self,
        name: &String,
        request: &VariablesRequest,
        values: &Values<'a>,
    ) -> Result<&'a str, String> {
        let is_removal = request.remove.contains(name);
        if !is_name(name) {
            // the text may be a value
            return Err(
                "a name is invalid; use letters, digits and \"_\", and begin with no digit"
                    .to_owned(),
            );
        }
        if is_removal && request.values.contains_key(name) {
            return Err(format!("{name} cannot be both set and removed"));
        }
        let mut candidates = self.selected(request, values)?;
        let holders = candidates
            .iter()
            .filter(|it| values[**it].contains_key(name));
        let holders = Vec::from_iter(holders.copied());
        let own = format!("{}.env", self.set);
        if !holders.is_empty() {
            candidates = holders;
        } else if is_removal {
            return Err(self.unknown_variable(name, values));
        } else if candidates.contains(&own.as_str()) {
            candidates.retain(|candidate| *candidate == own);
        }
        let [credential] = candidates[..] else {
            return Err(format!(
                "{name} can be in several credentials; choose one with --credential: {}",
                candidates.join(", ")
            ));
        };
        match self.ignoring_unit(name, credential, values) {
            Some((unit, source)) if !is_removal => Err(format!(
                "{unit} would ignore {name} in {credential}, because {source} takes precedence; \
                 change the variable there"
            )),
            _ => Ok(credential),
        }
    }

    /// The credential that a request names, or else all.
    fn selected<'a>(
        &self,
        request: &VariablesRequest,
        values: &Values<'a>,
    ) -> Result<Vec<&'a str>, String> {
        let (all, given) = (Vec::from_iter(values.keys().copied()), &request.credential);
        if given.is_empty() {
            return Ok(all);
        }
        let qualified = Namespace::of_name(&self.set).map(|it| it.qualify(given));
        let is_named = |name: &&&str| *name == given || Some(**name) == qualified.as_deref();
        let named = all.iter().find(is_named).map(|name| vec![*name]);
        named.ok_or_else(|| {
            format!(
                "no unit of the set reads variables from {given}; choose one of {}",
                all.join(", ")
            )
        })
    }

    /// Finds a unit that reads `credential`, and gets the variable from a source that it prefers.
    fn ignoring_unit(
        &self,
        name: &str,
        credential: &str,
        values: &Values<'_>,
    ) -> Option<(&UnitName, &str)> {
        self.units.iter().find_map(|(unit, member)| {
            let files = &member.sources.files;
            let index = files
                .iter()
                .rposition(|(used, _)| used.name == credential)?;
            if member.sources.preferred.contains(name) || member.sources.unset.contains(name) {
                return Some((unit, "its unit file"));
            }
            let mut later = files[index + 1..].iter().map(|(used, _)| &*used.name);
            let later = later.find(|it| values.get(it).is_some_and(|it| it.contains_key(name)));
            Some((unit, later?))
        })
    }

    fn unknown_variable(&self, name: &str, values: &Values<'_>) -> String {
        let mut units = self.units.iter();
        if let Some((unit, _)) = units.find(|(_, member)| member.sources.inline.contains(name)) {
            return format!("{name} is in the unit file of {unit}; remove it there, and apply");
        }
        match similar_name(name, names_in(values)) {
            Some(similar) => format!("there is no variable {name}; did you mean {similar}?"),
            None => format!(
                "there is no variable {name}; \"fleetctl credential list --set {}\" shows them",
                shell_word(&self.set)
            ),
        }
    }

    /// Refuses a credential that the set does not own and that others use. Returns a note if the
    /// set owns such a credential.
    fn check_other_users(&self, name: &str, cluster: &Cluster) -> Result<Option<Warning>, String> {
        let owner = self.files.get(name).map_or("", |file| &file.owner);
        if !["", &*self.set].contains(&owner) {
            let owner = shell_word(owner);
            return Err(format!("{name} belongs to another set; use --set {owner}"));
        }
        let others = cluster.units.values().filter(|unit| {
            let follows_template = unit.set.is_none()
                && (unit.name.template()).is_some_and(|it| self.units.contains_key(&it));
            unit.set.as_ref() != Some(&self.set)
                && !follows_template
                && cluster.files.get(&unit.hash).is_some_and(|stored| {
                    let used = used_credentials(&stored.file);
                    used.iter().any(|used| used.name == name)
                })
        });
        let others = Vec::from_iter(others.map(|unit| unit.name.as_str()));
        if others.is_empty() {
            return Ok(None);
        }
        let others = names(&others);
        if owner.is_empty() {
            return Err(format!(
                "{name} is shared with {others}; replace it as a whole with \"fleetctl credential \
                 set {name}\""
            ));
        }
        Ok(Some(Warning::note(format!(
            "Units outside of the set keep the present {name} until their next update: {others}"
        ))))
    }
}

fn names_in<'a>(values: &'a Values<'_>) -> impl Iterator<Item = &'a str> {
    let all = values.values().flatten();
    let all = all.filter(|(name, value)| !super::is_end_of_base64(name, value));
    all.map(|(name, _)| name.as_str())
}

/// Says that a variable is new. That is a warning if its name looks like a typing error.
fn announce_new(
    name: &str,
    credential: &str,
    request: &VariablesRequest,
    values: &Values<'_>,
) -> Warning {
    let is_unnamed = |it: &&str| !request.remove.contains(*it) && !request.values.contains_key(*it);
    match similar_name(name, names_in(values).filter(is_unnamed)) {
        Some(similar) => WarningKind::UnusedVariable.says(format!(
            "{name} is a new variable, and {similar} keeps its value; check the spelling"
        )),
        None => Warning::note(format!("{name} is a new variable in {credential}")),
    }
}

/// The author's description, or else `set A and B` or `remove C`.
fn message(request: &VariablesRequest) -> String {
    if !request.message.is_empty() {
        return request.message.clone();
    }
    let parts = [
        ("set", Vec::from_iter(request.values.keys())),
        ("remove", Vec::from_iter(&request.remove)),
    ];
    let parts = parts.into_iter().filter(|(_, listed)| !listed.is_empty());
    let parts = parts.map(|(verb, listed)| {
        let listed = Vec::from_iter(listed.into_iter().map(String::as_str));
        format!("{verb} {}", names(&listed))
    });
    all_names(&Vec::from_iter(parts))
}

/// Returns the file with these versions of credentials. Each stays in its line, so that the file is
/// the one that an `apply` with the same values would store.
fn with_versions(file: &Arc<UnitFile>, versions: &BTreeMap<String, String>) -> Arc<UnitFile> {
    let mut options = file.options().to_vec();
    for used in used_credentials(file) {
        let Some(version) = versions.get(&used.name) else {
            continue;
        };
        let option = |version: &str| UnitOption {
            section: SECTION.to_owned(),
            name: CREDENTIAL_VERSION.to_owned(),
            value: format!("{}:{version}", used.name),
        };
        let old = used.version.as_deref().map(option);
        match options.iter_mut().rfind(|it| Some(&**it) == old.as_ref()) {
            Some(line) => *line = option(version),
            None => options.push(option(version)),
        }
    }
    // no error is expected: the options come from a unit file, and a version is a plain word
    UnitFile::from_options(options).map_or_else(|_| Arc::clone(file), Arc::new)
}
