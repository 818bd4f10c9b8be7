//! Finds the units with volumes for which the name of an application or a process stands.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use api_types::v2::VolumeState;
use application::{Target, Unclear};
use client::Client;

use crate::unit_argument::wider::widen;
use crate::unit_argument::{UnitArgument, find_argument, find_arguments};

/// Replaces each argument that names no unit with one unit for each volume of its meaning.
///
/// # Errors
/// An argument has several meanings, or a request fails.
pub(super) async fn with_volumes(client: &Client, texts: &[String]) -> Result<Vec<UnitArgument>> {
    let arguments = find_arguments(client, texts).await;
    widen(client, arguments, async |argument, target| {
        owners(client, argument, target).await
    })
    .await
}

/// As [`with_volumes`], for a command that takes one unit.
///
/// # Errors
/// The argument stands for several units, or a request fails.
pub(super) async fn only_with_volumes(client: &Client, text: &str) -> Result<String> {
    let units = with_volumes(client, &[text.to_owned()]).await?;
    let unit = Unclear::choose(text, units, |unit| unit.name.clone())?;
    Ok(unit.map_or_else(|| text.to_owned(), |unit| unit.name))
}

/// Parses the argument of a command that replaces or deletes data, and never widens it.
///
/// # Errors
/// The argument stands for units with other names.
pub(super) async fn exact(client: &Client, text: &str, command: &str) -> Result<String> {
    let unit = find_argument(client, text).await.name;
    let wider = only_with_volumes(client, text).await?;
    if wider != unit {
        bail!("No unit is called {text}; did you mean \"fleetctl {command} {wider}\"?");
    }
    Ok(unit)
}

/// Returns nothing if a destroyed unit of the argument's name has left data or backups.
async fn owners(client: &Client, argument: &UnitArgument, target: &Target) -> Result<Vec<String>> {
    let volumes = client.volumes().await?.volumes;
    let backups = super::backups::fetch(client, &argument.name, "");
    let has_data = volumes.iter().any(|it| it.units.contains(&argument.name));
    if has_data || backups.await.is_ok_and(|found| !found.is_empty()) {
        return Ok(Vec::new());
    }
    let is_own = |unit: &String| target.copies().any(|it| it.name.as_str() == unit);
    let in_use = volumes.into_iter();
    let in_use = in_use.filter(|it| it.state == VolumeState::InUse && it.mode != "scratch");
    let units = BTreeSet::from_iter(in_use.filter_map(|it| it.units.into_iter().find(is_own)));
    Ok(Vec::from_iter(units))
}
