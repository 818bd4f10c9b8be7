//! What several commands ask and say about volumes.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use api_types::v2::{Volume, VolumeAction, VolumeReply, VolumeRequest, VolumeState, Volumes};
use api_types::warning::WarningKind;
use client::Client;
use model::resources::format_size;
use model::text::shell_word;
use terminal::{format, output, warnings};

use crate::timestamp;

/// Returns the volumes of the namespace.
///
/// # Errors
/// If the request fails.
pub(crate) async fn list_with_sizes(client: &Client) -> anyhow::Result<Volumes> {
    let listed = client.volumes_with_sizes().await;
    let mut listed = listed.context("Unable to list the volumes")?;
    if let Some(namespace) = client.namespace().get() {
        listed.volumes.retain(|volume| volume.is_in(namespace));
    }
    Ok(listed)
}

/// Returns all volumes for a note or warning. Empty if the request fails, because a missing note
/// must not fail the command.
pub(crate) async fn for_remark(client: &Client) -> Vec<Volume> {
    client.volumes().await.unwrap_or_default().volumes
}

async fn in_use(client: &Client) -> Vec<Volume> {
    let mut volumes = for_remark(client).await;
    volumes.retain(|volume| volume.state == VolumeState::InUse);
    volumes
}

/// The answer to a request has broken off. Its machine may still carry it out.
#[derive(Debug)]
pub(crate) struct ConnectionLost;

impl std::fmt::Display for ConnectionLost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the connection was lost; \"fleetctl operations\" shows whether the cluster has finished")
    }
}

/// Sends a request, prints its progress, and returns its result. If `machine` is empty, the server
/// chooses the machine.
///
/// # Errors
/// If the request fails.
pub(crate) async fn request(
    client: &Client,
    action: VolumeAction,
    machine: &str,
) -> anyhow::Result<String> {
    request_with(client, action, machine, |_| Ok(())).await
}

/// As [`request`], and passes backups and data to `receive`.
///
/// # Errors
/// If the request or `receive` fails.
pub(crate) async fn request_with(
    client: &Client,
    action: VolumeAction,
    machine: &str,
    mut receive: impl FnMut(VolumeReply) -> anyhow::Result<()>,
) -> anyhow::Result<String> {
    let request = VolumeRequest {
        action,
        machine_id: machine.to_owned(),
        author: String::new(),
    };
    let mut replies = client.request_volumes(&request).await?;
    loop {
        match replies.next_item().await.context(ConnectionLost)? {
            Some(VolumeReply::Progress(text)) => output::eprint(&text),
            Some(VolumeReply::Done(result)) => return Ok(result),
            Some(VolumeReply::Error(problem)) => bail!(problem),
            Some(reply) => receive(reply)?,
            None => bail!(ConnectionLost),
        }
    }
}

/// Makes a backup, and returns the result for people.
///
/// # Errors
/// If the backup fails.
pub(crate) async fn back_up(client: &Client, unit: &str) -> anyhow::Result<String> {
    let result = request(
        client,
        VolumeAction::Backup {
            unit: unit.to_owned(),
        },
        "",
    )
    .await;
    Ok(format!(
        "Unit {unit} saved in {}",
        result.with_context(|| format!("Unable to back up {unit}"))?
    ))
}

/// Warns of the data that stays behind when units leave their machines. `leaves` gets a unit's name
/// and a machine ID. Sticky units are left out, because they have a warning of their own.
pub(crate) async fn warn_of_local_data(client: &Client, leaves: impl Fn(&str, &str) -> bool) {
    for volume in in_use(client)
        .await
        .iter()
        .filter(|volume| volume.stays_behind() && !volume.sticky)
    {
        if let Some(unit) = volume
            .units
            .iter()
            .find(|unit| leaves(unit, &volume.machine_id))
        {
            warnings::warn(&Volume::left_behind(unit, &volume.name, &volume.machine_id));
        }
    }
}

/// The volumes whose latest data is on one machine only, apart from those of units that stay there.
pub(crate) async fn only_copies(client: &Client) -> Vec<Volume> {
    let mut volumes = for_remark(client).await;
    volumes.retain(|volume| volume.is_only_copy() && !(volume.sticky && volume.stays_behind()));
    volumes
}

/// One line for each volume whose replaced data takes notable space.
pub(crate) async fn describe_set_aside(client: &Client) -> String {
    const NOTABLE_BYTES: u64 = 100 << 20;
    let is_replaced = |volume: &Volume| volume.state == VolumeState::Replaced && !volume.offline;
    if !for_remark(client).await.iter().any(is_replaced) {
        return String::new();
    }
    let mut sizes = BTreeMap::<String, Vec<Option<u64>>>::new();
    for volume in client
        .volumes_with_sizes()
        .await
        .unwrap_or_default()
        .volumes
        .into_iter()
        .filter(is_replaced)
    {
        sizes
            .entry(volume.name)
            .or_default()
            .push(volume.size_bytes);
    }
    let describe = |(name, sizes): (String, Vec<Option<u64>>)| {
        let amount = match sizes.into_iter().sum() {
            Some(..NOTABLE_BYTES) => return None,
            Some(bytes) => format_size(bytes),
            // measuring has taken too long
            None => "an unknown amount".to_owned(),
        };
        Some(format!(
            "{name} keeps {amount} of old data from before failovers or restores. Delete it with \
             \"fleetctl volume remove --old {}\", or let VolumeKeepReplacedSec= do that.\n",
            shell_word(&name)
        ))
    };
    sizes.into_iter().filter_map(describe).collect()
}

/// Prints a warning about data.
pub(crate) fn warn(text: &str) {
    warnings::warn(&WarningKind::DataAtRisk.says(text));
}

/// The lines of `fleetctl why` about the volumes of a unit.
pub(crate) async fn describe(client: &Client, unit: &str, full: bool) -> String {
    let volumes = for_remark(client).await;
    let is_set_aside = |volume: &Volume| !volume.path.is_empty();
    volumes
        .iter()
        .filter(|volume| !is_set_aside(volume) && volume.units.iter().any(|user| user == unit))
        .map(|volume| describe_volume(volume, full))
        .collect()
}

fn describe_volume(volume: &Volume, full: bool) -> String {
    let machine = |id: &str| format::machine_id(id, full);
    let time = timestamp::format_seconds;
    let mut details = vec![volume.describe_state(machine, time)];
    if volume.is_managed() {
        details.push(format!("VolumeMode={}", volume.mode));
    }
    if volume.stays_behind() && !volume.sticky {
        details.push("stays behind if the unit moves".to_owned());
    }
    if volume.is_replicated() {
        let replicas = volume.describe_replicas(machine);
        details.push(format!("replicas: {}", format::or_dash(&replicas)));
    }
    if let Some(seconds) = volume.backup_time {
        details.push(format!("backup of {}", time(seconds)));
    }
    let limits = String::from_iter(volume.limits.iter().map(|limit| format!(" {limit}")));
    let protection = volume
        .protection
        .known()
        .filter(|_| volume.is_managed())
        .map(|level| format!("Protection: {level}.{limits}\n"))
        .unwrap_or_default();
    let problems = String::from_iter(
        volume
            .problems
            .iter()
            .map(|problem| warnings::line(&WarningKind::DataAtRisk.says(problem))),
    );
    format!(
        "Volume {} on {}: {}.\n{protection}{problems}",
        volume.name,
        machine(&volume.machine_id),
        details.join("; ")
    )
}
