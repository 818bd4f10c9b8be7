//! The error for a unit that the cluster does not have.

use std::io::{IsTerminal, stderr, stdout};

use anyhow::anyhow;
use client::Client;
use nix::sys::stat::fstat;

use crate::unit_argument::{UnitArgument, is_template, parse_arguments, wider};

/// Maximum number of units to suggest.
const MAX_SUGGESTIONS: usize = 3;
/// The shortest name that is checked for typing errors. Shorter names resemble too many others.
const MIN_LENGTH: usize = 3;

/// The message of fleet 1.0, followed by similar units.
pub(crate) async fn unit_not_found(client: &Client, name: &str) -> anyhow::Error {
    with_similar_units(client, name, &format!("Unit {name} does not exist.")).await
}

/// Returns the names of unit arguments. Fails if a unit does not exist; templates and patterns may
/// match nothing.
pub(crate) async fn checked_names(
    client: &Client,
    texts: &[String],
) -> anyhow::Result<Vec<String>> {
    let arguments = parse_arguments(client.namespace(), texts);
    let arguments = wider::widen_to_patterns(client, arguments).await?;
    for argument in &arguments {
        require_unit(client, argument).await?;
    }
    Ok(arguments
        .into_iter()
        .map(|argument| argument.name)
        .collect())
}

/// Fails if a unit does not exist, unless the argument is a template or a pattern.
pub(crate) async fn require_unit(client: &Client, argument: &UnitArgument) -> anyhow::Result<()> {
    let name = &argument.name;
    // the request of the command reports other errors
    if !argument.is_pattern() && !is_template(name) && matches!(client.unit(name).await, Ok(None)) {
        return Err(unit_not_found(client, name).await);
    }
    Ok(())
}

/// Adds similar units to a message about a unit that does not exist.
pub(crate) async fn with_similar_units(
    client: &Client,
    name: &str,
    message: &str,
) -> anyhow::Error {
    let units = client.units().await.unwrap_or_default().into_iter();
    let names: Vec<String> = units.map(|unit| unit.name).collect();
    let of_template = template(name, &names);
    // Scripts search for the message. They get only the suggestion of a template, on a separate
    // line.
    if is_read_by_script() {
        return match of_template {
            Some(similar) => anyhow!("{message}\nDid you mean {similar}?"),
            None => anyhow!("{message}"),
        };
    }
    let similar = match of_template.or_else(|| similar_names(name, &names)) {
        None => similar_application(client, name).await,
        similar => similar,
    };
    match similar {
        Some(similar) => anyhow!("{} Did you mean {similar}?", as_sentence(message)),
        None => anyhow!("{message}"),
    }
}

/// A set, a process or a domain whose name is one typing error away.
async fn similar_application(client: &Client, name: &str) -> Option<String> {
    let typed = client.namespace().plain(name.strip_suffix(".service")?);
    let names = client.catalog().await.ok()?.names(client.namespace().get());
    let is_similar = |other: &String| strsim::osa_distance(typed, other) == 1;
    names
        .into_iter()
        .find(is_similar)
        .filter(|_| typed.len() >= MIN_LENGTH)
}

fn as_sentence(message: &str) -> String {
    format!("{}.", message.trim_end_matches('.'))
}

/// Whether stdout and stderr go to the same pipe or file, as in `$(fleetctl status web 2>&1)`.
/// Scripts for fleet 1.0 compare that output with the exact message.
fn is_read_by_script() -> bool {
    let file = |stat: nix::sys::stat::FileStat| (stat.st_dev, stat.st_ino);
    let (out, err) = (fstat(stdout()).map(file), fstat(stderr()).map(file));
    !stderr().is_terminal() && out == err
}

/// Suggests `web@` for `web.service`, if the cluster has that template or an instance of it.
fn template(name: &str, units: &[String]) -> Option<String> {
    let (stem, suffix) = name.rsplit_once('.')?;
    let instances = format!("{stem}@*.{suffix}");
    let exists = units
        .iter()
        .any(|unit| model::glob::matches(&instances, unit));
    if !exists {
        return None;
    }
    let template = format!("{stem}@.{suffix}");
    let short_name = template.strip_suffix(".service");
    Some(short_name.unwrap_or(&template).to_owned())
}

/// Units whose names contain this one, or begin with a word that is one typing error away.
fn similar_names(name: &str, units: &[String]) -> Option<String> {
    let (stem, _) = name.rsplit_once('.')?;
    let typed = prefix(name);
    let is_mistyped =
        |unit: &str| typed.len() >= MIN_LENGTH && strsim::osa_distance(typed, prefix(unit)) == 1;
    let similar: Vec<&str> = units
        .iter()
        .filter(|unit| unit.contains(stem) || (is_mistyped(unit) && !is_template(unit)))
        .map(String::as_str)
        .take(MAX_SUGGESTIONS)
        .collect();
    (!similar.is_empty()).then(|| similar.join(" or "))
}

/// A unit's name without its instance and its type.
fn prefix(unit: &str) -> &str {
    let parts = unit.split_once('@').or_else(|| unit.rsplit_once('.'));
    parts.map_or(unit, |(prefix, _)| prefix)
}

#[cfg(test)]
mod tests {
    use super::{similar_names, template};

    #[test]
    fn similar_units_are_suggested() {
        let units = ["backup.timer", "web-cache.service", "web@1.service"].map(str::to_owned);
        for (name, similar) in [
            ("web.service", Some("web@")),
            ("backup.service", Some("backup.timer")),
            ("cache.service", Some("web-cache.service")),
            ("db.service", None),
        ] {
            let found = template(name, &units).or_else(|| similar_names(name, &units));
            assert_eq!(found.as_deref(), similar, "{name}");
        }
    }
}
