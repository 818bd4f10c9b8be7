//! `--namespace`, which commands get from [`Client::namespace`].
//!
//! A command parses its units as [`UnitArgument`](crate::unit_argument::UnitArgument), and its sets and
//! credentials as [`GivenName`]. Output has the whole names, which work with and without the option.

use anyhow::Context;
use api_types::warning::WarningKind;
use client::Client;
use terminal::warnings::warn;
use unit_directory::Scope;

/// A set or a credential as given on the command line, with or without the prefix of the namespace.
#[derive(Debug, Clone)]
pub(crate) struct GivenName(String);

impl GivenName {
    /// The text on the command line.
    pub(crate) fn as_typed(&self) -> &str {
        &self.0
    }

    /// The name in the cluster.
    pub(crate) fn qualified(&self, client: &Client) -> String {
        client.namespace().qualify(&self.0)
    }
}

impl clap::builder::ValueParserFactory for GivenName {
    type Parser = clap::builder::ValueParser;

    fn value_parser() -> Self::Parser {
        use clap::builder::{NonEmptyStringValueParser, TypedValueParser as _};
        NonEmptyStringValueParser::new().map(GivenName).into()
    }
}

/// Warns if the namespace is given but empty. With `STAGE` unset, `--namespace "$STAGE"` would act
/// on the units outside of all namespaces, which may be production.
pub(crate) fn warn_if_empty(client: &Client) {
    if client.namespace().is_empty {
        let source = client.namespace().variable.unwrap_or("--namespace");
        warn(&WarningKind::EmptyNamespace.says(format!(
            "{source} is empty, so no namespace is selected; write \"default\" if that is intended"
        )));
    }
}

/// Warns if an environment variable has selected the namespace, and a named unit exists only
/// outside of it. A script may use a variable such as `FLEET_NAMESPACE` for a purpose of its own.
pub(crate) async fn warn_if_only_outside(client: &Client, names: impl Iterator<Item = &str>) {
    let Some((namespace, variable)) = client.namespace().get().zip(client.namespace().variable)
    else {
        return;
    };
    // the command itself reports a server that fails
    let units = client.unit_summaries().await.unwrap_or_default();
    let exists = |name: &str| {
        units
            .iter()
            .any(|unit| unit.name == name || model::glob::matches(name, &unit.name))
    };
    for plain in names
        .filter(|name| !exists(name))
        .map(|name| namespace.plain(name))
        .filter(|name| exists(name))
    {
        warn(&WarningKind::OutsideNamespace.says(format!("{plain} exists only outside of the namespace {namespace}, which {variable} selects; add --namespace default or --namespace {namespace}")));
    }
}

/// Returns the namespace with the units that the cluster has in it.
///
/// # Errors
/// If the request fails.
pub(crate) async fn scope(client: &Client) -> anyhow::Result<Option<Scope>> {
    let Some(namespace) = client.namespace().get() else {
        return Ok(None);
    };
    let mut scope = Scope::new(namespace.clone());
    let units = client.unit_files().await;
    for (name, file) in units.context("Error retrieving list of units")? {
        if namespace.contains(name.as_str()) {
            scope.add(&name, &file);
        }
    }
    Ok(Some(scope))
}
