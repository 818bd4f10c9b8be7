//! Namespaces, in which one directory runs several times.
//!
//! A namespace is a prefix of names: `db.service` in `staging` is the unit `staging--db.service`, in
//! the records and on machines. The stored file of such a unit has `Namespace=staging` in `[X-Fleet]`,
//! and the prefix in all names of units, directories and containers. The crate `unit-directory` adds
//! it, so that neither the planners nor systemd need to know namespaces.
//!
//! Two kinds of names stay as written, because programs know them: those of
//! [credentials](crate::credentials) and [DNS names](crate::names::cluster_name).

mod unit_file;

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use unitfile::quote::quoted;
use unitfile::{NameError, UnitName};

pub use unit_file::{as_written, needs_machine_mounts};

/// Separates a namespace from a name in it. No namespace contains it.
const SEPARATOR: &str = "--";

/// The name for "no namespace". In DNS it also works as a prefix: a unit of `staging` asks for
/// `default--db` to reach the `db` that is in no namespace.
pub const DEFAULT: &str = "default";

/// A marker in `[Service]`, followed by the options that a namespace has added. systemd ignores it.
pub const MARK: &str = "X-Namespace";

/// The longest name of a namespace. As a prefix, it must leave room in a user name, which has at
/// most 31 characters.
const MAX_LENGTH: usize = 20;

/// What a namespace may be called, for error messages.
pub(crate) const EXPECTED: &str = "up to 20 lower-case letters, digits and single hyphens, \
     beginning with a letter, and not \"default\"";

/// The name of a namespace. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Namespace(Arc<str>);

/// A text that no namespace can be called.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid namespace {}: expected {EXPECTED}", quoted(_0))]
pub struct InvalidNamespace(String);

impl Namespace {
    /// Parses an option or a parameter, which selects no namespace if it is empty or [`DEFAULT`].
    ///
    /// # Errors
    /// The text is not the name of a namespace.
    pub fn parse_optional(text: &str) -> Result<Option<Namespace>, InvalidNamespace> {
        match text {
            "" | DEFAULT => Ok(None),
            name => name.parse().map(Some),
        }
    }

    /// The namespace whose prefix a name has.
    pub fn of_name(name: &str) -> Option<Namespace> {
        name.split_once(SEPARATOR)?.0.parse().ok()
    }

    /// Adds the prefix to the name of a set, a credential or anything else.
    pub fn prefixed(&self, name: &str) -> String {
        format!("{self}{SEPARATOR}{name}")
    }

    /// Adds the prefix unless a name has it, so that users may write `db` or `staging--db`.
    pub fn qualify(&self, name: &str) -> String {
        self.prefixed(self.plain(name))
    }

    /// Returns the name that a unit has in this namespace, whether or not it has the prefix.
    ///
    /// # Errors
    /// The name becomes too long.
    pub fn unit(&self, name: &UnitName) -> Result<UnitName, NameError> {
        UnitName::parse(&self.qualify(name.as_str()))
    }

    /// Whether a name has the prefix.
    pub fn contains(&self, name: &str) -> bool {
        self.plain(name).len() < name.len()
    }

    /// Removes the prefix, if a name has it.
    pub fn plain<'a>(&self, name: &'a str) -> &'a str {
        let rest = name.strip_prefix(&*self.0);
        rest.and_then(|it| it.strip_prefix(SEPARATOR))
            .unwrap_or(name)
    }
}

/// Removes the prefix of [`DEFAULT`], if a name has it.
pub(crate) fn without_default(name: &str) -> Option<&str> {
    name.strip_prefix(DEFAULT)?.strip_prefix(SEPARATOR)
}

/// Adds the prefix of [`DEFAULT`].
pub(crate) fn in_default(name: &str) -> String {
    format!("{DEFAULT}{SEPARATOR}{name}")
}

impl FromStr for Namespace {
    type Err = InvalidNamespace;

    fn from_str(name: &str) -> Result<Self, InvalidNamespace> {
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        let is_word = |word: &str| !word.is_empty() && word.chars().all(is_allowed);
        let is_valid = name.len() <= MAX_LENGTH
            && name.starts_with(|c: char| c.is_ascii_lowercase())
            && name.split('-').all(is_word)
            && name != DEFAULT;
        is_valid
            .then(|| Namespace(name.into()))
            .ok_or_else(|| InvalidNamespace(name.to_owned()))
    }
}

impl fmt::Display for Namespace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

unitfile::serde_as_text!(Namespace);

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn no_prefix_is_the_beginning_of_another() {
        assert!("pr-12".parse::<Namespace>().is_ok());
        for invalid in ["", "a--b", "a-", "1a", "A", "a.b", "a/b", DEFAULT] {
            assert!(invalid.parse::<Namespace>().is_err(), "{invalid}");
        }
        let namespace: Namespace = "pr".parse().unwrap();
        assert!(!namespace.contains("pr-12--db.service"));
        assert_eq!(namespace.qualify("db.service"), "pr--db.service");
        assert_eq!(namespace.qualify("pr--db.service"), "pr--db.service");
        assert_eq!(Namespace::of_name("pr--a--b.service"), Some(namespace));
    }
}
