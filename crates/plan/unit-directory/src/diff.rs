//! The differences between two deployments of a set.

use std::collections::{BTreeMap, BTreeSet};

use api_types::v2::Difference;
use model::Cluster;
use model::content::Digest;
use model::credentials::{used_credentials, without_credential_versions};
use model::deployment::{Content, CredentialAction};
use model::files::files_version;
use model::requirements::instance_file;
use similar::TextDiff;
use unitfile::{Hash, UnitFile, UnitName};

/// The lines that are shown before and after each change.
const CONTEXT: usize = 3;

/// Files with more lines are shown as replaced: the time to compare them grows quadratically.
const MAX_COMPARED_LINES: usize = 4_000;

/// Returns the units and the credentials that differ. No value of a credential is read.
pub fn diff(cluster: &Cluster, from: &Content, to: &Content) -> (Vec<Difference>, Vec<Difference>) {
    let (old, new) = (Side::new(cluster, from), Side::new(cluster, to));
    let names: BTreeSet<&UnitName> = old.units.keys().chain(new.units.keys()).copied().collect();
    let units = names
        .into_iter()
        .filter_map(|name| diff_unit(name, &old, &new));
    let credentials = diff_credentials(&old.credentials(from), &new.credentials(to));
    (units.collect(), credentials)
}

/// A change of `web@.service` is shown once, for the template. An instance with the template's file
/// is listed only if it was added or removed, and then without its text.
fn diff_unit(name: &UnitName, old: &Side<'_>, new: &Side<'_>) -> Option<Difference> {
    let (old_hash, new_hash) = (old.units.get(name), new.units.get(name));
    let has_own_file = old.has_own_file(name) || new.has_own_file(name);
    let changes_only_with_template = !has_own_file && old_hash.is_some() && new_hash.is_some();
    if old_hash == new_hash || changes_only_with_template {
        return None;
    }
    let mut difference = Difference {
        name: name.to_string(),
        from: old_hash.map(ToString::to_string).unwrap_or_default(),
        to: new_hash.map(ToString::to_string).unwrap_or_default(),
        ..Difference::default()
    };
    if has_own_file {
        difference.lines = hunks(&old.text(name), &new.text(name));
        difference.from_files = old.shipped_files(name);
        difference.to_files = new.shipped_files(name);
    }
    Some(difference)
}

/// Compares the versions of credentials, which are given by name.
fn diff_credentials(
    old: &BTreeMap<String, String>,
    new: &BTreeMap<String, String>,
) -> Vec<Difference> {
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let credentials = names
        .into_iter()
        .filter(|name| old.get(*name) != new.get(*name));
    let credentials = credentials.map(|name| Difference {
        name: name.clone(),
        from: old.get(name).cloned().unwrap_or_default(),
        to: new.get(name).cloned().unwrap_or_default(),
        ..Difference::default()
    });
    credentials.collect()
}

/// The set as one deployment leaves it.
struct Side<'a> {
    cluster: &'a Cluster,
    units: BTreeMap<&'a UnitName, Hash>,
    /// The version that each template gives to its instances.
    instance_versions: BTreeMap<&'a UnitName, Hash>,
}

impl<'a> Side<'a> {
    fn new(cluster: &'a Cluster, content: &'a Content) -> Self {
        let members = content.units.iter();
        let members = members.filter(|unit| unit.exists_afterwards() && !unit.outside);
        let units: BTreeMap<&UnitName, Hash> =
            members.map(|unit| (&unit.name, unit.hash)).collect();
        let templates = units.iter().filter(|(name, _)| name.is_template());
        let instance_versions = templates.filter_map(|(name, hash)| {
            Some((*name, instance_file(&cluster.files.get(hash)?.file).hash()))
        });
        Side {
            cluster,
            instance_versions: instance_versions.collect(),
            units,
        }
    }

    fn file(&self, name: &UnitName) -> Option<&UnitFile> {
        Some(&self.cluster.files.get(self.units.get(name)?)?.file)
    }

    fn shipped_files(&self, name: &UnitName) -> Option<Digest> {
        files_version(self.file(name)?)
    }

    /// Whether a unit is in the set, with a file that it has not got from a template.
    fn has_own_file(&self, name: &UnitName) -> bool {
        let template = name.template();
        let version = template.and_then(|template| self.instance_versions.get(&template));
        self.units
            .get(name)
            .is_some_and(|hash| Some(hash) != version)
    }

    /// The file as its author wrote it; empty if the unit is absent.
    fn text(&self, name: &UnitName) -> String {
        let file = self.file(name).map(without_credential_versions);
        file.map_or_else(String::new, |file| file.to_string())
    }

    /// The versions of the set's credentials, and of other ones that its units use.
    fn credentials(&self, content: &Content) -> BTreeMap<String, String> {
        let files = self.units.keys().filter_map(|name| self.file(name));
        let used = files.flat_map(used_credentials);
        let used = used.filter_map(|credential| Some((credential.name, credential.version?)));
        let own = content.credentials.iter();
        let own = own.filter(|credential| credential.action != CredentialAction::Delete);
        used.chain(own.map(|credential| (credential.name.clone(), credential.version.clone())))
            .collect()
    }
}

/// Returns the hunks of a unified diff of two texts.
pub fn hunks(old: &str, new: &str) -> String {
    let (old_count, new_count) = (old.lines().count(), new.lines().count());
    if old == new || old_count.min(new_count) <= MAX_COMPARED_LINES {
        let diff = TextDiff::from_lines(old, new);
        return diff.unified_diff().context_radius(CONTEXT).to_string();
    }
    let removed = old.lines().map(|line| format!("-{line}\n"));
    let added = new.lines().map(|line| format!("+{line}\n"));
    let header = format!("@@ -1,{old_count} +1,{new_count} @@\n");
    [header].into_iter().chain(removed).chain(added).collect()
}
