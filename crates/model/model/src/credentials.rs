//! The cluster's credentials that a unit file names.
//!
//! `LoadCredential=NAME` without a path names a credential of the cluster, which
//! `fleetctl credential set` has stored. fleetctl adds its version to the `[X-Fleet]` section, as in
//! `CredentialVersion=NAME:VERSION`. A new value is therefore a new version of the unit file, and
//! reaches running units like any other one. A unit file without versions uses the latest values.
//!
//! In a [namespace](crate::namespace), the cluster's name of a credential has the prefix. The unit reads
//! it under the name that its file has.

use std::collections::BTreeMap;

use unitfile::{UnitFile, UnitOption};

use crate::Namespace;
use crate::limits::CREDENTIAL_NAME;
use crate::requirements::{CREDENTIAL_VERSION, SECTION};

/// A line of a credential which declares that a `{{name}}` without a value is ordinary text.
pub const LITERAL_BRACES: &str = "# fleetctl: braces are literal";

/// A credential that a unit file names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsedCredential {
    /// The credential's name in the cluster.
    pub name: String,
    /// The version of its value; the latest if `None`.
    pub version: Option<String>,
}

/// The cluster's name of the credential that a unit file calls `id`.
pub fn credential_name(file: &UnitFile, id: &str) -> String {
    Namespace::of(file).map_or_else(|| id.to_owned(), |namespace| namespace.prefixed(id))
}

/// What a unit file calls a credential of the cluster.
pub fn credential_id<'a>(file: &UnitFile, name: &'a str) -> &'a str {
    Namespace::of(file).map_or(name, |namespace| namespace.plain(name))
}

/// Whether a credential may have this name: letters, digits, `.`, `_` and `-`, but not only dots.
pub fn is_credential_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    (1..=CREDENTIAL_NAME.max).contains(&name.len())
        && name.chars().any(|c| c != '.')
        && name.chars().all(is_allowed)
}

/// Whether the name of a variable suggests that its value is secret.
pub fn is_secret(name: &str) -> bool {
    let name = name.to_uppercase();
    let parts = [
        "PASS",
        "SECRET",
        "TOKEN",
        "KEY",
        "PWD",
        "SALT",
        "CREDENTIAL",
    ];
    name != "PWD" && !name.ends_with("_FILE") && parts.iter().any(|part| name.contains(part))
}

/// Returns the credentials of the cluster that a unit file names, by name.
pub fn used_credentials(file: &UnitFile) -> Vec<UsedCredential> {
    let mut versions = BTreeMap::new();
    for value in file.values("Service", "LoadCredential") {
        match value.trim() {
            // an empty value resets the list, as in systemd
            "" => versions.clear(),
            id if is_credential_name(id) => drop(versions.insert(credential_name(file, id), None)),
            // a path on the machine replaces the credential of the same name
            other => {
                let id = other.split(':').next().unwrap_or_default();
                versions.remove(&credential_name(file, id));
            }
        }
    }
    for value in file.values(SECTION, CREDENTIAL_VERSION) {
        if let Some((name, version)) = split_version(value)
            && let Some(known) = versions.get_mut(name)
        {
            *known = Some(version.to_owned());
        }
    }
    let used = versions.into_iter();
    used.map(|(name, version)| UsedCredential { name, version })
        .collect()
}

/// A value of `EnvironmentFile=`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EnvironmentFile {
    /// `%d/NAME`, with or without a leading `-`. systemd reads environment files before it provides
    /// credentials, so it needs another path.
    Credential(String),
    /// A file of the machine, as it is written.
    Other(String),
}

/// Returns the environment files of a service in their order; none unless one is a credential of
/// the cluster.
pub fn environment_files(file: &UnitFile, used: &[UsedCredential]) -> Vec<EnvironmentFile> {
    let mut files = Vec::new();
    for value in file.values("Service", "EnvironmentFile").map(str::trim) {
        let name = value.trim_start_matches('-').strip_prefix("%d/");
        match name.filter(|name| {
            used.iter()
                .any(|credential| credential_id(file, &credential.name) == *name)
        }) {
            Some(name) => files.push(EnvironmentFile::Credential(name.to_owned())),
            None if value.is_empty() => files.clear(),
            None => files.push(EnvironmentFile::Other(value.to_owned())),
        }
    }
    if files
        .iter()
        .all(|it| matches!(it, EnvironmentFile::Other(_)))
    {
        files.clear();
    }
    files
}

/// Splits a value of `CredentialVersion=` into the name and the version.
pub(crate) fn split_version(value: &str) -> Option<(&str, &str)> {
    let (name, version) = value.trim().split_once(':')?;
    (is_credential_name(name) && is_credential_name(version)).then_some((name, version))
}

/// Returns the file with these versions, by name, of the credentials that it uses.
#[must_use]
pub fn with_credential_versions(file: &UnitFile, versions: &BTreeMap<String, String>) -> UnitFile {
    let mut options = without_versions(file);
    for credential in used_credentials(file) {
        if let Some(version) = versions.get(&credential.name) {
            options.push(UnitOption {
                section: SECTION.to_owned(),
                name: CREDENTIAL_VERSION.to_owned(),
                value: format!("{}:{version}", credential.name),
            });
        }
    }
    // a file that cannot be printed is refused when it is submitted
    UnitFile::from_options(options).unwrap_or_else(|_| file.clone())
}

/// Returns the file as its author wrote it.
#[must_use]
pub fn without_credential_versions(file: &UnitFile) -> UnitFile {
    with_credential_versions(file, &BTreeMap::new())
}

fn without_versions(file: &UnitFile) -> Vec<UnitOption> {
    let is_version =
        |option: &&UnitOption| option.section == SECTION && option.name == CREDENTIAL_VERSION;
    let options = file.options().iter();
    options
        .filter(|option| !is_version(option))
        .cloned()
        .collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn parse(text: &str) -> UnitFile {
        UnitFile::parse(text.as_bytes()).unwrap()
    }

    fn used(text: &str) -> Vec<(String, Option<String>)> {
        let used = used_credentials(&parse(text)).into_iter();
        used.map(|credential| (credential.name, credential.version))
            .collect()
    }

    #[test]
    fn only_credentials_without_a_path_are_the_clusters() {
        let text = "[Service]\nLoadCredential=a\nLoadCredential=b:/etc/b\nLoadCredential=%i\n\
                    LoadCredential=c\nLoadCredential=c:/etc/c\nLoadCredential=../d\n";
        assert_eq!(used(text), [("a".to_owned(), None)]);
        assert_eq!(used("[Service]\nLoadCredential=a\nLoadCredential=\n"), []);
    }

    #[test]
    fn versions_are_added_replaced_and_removed() {
        let plain = parse("[Service]\nLoadCredential=web.conf\n[X-Fleet]\nGlobal=yes\n");
        let versions = |version: &str| BTreeMap::from([("web.conf".into(), version.into())]);
        let first = with_credential_versions(&plain, &versions("1"));
        let second = with_credential_versions(&first, &versions("2"));
        assert_ne!(first.hash(), second.hash());
        let expected = UsedCredential {
            name: "web.conf".to_owned(),
            version: Some("2".to_owned()),
        };
        assert_eq!(used_credentials(&second), [expected]);
        assert_eq!(without_credential_versions(&second).hash(), plain.hash());
    }

    #[test]
    fn names_are_safe_as_file_names() {
        for name in ["nginx.conf", "db_password", "A-1", ".env"] {
            assert!(is_credential_name(name), "{name}");
        }
        for name in ["", ".", "..", "a/b", "a:b", "a b", "ä", &"x".repeat(129)] {
            assert!(!is_credential_name(name), "{name}");
        }
    }
}
