//! `--namespace`: the one place that turns the names which people give into those of the cluster.
//!
//! A command gets this by parsing its units as [`UnitArgument`](crate::unit_argument::UnitArgument), and
//! its sets and credentials with [`name`]. A list filters by [`contains`]. Output has the whole names,
//! which work with and without the option.

use std::sync::OnceLock;

use anyhow::Context;
use client::{Client, unit_file};
use model::Namespace;
use model::namespace::InvalidNamespace;
use unit_directory::Scope;
use unitfile::UnitName;

static CURRENT: OnceLock<Namespace> = OnceLock::new();

/// The value of `--namespace`.
#[derive(Debug, Clone)]
pub(crate) struct Choice(Option<Namespace>);

impl Choice {
    pub(crate) fn parse(text: &str) -> Result<Choice, InvalidNamespace> {
        Namespace::parse_optional(text).map(Choice)
    }

    /// Makes this the namespace of the process. Returns whether that has changed the meaning of names.
    pub(crate) fn enter(&self) -> bool {
        self.0.clone().is_some_and(|it| CURRENT.set(it).is_ok())
    }
}

pub(crate) fn current() -> Option<&'static Namespace> {
    CURRENT.get()
}

/// The cluster's name for a unit, a set or a credential, or for a pattern of them.
pub(crate) fn qualify(name: &str) -> String {
    current().map_or_else(|| name.to_owned(), |it| it.qualify(name))
}

/// The name that the file of a unit has.
pub(crate) fn plain(name: &str) -> &str {
    current().map_or(name, |it| it.plain(name))
}

/// Whether lists show the unit, set or credential with this name.
pub(crate) fn contains(name: &str) -> bool {
    current().is_none_or(|it| it.contains(name))
}

/// The parser for an argument that names a set or a credential.
pub(crate) fn name() -> impl clap::builder::TypedValueParser<Value = String> {
    use clap::builder::{NonEmptyStringValueParser, TypedValueParser as _};
    NonEmptyStringValueParser::new().map(|name| qualify(&name))
}

/// The names to ask the server for: these, or else all of the namespace.
pub(crate) fn or_all(units: &[String]) -> Vec<String> {
    match current() {
        Some(namespace) if units.is_empty() => vec![namespace.prefixed("*")],
        _ => units.to_vec(),
    }
}

/// Returns the namespace with the units that the cluster has in it.
///
/// # Errors
/// If the request fails.
pub(crate) async fn scope(client: &Client) -> anyhow::Result<Option<Scope>> {
    let Some(namespace) = current() else {
        return Ok(None);
    };
    let mut scope = Scope::new(namespace.clone());
    let units = client.units().await;
    for unit in units.context("Error retrieving list of units")? {
        if let (Ok(name), Ok(file)) = (UnitName::parse(&unit.name), unit_file(&unit))
            && contains(&unit.name)
        {
            scope.add(&name, &file);
        }
    }
    Ok(Some(scope))
}
