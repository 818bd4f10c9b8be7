//! Arguments that name no unit, but a service, a process, a set or a domain.
//!
//! The crate `application` decides what a name stands for. This file asks it only if the cluster has no
//! unit of that name, so a name that works in a script keeps its meaning.

use anyhow::{Context, bail};
use api_types::warning::WarningKind;
use application::{Catalog, Entry, Meaning, Target, Unclear};
use client::Client;
use model::text::shell_word;
use terminal::warnings;

use super::{SERVICE, UnitArgument, find_argument, instances_argument, instances_pattern};
use crate::namespace::GivenName;

impl UnitArgument {
    /// Whether the argument could stand for more than a unit. `web.service` and `web@1` cannot.
    fn may_be_wider(&self) -> bool {
        !self.text.ends_with(SERVICE) && !self.text.contains(['@', '*', '['])
    }
}

/// Returns the catalog and the arguments to look up in it, unless all arguments name units. A failed
/// request counts as a unit: the command is about to report it.
async fn unknown<'a>(
    client: &Client,
    arguments: &'a [UnitArgument],
) -> Option<(Catalog, Vec<&'a UnitArgument>)> {
    let mut open = Vec::from_iter(arguments.iter().filter(|it| it.may_be_wider()));
    match open[..] {
        [] => {}
        [only] if !only.has_valid_name() => {}
        [only] if client.unit(&only.name).await.ok()?.is_some() => return None,
        [_] => {}
        _ => {
            let units = client.unit_summaries().await.ok()?;
            open.retain(|argument| units.iter().all(|unit| unit.name != argument.name));
        }
    }
    if open.is_empty() {
        return None;
    }
    Some((client.catalog().await.ok()?, open))
}

/// Returns what an argument stands for, with the catalog. `None` if it names a unit, or nothing.
///
/// # Errors
/// It has several meanings.
pub(crate) async fn find_target(
    client: &Client,
    argument: &UnitArgument,
) -> Result<Option<(Catalog, Target)>, Unclear> {
    let Some((catalog, _)) = unknown(client, std::slice::from_ref(argument)).await else {
        return Ok(None);
    };
    let target = catalog.resolve(&argument.text, client.namespace().get())?;
    Ok(target.map(|target| (catalog, target)))
}

/// Returns the units of the option `--set`, with the catalog.
///
/// # Errors
/// The set does not exist, or a request fails.
pub(crate) async fn find_set(
    client: &Client,
    set: &GivenName,
) -> anyhow::Result<(Catalog, Target)> {
    let set = set.qualified(client);
    let catalog = client.catalog().await.context("Error retrieving sets")?;
    if catalog.sets().all(|other| other != set) {
        bail!("Set {set} does not exist; \"fleetctl list-sets\" lists the sets");
    }
    let target = catalog.target(Meaning::Set(set));
    Ok((catalog, target))
}

/// Replaces each argument that names no unit with the units that `select` takes from its target. If it
/// takes none, the argument stays.
///
/// # Errors
/// An argument has several meanings, or `select` fails.
pub(crate) async fn widen(
    client: &Client,
    arguments: Vec<UnitArgument>,
    select: impl AsyncFn(&UnitArgument, &Target) -> anyhow::Result<Vec<String>>,
) -> anyhow::Result<Vec<UnitArgument>> {
    let Some((catalog, open)) = unknown(client, &arguments).await else {
        return Ok(arguments);
    };
    let mut widened = Vec::new();
    for argument in &arguments {
        let mut names = Vec::new();
        if open.contains(&argument)
            && let Some(target) = catalog.resolve(&argument.text, client.namespace().get())?
        {
            names = select(argument, &target).await?;
        }
        widened.extend(names.is_empty().then(|| argument.clone()));
        widened.extend(
            names
                .iter()
                .map(|name| UnitArgument::new(client.namespace(), name)),
        );
    }
    Ok(super::without_repetitions(widened))
}

/// As [`widen`], for a command that only reads: a target becomes its [`patterns`].
///
/// # Errors
/// An argument has several meanings.
pub(crate) async fn widen_to_patterns(
    client: &Client,
    arguments: Vec<UnitArgument>,
) -> anyhow::Result<Vec<UnitArgument>> {
    widen(client, arguments, async |_, target| Ok(patterns(target))).await
}

/// Whether a list may widen its arguments. In a pipe it does not: a script may take an empty list as
/// proof that a unit does not exist, or pass the list to `destroy`.
pub(crate) fn may_widen_list() -> bool {
    std::io::IsTerminal::is_terminal(&std::io::stdout())
}

/// Selects all units of a target, including the instances that an update adds for a while.
pub(crate) fn patterns(target: &Target) -> Vec<String> {
    let names = target.services().into_iter().map(ToString::to_string);
    Vec::from_iter(names.map(|name| instances_pattern(&name).unwrap_or(name)))
}

/// Returns the service for which an argument stands, unless it names a unit. For a set or a domain,
/// that is its only service with a unit that `fits`.
async fn service(
    client: &Client,
    argument: &UnitArgument,
    fits: fn(&Entry) -> bool,
) -> Result<Option<Target>, Unclear> {
    match unknown(client, std::slice::from_ref(argument)).await {
        Some((catalog, _)) => {
            catalog.resolve_service(&argument.text, client.namespace().get(), fits)
        }
        None => Ok(None),
    }
}

/// Parses the argument of a command for a unit or a template.
///
/// # Errors
/// It has several meanings.
pub(crate) async fn find_service(
    client: &Client,
    text: &str,
    fits: fn(&Entry) -> bool,
) -> Result<UnitArgument, Unclear> {
    let argument = find_argument(client, text).await;
    Ok(match service(client, &argument, fits).await? {
        Some(Target {
            meaning: Meaning::Service(name),
            ..
        }) => argument.for_sibling(name.as_str()),
        _ => argument,
    })
}

/// Parses the argument of a command for which any instance of a service will do.
///
/// # Errors
/// It has several meanings.
pub(crate) async fn find_any_copy(client: &Client, text: &str) -> Result<UnitArgument, Unclear> {
    let argument = find_argument(client, text).await;
    let mut target = None;
    if let Some((catalog, _)) = unknown(client, std::slice::from_ref(&argument)).await {
        let namespace = client.namespace().get();
        target = match catalog.resolve_service(text, namespace, |unit| !unit.kind.is_job())? {
            None => catalog.resolve_ending(text, namespace)?,
            found => found,
        };
    }
    let copy = target.as_ref().map(|it| it.any_copy(text)).transpose()?;
    Ok(copy.flatten().map_or(argument.clone(), |it| {
        argument.for_sibling(it.name.as_str())
    }))
}

/// Parses the argument of a command for exactly one unit.
///
/// # Errors
/// It stands for several.
pub(crate) async fn find_only_copy(client: &Client, text: &str) -> Result<UnitArgument, Unclear> {
    let argument = find_argument(client, text).await;
    let target = service(client, &argument, |unit| !unit.kind.is_job()).await?;
    let copies = target.iter().flat_map(Target::copies);
    let copy = Unclear::choose(text, copies, |unit| unit.name.stem().to_owned())?;
    Ok(copy.map_or(argument.clone(), |it| {
        argument.for_sibling(it.name.as_str())
    }))
}

/// Warns of the arguments that name no unit, but have a wider meaning. A command that stops or deletes
/// does not act on that meaning.
pub(crate) async fn suggest_full_names(client: &Client, arguments: &[UnitArgument], verb: &str) {
    let Some((catalog, open)) = unknown(client, arguments).await else {
        return;
    };
    for UnitArgument { text, .. } in open {
        let remedy = match catalog.resolve(text, client.namespace().get()) {
            Ok(Some(target)) => format!("did you mean \"fleetctl {verb} {}\"?", full_name(&target)),
            Ok(None) => continue,
            Err(unclear) => unclear.to_string(),
        };
        warnings::warn(
            &WarningKind::UnknownName.says(format!("no unit is called {text}; {remedy}")),
        );
    }
}

/// The arguments that name a target without widening.
pub(crate) fn full_name(target: &Target) -> String {
    if let Some(set) = target.set() {
        return format!("--set {}", shell_word(set));
    }
    let services = target.services().into_iter().map(ToString::to_string);
    let arguments = services.map(|it| instances_argument(&it).unwrap_or_else(|| shell_word(&it)));
    Vec::from_iter(arguments).join(" ")
}
