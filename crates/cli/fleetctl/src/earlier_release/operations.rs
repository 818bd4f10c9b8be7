//! `fleetctl scale` for a cluster before 1.3.0: fleetctl starts and removes the instances itself.

use anyhow::Context;
use client::{Client, unit_file};
use model::{DesiredState, requirements};
use terminal::output;
use unitfile::UnitName;

use super::piecemeal::{Put, make_changes};
use crate::args::Blocking;

/// Starts and removes instances. Returns whether that has succeeded, and `Instances=` of the template.
pub(crate) async fn scale(
    client: &Client,
    template: &UnitName,
    count: u32,
    blocking: &Blocking,
) -> anyhow::Result<(bool, Option<u32>)> {
    let existing = client.unit_summaries().await;
    let existing = existing.context("Error retrieving list of units")?;
    let scaling = unit_directory::scale(template, count, &existing)?;
    let unit = client.unit(template.as_str()).await?;
    let file = unit
        .and_then(|unit| unit_file(&unit).ok())
        .with_context(|| format!("the cluster has no unit file for {template}"))?;
    let starts = Vec::from_iter(scaling.start.into_iter().map(|(name, is_new)| Put {
        name,
        file: is_new.then(|| requirements::instance_file(&file)),
        state: DesiredState::Launched,
        is_retry: false,
        set: scaling.set.clone(),
        started_by: None,
    }));
    if starts.is_empty() && scaling.remove.is_empty() {
        output::eprint(&format!("{template} has {count} instances already"));
    }
    let succeeded = make_changes(client, &starts, &scaling.remove, blocking).await?;
    Ok((succeeded, requirements::instances(&file)))
}
