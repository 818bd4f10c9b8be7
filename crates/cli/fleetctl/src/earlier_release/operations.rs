//! `scale`, `rebalance` and the deadline of a drain, in a cluster whose leader may not carry them out.

use anyhow::Context;
use api_types::v2::{Cordon, PlannedMove};
use client::{Client, ClientError, unit_file};
use model::{DesiredState, requirements};
use terminal::output;
use unitfile::UnitName;

use crate::args::Blocking;
use crate::moves::move_and_wait;
use crate::piecemeal::{Put, make_changes};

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

/// Makes moves one after the other, until the first failure.
pub(crate) async fn rebalance(
    client: &Client,
    moves: &[PlannedMove],
    print: fn(&str),
) -> anyhow::Result<()> {
    for PlannedMove { unit, to, .. } in moves {
        print(
            &move_and_wait(client, unit, to, false)
                .await?
                .describe(unit, crate::wait::name),
        );
    }
    Ok(())
}

/// Whether the cluster has dropped the deadline of a machine's drain, and still paces it. Returns the
/// cordon that moves all remaining units at once.
pub(crate) async fn cordon_for_deadline(
    client: &Client,
    machine_id: &str,
) -> Result<Option<Cordon>, ClientError> {
    let drain = Some(u32::MAX);
    let cordon = client.cordons().await?.remove(machine_id);
    let paced =
        cordon.filter(|it| it.deadline.is_none() && it.drain.is_some() && it.drain != drain);
    Ok(paced.map(|cordon| Cordon { drain, ..cordon }))
}
