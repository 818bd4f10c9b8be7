//! Turns a request into the next deployment of its set.
//!
//! The *content* of a deployment lists its units and credentials, and what happens to each of them.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;

use unitfile::{Hash, UnitName};

use crate::compare::{check_set, compare, skipped_units};
use crate::data::{check_replacement, due_backups, start_after_restore, steps};
use crate::error::PlanError;
use crate::order::{circles, form_groups};
use crate::predecessors::mark_predecessors;
use crate::request::{Files, Request};
use crate::unfinished::continued;
use model::deployment::{
    BackupPolicy, Content, CredentialAction, Deployment, SetRecord, VariableNames,
};
use model::limits::{self, LimitExceeded};
use model::{Cluster, Phase, UnknownFields};

/// What a request changes.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The name of the set.
    pub set: Arc<str>,
    /// What becomes of the request.
    pub effect: Effect,
    /// The deployment to record. The registry counts its parts.
    pub deployment: Deployment,
    /// Its content; with [`Effect::Join`], that of the deployment in progress.
    pub content: Content,
    /// The unit files that the content names.
    pub files: Files,
    /// The variables that the set remembers from now on.
    pub variables: VariableNames,
    /// The units that stay as they are, and that systemd has skipped.
    pub skipped: Vec<UnitName>,
    /// The units that need a backup first.
    pub backups: Vec<UnitName>,
}

/// What becomes of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// It becomes the next deployment, and replaces one in progress.
    Record,
    /// It asks for the same as the deployment in progress, which has this number.
    Join(u64),
    /// The set is as the request and the latest deployment, which has this number, describe it.
    Unchanged(u64),
}

impl Plan {
    /// Whether a unit or a credential changes.
    pub fn has_changes(&self) -> bool {
        has_changes(&self.content)
    }
}

/// Compares a request with the cluster.
///
/// # Errors
/// Everything that keeps the request from being carried out.
pub fn plan(cluster: &Cluster, request: &Request) -> Result<Plan, Vec<PlanError>> {
    let mut files = Files::new();
    let hashes = add_files(request, &mut files);
    let set = cluster.sets.get(&request.set);
    let variables = remembered_variables(request, set).map_err(|error| vec![error.into()])?;
    let latest = set.and_then(SetRecord::latest);
    let number = latest.map_or(1, |latest| latest.number.saturating_add(1));
    let mut deployment = new_deployment(request, number, fingerprint(request, &hashes));
    let latest = latest.and_then(|latest| Some((latest, cluster.deployment_content(latest)?)));
    let (effect, content) = match latest {
        Some((latest, content))
            if latest.phase.is_active() && latest.fingerprint == deployment.fingerprint =>
        {
            (Effect::Join(latest.number), content)
        }
        latest => {
            let latest = latest.as_ref().map(|(latest, content)| (*latest, content));
            let restoring = latest.and_then(|(latest, _)| check_replacement(latest, request));
            if let Some(error) = check_set(cluster, request).or(restoring) {
                return Err(vec![error]);
            }
            // A request that replaces a deployment in progress inherits its unfinished changes,
            // unless the request prunes and so describes the whole set.
            let unfinished = latest.filter(|(latest, _)| latest.phase.is_active());
            let content = if let Some(unfinished) = unfinished
                && !request.prune
            {
                let merged = continued(cluster, request, unfinished);
                deployment.canary = merged.canary;
                let merged_hashes = add_files(&merged, &mut files);
                new_content(cluster, &merged, &merged_hashes, latest, &mut files)?
            } else {
                new_content(cluster, request, &hashes, latest, &mut files)?
            };
            (effect_of(&content, latest), content)
        }
    };
    let files = files_of(&content, &files, cluster);
    let backups = due_backups(cluster, &content, &files);
    deployment.steps = steps(cluster, request, (&content, &files), &backups);
    Ok(Plan {
        set: Arc::clone(&request.set),
        effect,
        deployment,
        files,
        backups: backups.into_iter().map(|backup| backup.unit).collect(),
        variables,
        skipped: skipped_units(cluster, request, &content),
        content,
    })
}

/// Decides whether a new content is recorded, or only repeats the latest deployment.
fn effect_of(content: &Content, latest: Option<(&Deployment, &Content)>) -> Effect {
    if let Some((latest, latest_content)) = latest
        && latest.phase == Phase::Succeeded
        && is_repetition(content, latest_content)
    {
        return Effect::Unchanged(latest.number);
    }
    Effect::Record
}

/// Adds the unit files of a request to `files`, and returns their hashes.
fn add_files<'a>(request: &'a Request, files: &mut Files) -> BTreeMap<&'a UnitName, Hash> {
    let mut hashes = BTreeMap::new();
    for (name, unit) in &request.units {
        let hash = unit.file.hash();
        files.entry(hash).or_insert_with(|| Arc::clone(&unit.file));
        hashes.insert(name, hash);
    }
    hashes
}

/// Returns the names of variables that the set remembers after a request.
///
/// Earlier names are kept, because a set may consist of several directories, and pruned units stay
/// after a failure or return with an undo. They are dropped only if the names exceed their limit
/// and the request prunes.
fn remembered_variables(
    request: &Request,
    set: Option<&SetRecord>,
) -> Result<VariableNames, LimitExceeded> {
    let checked = |variables: VariableNames| {
        let size = variables.iter().map(String::len).sum();
        limits::VARIABLE_NAMES.check(size).map(|()| variables)
    };
    let Some(set) = set else {
        return checked(request.variables.clone());
    };
    match checked(request.variables.over(&set.variables)) {
        Err(_) if request.prune => checked(request.variables.clone()),
        with_earlier => with_earlier,
    }
}

fn new_content(
    cluster: &Cluster,
    request: &Request,
    hashes: &BTreeMap<&UnitName, Hash>,
    latest: Option<(&Deployment, &Content)>,
    files: &mut Files,
) -> Result<Content, Vec<PlanError>> {
    let (units, mut errors) = compare(cluster, request, hashes, latest, files);
    let mut content = Content {
        units,
        groups: Vec::new(),
        credentials: request.credentials.clone(),
    };
    content.credentials.sort_by(|a, b| a.name.cmp(&b.name));
    let requested = request.units.iter().map(|(name, unit)| (name, &*unit.file));
    errors.extend(circles(requested).into_iter().map(PlanError::from));
    let limits = [
        limits::SET_UNITS.check(content.units.len()),
        limits::MESSAGE.check(request.origin.message.len()),
        limits::MESSAGE.check_of("the commit", request.origin.commit.len()),
        limits::MESSAGE.check_of("the directory's path", request.origin.directory.len()),
    ];
    errors.extend(limits.into_iter().filter_map(Result::err).map(Into::into));
    if !errors.is_empty() {
        return Err(errors);
    }
    let files = files_of(&content, files, cluster);
    if request.restores.is_empty() {
        form_groups(&mut content, &files, request.atomic);
        mark_predecessors(&mut content, &files, cluster);
    } else {
        start_after_restore(&mut content, &files, cluster, latest);
        let atomic = false;
        form_groups(&mut content, &files, atomic);
    }
    Ok(content)
}

fn files_of(content: &Content, requested: &Files, cluster: &Cluster) -> Files {
    let file = |hash| {
        let stored = || cluster.files.get(&hash).map(|record| &record.file);
        Some((hash, Arc::clone(requested.get(&hash).or_else(stored)?)))
    };
    content.unit_files().filter_map(file).collect()
}

fn new_deployment(request: &Request, number: u64, fingerprint: Hash) -> Deployment {
    let origin = &request.origin;
    Deployment {
        number,
        id: Arc::clone(&origin.id),
        time: origin.time.as_secs(),
        author: Arc::clone(&origin.author),
        message: origin.message.clone(),
        commit: origin.commit.clone(),
        directory: origin.directory.clone(),
        atomic: request.atomic,
        canary: request.canary,
        only_variables: request.only_variables,
        undoes: request.undoes,
        fingerprint,
        parts: 0,
        phase: Phase::Preparing,
        ended: 0,
        failures: Vec::new(),
        steps: Vec::new(),
        groups: Vec::new(),
        displaced: BTreeMap::new(),
        unknown_fields: UnknownFields::default(),
    }
}

/// Identifies what a request asks for, whoever sends it and whatever the cluster has.
fn fingerprint(request: &Request, hashes: &BTreeMap<&UnitName, Hash>) -> Hash {
    let mut text = format!("{} {}\n", request.prune, request.atomic);
    if request.canary {
        text += "canary\n";
    }
    if request.backups == BackupPolicy::Skip {
        text += "no backup\n";
    }
    for backup in &request.restores {
        let _ = writeln!(text, "restore {}", backup.id);
    }
    for (unit, (name, hash)) in request.units.values().zip(hashes) {
        // An undo that restores data replaces unit files early, and the desired states of its jobs
        // depend on these files. Leave the states out, so that a repeated request still joins it.
        let state = unit.state.filter(|_| request.restores.is_empty());
        let state = state.map_or("", |state| state.as_str());
        let _ = writeln!(text, "{name} {hash} {state}");
    }
    for (name, version) in credential_versions(&request.credentials) {
        let _ = writeln!(text, "{name} {version}");
    }
    Hash::of(&text)
}

fn credential_versions(
    credentials: &[model::deployment::DeployedCredential],
) -> BTreeMap<&str, &str> {
    let present = credentials.iter();
    present
        .filter(|credential| credential.action != CredentialAction::Delete)
        .map(|credential| (credential.name.as_str(), credential.version.as_str()))
        .collect()
}

fn has_changes(content: &Content) -> bool {
    let mut actions = content.units.iter().map(|unit| unit.action);
    let mut credentials = content.credentials.iter();
    actions.any(|action| action.is_change() || action.is_removal())
        || credentials.any(|credential| credential.action != CredentialAction::Unchanged)
}

/// Whether a content changes nothing, and a return to `earlier` would lead to the same set.
fn is_repetition(content: &Content, earlier: &Content) -> bool {
    fn members(content: &Content) -> impl Iterator<Item = (&UnitName, Hash)> {
        let units = content.units.iter();
        let members = units.filter(|unit| unit.exists_afterwards() && !unit.outside);
        members.map(|unit| (&unit.name, unit.hash))
    }
    !has_changes(content)
        && members(content).eq(members(earlier))
        && credential_versions(&content.credentials) == credential_versions(&earlier.credentials)
}
