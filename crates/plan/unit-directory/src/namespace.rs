//! Moves unit files into a [namespace](model::namespace): adds its prefix to the names in them.
//!
//! | file | content |
//! |---|---|
//! | `directories` | `StateDirectory=` and its relatives, and the paths that lead into them |
//! | `containers` | the names of Quadlets in podman |
//! | `commands` | the arguments of `systemctl` and `podman` |
//!
//! What a unit creates always gets the prefix. What it refers to gets the prefix if a unit of the
//! namespace creates it: `After=network-online.target` stays.

mod commands;
mod containers;
mod directories;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use model::namespace::{MARK, as_written};
use model::requirements::{NAMESPACE, Property, QUADLET, QUADLET_USES, SECTION, option_is};
use model::{Namespace, glob};
use quadlet::{Quadlet, QuadletName};
use unitfile::{ParseError, UnitFile, UnitName, UnitOption, UnitType, expand_specifiers};

use containers::PodmanNames;
use directories::Directories;
pub(crate) use directories::directory_root;

/// The options of systemd whose values are names or patterns of units.
const REFERENCES: [&str; 24] = [
    "After",
    "Also",
    "Before",
    "BindTo",
    "BindsTo",
    "Conflicts",
    "JoinsNamespaceOf",
    "OnFailure",
    "OnSuccess",
    "PartOf",
    "PropagatesReloadTo",
    "PropagatesStopTo",
    "ReloadPropagatedFrom",
    "RequiredBy",
    "Requires",
    "Requisite",
    "Service",
    "Sockets",
    "StopPropagatedFrom",
    "Unit",
    "UpheldBy",
    "Upholds",
    "WantedBy",
    "Wants",
];

/// The options whose values are users or groups.
const USERS: [&str; 5] = [
    "User",
    "Group",
    "SupplementaryGroups",
    "SocketUser",
    "SocketGroup",
];

/// The greatest length of the name of a dynamic user.
const MAX_USER_LENGTH: usize = 31;

/// A namespace, with the names that its units create. The names are as their authors wrote them.
#[derive(Debug, Clone)]
pub struct Scope {
    namespace: Namespace,
    /// Units and Quadlets.
    units: BTreeSet<String>,
    /// The users and groups of `DynamicUser=`.
    users: BTreeSet<String>,
    directories: Directories,
    podman: PodmanNames,
}

/// Why a unit cannot be in a namespace.
#[derive(Debug, thiserror::Error)]
pub enum NamespaceError {
    /// Its name must be that of a path.
    #[error(
        "a .{0} cannot be in a namespace, because systemd prescribes its name; apply it from another \
         directory, without --namespace"
    )]
    Type(&'static str),
    /// Its dynamic user would have too long a name.
    #[error(
        "the user {0} has more than {MAX_USER_LENGTH} characters; shorten User= or the namespace"
    )]
    User(String),
    /// Its file says that it is in another one.
    #[error("the file has Namespace={0}; remove that line")]
    Other(Namespace),
    /// A line has become too long.
    #[error(transparent)]
    File(#[from] ParseError),
}

impl Scope {
    /// Creates the scope of a namespace without units.
    pub fn new(namespace: Namespace) -> Scope {
        Scope {
            namespace,
            units: BTreeSet::new(),
            users: BTreeSet::new(),
            directories: Directories::default(),
            podman: PodmanNames::default(),
        }
    }

    /// The namespace.
    pub fn namespace(&self) -> &Namespace {
        &self.namespace
    }

    /// Adds what a unit of the namespace creates. Its name and file may have the prefix.
    pub fn add(&mut self, name: &UnitName, file: &UnitFile) {
        let (name, file) = (self.plain_name(name), as_written(file));
        self.units.insert(name.to_string());
        let aliases = file.values("Install", "Alias");
        let aliases = aliases.flat_map(str::split_whitespace);
        self.units.extend(aliases.map(str::to_owned));
        if file.is_enabled("Service", "DynamicUser") {
            let [user, group] =
                ["User", "Group"].map(|option| file.values("Service", option).last());
            let default = user.is_none().then(|| name.prefix());
            let users = [user, group, default].into_iter().flatten();
            self.users.extend(users.map(str::to_owned));
        }
        self.directories.add(&name, &file);
        if let Some(quadlet) = Quadlet::of(&file) {
            self.units.insert(quadlet.name.to_string());
            self.podman.add(&name, &quadlet);
        }
    }

    /// Returns the file that the cluster stores for a unit. [`as_written`] reverses this.
    ///
    /// # Errors
    /// The unit cannot be in the namespace.
    pub fn translate(&self, name: &UnitName, file: &UnitFile) -> Result<UnitFile, NamespaceError> {
        use UnitType::{Automount, Mount, Slice, Swap};
        match Namespace::of(file) {
            Some(other) if other != self.namespace => return Err(NamespaceError::Other(other)),
            Some(_) => return Ok(file.clone()),
            None => {}
        }
        if let kind @ (Automount | Mount | Slice | Swap) = name.unit_type() {
            return Err(NamespaceError::Type(kind.as_str()));
        }
        let (name, quadlet) = (self.plain_name(name), QuadletName::of(file));
        let mut options = file.options().to_vec();
        for option in &mut options {
            option.value = match &quadlet {
                Some(quadlet) if quadlet.kind.section() == option.section => {
                    self.podman_value(option)
                }
                _ => self.value(&name, option),
            };
            let is_own_user = option.name == "User" && self.namespace.contains(&option.value);
            if is_own_user && option.value.len() > MAX_USER_LENGTH {
                return Err(NamespaceError::User(option.value.clone()));
            }
        }
        let added = |section: &str, name: &str, value: String| UnitOption {
            section: section.to_owned(),
            name: name.to_owned(),
            value,
        };
        let namespace = &self.namespace;
        if name.unit_type() == UnitType::Service {
            options.push(added("Service", MARK, namespace.to_string()));
            let variable = format!("FLEET_NAMESPACE={namespace}");
            options.push(added("Service", "Environment", variable));
            let hidden = directories::to_hide(file).into_iter();
            options.extend(hidden.map(|path| added("Service", "InaccessiblePaths", path)));
        }
        options.push(added(SECTION, NAMESPACE, namespace.to_string()));
        Ok(UnitFile::from_options(options)?)
    }

    /// Returns an error message if a credential contains a path that the namespace renames, such as
    /// `/var/lib/db` for `/var/lib/staging--db`. The values of credentials are never rewritten.
    pub(crate) fn refuse_credential(&self, name: &str, value: &[u8]) -> Option<String> {
        let (root, directory) = self.directories.first_in(&String::from_utf8_lossy(value))?;
        Some(format!(
            "credential {name} names {root}{directory}, which is {root}{} in this namespace: write \
             {{{{NAME}}}} in its place and set that with --var, or accept this with --allow-shared",
            self.namespace.prefixed(directory)
        ))
    }

    fn value(&self, unit: &UnitName, option: &UnitOption) -> String {
        let (name, value) = (option.name.as_str(), option.value.as_str());
        let if_in =
            |names: &BTreeSet<String>, word: &str| self.prefixed_if(names.contains(word), word);
        match name {
            "Description" => value.to_owned(),
            "Alias" | QUADLET => map_words(value, |word| self.prefixed(word)),
            QUADLET_USES => self.used_quadlet(value),
            _ if REFERENCES.contains(&name) || option_is(name, Property::NamesUnits) => {
                map_words(value, |word| self.reference(unit, name, word))
            }
            _ if USERS.contains(&name) => map_words(value, |word| if_in(&self.users, word)),
            _ if directory_root(name).is_some() => map_words(value, |word| self.directory(word)),
            _ if name.starts_with("Exec") || name == "HealthCheck" => {
                self.translate_paths(&self.command(value))
            }
            _ => self.translate_paths(value),
        }
    }

    /// Adds the prefix to one `word` of an option such as `After=`, if it names units of the
    /// namespace.
    fn reference(&self, unit: &UnitName, option: &str, word: &str) -> String {
        if let Some(pattern) = word.strip_prefix("all:") {
            return format!("all:{}", self.reference(unit, option, pattern));
        }
        // `Conflicts=*` keeps a machine free of all other units
        if word.starts_with('*') && option != "MachineOf" && option != "Replaces" {
            return word.to_owned();
        }
        // the instance may be the name of another unit: `BindsTo=%i.service`
        let is_own_for_instance = || {
            let names = self.units.iter().flat_map(|name| UnitName::parse(name));
            let mut instances = names.filter(|name| name.prefix() == unit.prefix());
            instances.any(|instance| self.is_unit_of_namespace(&expand_specifiers(word, &instance)))
        };
        let is_own =
            self.is_unit_of_namespace(word) || (word.contains("%i") && is_own_for_instance());
        self.prefixed_if(is_own, word)
    }

    /// Whether a name or a pattern stands for units of the namespace, or for instances of its templates.
    fn is_unit_of_namespace(&self, word: &str) -> bool {
        let template = word.split_once('@').zip(word.rsplit_once('.'));
        let template = template.map(|((prefix, _), (_, suffix))| format!("{prefix}@.{suffix}"));
        let is_pattern = word.contains(['*', '?', '[']);
        self.units.contains(word)
            || template.is_some_and(|template| self.units.contains(&template))
            || (is_pattern && self.units.iter().any(|unit| glob::matches(word, unit)))
    }

    /// Adds the namespace's prefix to a name. A name that begins with `%n`, `%N` or `%p` stays as
    /// it is, because these expand to the unit's name, which has the prefix already.
    fn prefixed(&self, name: &str) -> String {
        if name.is_empty()
            || ["%n", "%N", "%p"]
                .iter()
                .any(|specifier| name.starts_with(specifier))
        {
            name.to_owned()
        } else {
            self.namespace.prefixed(name)
        }
    }

    /// Adds the prefix if the name belongs to the namespace (`is_own`).
    fn prefixed_if(&self, is_own: bool, name: &str) -> String {
        if is_own {
            self.prefixed(name)
        } else {
            name.to_owned()
        }
    }

    fn plain_name(&self, name: &UnitName) -> UnitName {
        UnitName::parse(self.namespace.plain(name.as_str())).unwrap_or_else(|_| name.clone())
    }
}

/// Replaces each word of a value. White space, quotes and continuations of lines stay.
fn map_words(value: &str, mut replace: impl FnMut(&str) -> String) -> String {
    let is_separator = |c: char| c.is_whitespace() || c == '"' || c == '\'';
    let mut mapped = String::with_capacity(value.len());
    for part in value.split_inclusive(is_separator) {
        let word = part.trim_end_matches(is_separator).trim_end_matches('\\');
        if !word.is_empty() {
            mapped += &replace(word);
        }
        mapped += &part[word.len()..];
    }
    mapped
}
