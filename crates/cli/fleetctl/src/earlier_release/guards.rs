//! Admission checks that fleetctl makes itself, because a server before 1.5.0 does not. They see
//! only the units that a command names.

use std::collections::BTreeMap;

use anyhow::Context;
use api_types::v2::{Proposal, StickyUnit};
use api_types::warning::{Warning, WarningKind, plain_verdict};
use client::{Client, unit_file};
use model::protocol::JUDGMENT;
use model::{Cluster, FileRecord, RecordChange, UnitRecord};
use terminal::format;
use terminal::warnings::warn;
use unit_directory::Boundary;
use unitfile::{UnitFile, UnitName};

use crate::volumes;

/// Warns of data that a move, drain or reboot leaves behind, or that `forget` gives up.
pub(crate) async fn warn_of_proposal(client: &Client, changes: &Proposal) {
    if !changes.concerns_machines() {
        return;
    }
    let leaves = |unit: &str, machine: &str| {
        changes.moves.get(unit).is_some_and(|to| to != machine)
            || changes
                .drain
                .iter()
                .chain(&changes.reboot)
                .any(|id| id == machine)
    };
    volumes::warn_of_local_data(client, leaves).await;
    let forgotten = Vec::from_iter(changes.forget.iter().map(String::as_str));
    for volume in volumes::for_remark(client).await {
        volume
            .describe_loss(&forgotten)
            .inspect(|loss| volumes::warn(loss));
    }
    // check only a single move: several come from a rebalance, which moves no sticky units
    if let [(unit, to)] = Vec::from_iter(&changes.moves)[..]
        && let Ok(Some(leaving)) = client.explain(unit).await
        && leaving.status.machine_id != *to
        && let Some(data) = StickyUnit::describe_data(&leaving.sticky_units)
    {
        let machine = format::short_machine(&leaving.status.machine_id);
        warn(&Warning {
            line: format!("This leaves {data} behind on {machine} (Sticky=yes)"),
            kind: (!changes.sticky).then_some(WarningKind::DataLeftBehind),
        });
    }
}

/// Warns if `units`, which are submitted to a namespace without a deployment, share something with
/// units outside of it. Does nothing if the server makes this check.
///
/// # Errors
/// If the request fails.
pub(crate) async fn check_boundary(
    client: &Client,
    units: BTreeMap<&UnitName, &UnitFile>,
) -> anyhow::Result<()> {
    if client.namespace().get().is_none()
        || units.is_empty()
        || client.capabilities().await?.protocol >= JUDGMENT
    {
        return Ok(());
    }
    let mut cluster = Cluster::default();
    for unit in client
        .units()
        .await
        .context("Error retrieving list of units")?
    {
        if let (Ok(name), Ok(file), Ok(state)) = (
            UnitName::parse(&unit.name),
            unit_file(&unit),
            unit.desired_state.parse(),
        ) {
            let (hash, file) = (file.hash(), file.into());
            cluster.apply(RecordChange::File(
                hash,
                Some(FileRecord { file, revision: 0 }),
            ));
            cluster.apply(RecordChange::Unit(name, Some(UnitRecord::new(hash, state))));
        }
    }
    let findings = Boundary::check_units(units, &cluster);
    plain_verdict(&findings)?.iter().for_each(warn);
    Ok(())
}
