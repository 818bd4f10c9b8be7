//! `--namespace`, which commands get from [`Client::namespace`].
//!
//! A command parses its units as [`UnitArgument`](crate::unit_argument::UnitArgument), and its sets and
//! credentials as [`GivenName`]. Output has the whole names, which work with and without the option.

use anyhow::Context;
use client::Client;
use unit_directory::Scope;

/// A set or a credential as given on the command line, with or without the prefix of the namespace.
#[derive(Debug, Clone)]
pub(crate) struct GivenName(String);

impl GivenName {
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
