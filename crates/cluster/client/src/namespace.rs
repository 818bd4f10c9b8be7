//! The namespace in which a client works.

use std::str::FromStr;

use model::Namespace;
use model::namespace::InvalidNamespace;

/// A namespace, or the whole cluster. Turns the names that people give into those of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NamespaceChoice {
    namespace: Option<Namespace>,
    /// The environment variable from which the choice comes, if `--namespace` was not given.
    pub variable: Option<&'static str>,
    /// Whether the value was empty, as that of a shell variable which is not set.
    pub is_empty: bool,
}

impl NamespaceChoice {
    /// The namespace, if one is chosen.
    pub fn get(&self) -> Option<&Namespace> {
        self.namespace.as_ref()
    }

    /// The cluster's name for a unit, a set or a credential, or for a pattern of them.
    pub fn qualify(&self, name: &str) -> String {
        self.get()
            .map_or_else(|| name.to_owned(), |it| it.qualify(name))
    }

    /// The name without the prefix of the namespace: `web.service` for `staging--web.service`.
    pub fn plain<'a>(&self, name: &'a str) -> &'a str {
        self.get().map_or(name, |it| it.plain(name))
    }

    /// Whether lists show the unit, set or credential with this name.
    pub fn contains(&self, name: &str) -> bool {
        self.get().is_none_or(|it| it.contains(name))
    }

    /// The names to ask the server for: these, or else all of the namespace.
    pub fn or_all(&self, units: &[String]) -> Vec<String> {
        match self.get() {
            Some(namespace) if units.is_empty() => vec![namespace.prefixed("*")],
            _ => units.to_vec(),
        }
    }
}

impl FromStr for NamespaceChoice {
    type Err = InvalidNamespace;

    fn from_str(text: &str) -> Result<Self, InvalidNamespace> {
        Ok(NamespaceChoice {
            namespace: Namespace::parse_optional(text)?,
            variable: None,
            is_empty: text.is_empty(),
        })
    }
}
