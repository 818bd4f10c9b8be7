//! Gives units other files, and keeps their desired states: for `undo` and `credential set`.

use std::collections::BTreeMap;

use anyhow::Context;
use api_types::v2::{PutResult, UndoneUnit, UnitStatus};
use client::{Client, UnitWatch};
use model::DesiredState;
use unitfile::UnitFile;

use super::{Sent, UnitChange, is_activated_service, send_changes, settle_time, wait_for_changes};
use crate::args::Blocking;
use crate::unit_argument::is_template;
use crate::wait::Goal;

/// Which side writes the new files.
enum Writer {
    /// fleetctl has yet to send the changes.
    Fleetctl,
    /// The server has made the changes, with these results by unit.
    Server(BTreeMap<String, PutResult>),
}

/// Gives units new files, and waits until those that run have them. Returns whether all units have
/// their files.
pub(crate) async fn replace_files(
    client: &Client,
    files: Vec<(String, UnitFile)>,
    blocking: &Blocking,
) -> anyhow::Result<bool> {
    let (names, files): (Vec<_>, _) = files.into_iter().unzip();
    let statuses = client.statuses_of(&names).await;
    let changes = replacements(files, statuses.context("Error retrieving units")?);
    complete(client, changes, Writer::Fleetctl, blocking).await
}

/// Prints and waits as [`replace_files`] does, for units whose files the server has replaced.
pub(crate) async fn follow_replacements(
    client: &Client,
    units: Vec<UndoneUnit>,
    blocking: &Blocking,
) -> anyhow::Result<bool> {
    let (mut files, mut statuses, mut results) = (Vec::new(), Vec::new(), BTreeMap::new());
    for unit in units {
        files.push(client::from_options(&unit.options)?);
        results.extend(unit.result.map(|result| (unit.before.name.clone(), result)));
        statuses.push(unit.before);
    }
    complete(
        client,
        replacements(files, statuses),
        Writer::Server(results),
        blocking,
    )
    .await
}

/// Sends the changes if necessary, and waits for the units that run. Returns whether all have
/// succeeded.
async fn complete(
    client: &Client,
    by_state: BTreeMap<DesiredState, Vec<UnitChange>>,
    mut writer: Writer,
    blocking: &Blocking,
) -> anyhow::Result<bool> {
    let mut is_complete = true;
    for (desired, changes) in by_state {
        let names = changes
            .iter()
            .map(|change| change.name().to_owned())
            .collect();
        let watch = UnitWatch::open(client.clone(), names).await?;
        let (goal, mut sent) = (Goal::from(desired), Sent::default());
        match &mut writer {
            Writer::Fleetctl => sent = send_changes(client, goal, &changes).await?,
            Writer::Server(results) => {
                for change in &changes {
                    let result = results.remove(change.name()).unwrap_or_default();
                    sent.add(client, goal, change, result);
                }
            }
        }
        let failed = if goal == Goal::Started || changes.iter().any(UnitChange::is_update) {
            wait_for_changes(client, goal, &changes, sent, blocking, watch).await?
        } else {
            sent.refused
        };
        is_complete &= failed.is_empty();
    }
    Ok(is_complete)
}

/// The changes for the units that have another file, or are about to get one, by desired state.
///
/// A template must be in the same request as its running instances. These are usually launched. But
/// if only `web@1.socket` starts `web@1.service`, that runs while loaded, and `web@.service` goes
/// with the loaded units.
fn replacements(
    files: Vec<UnitFile>,
    statuses: Vec<UnitStatus>,
) -> BTreeMap<DesiredState, Vec<UnitChange>> {
    let is_launched = |status: &UnitStatus| status.desired_state == DesiredState::Launched;
    let are_activated =
        !statuses.iter().any(is_launched) && statuses.iter().any(is_activated_service);
    let state_of_instances = if are_activated {
        DesiredState::Loaded
    } else {
        DesiredState::Launched
    };
    let mut by_state: BTreeMap<DesiredState, Vec<UnitChange>> = BTreeMap::new();
    for (file, status) in files.into_iter().zip(statuses) {
        if status.differs_from(&file) {
            let desired = if is_template(&status.name) {
                state_of_instances
            } else {
                status.desired_state.known().unwrap_or_default()
            };
            by_state.entry(desired).or_default().push(UnitChange {
                settle_time: Some(settle_time(&status.name, &file)),
                file: Some(file),
                ..UnitChange::set_state(status)
            });
        }
    }
    by_state
}
