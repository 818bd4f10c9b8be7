//! `/sets/NAME/backup`: lists the backups of an application's volumes, and makes new ones.

use std::collections::BTreeSet;
use std::time::Duration;

use api_types::v2::{VolumeAction, VolumeBackup, VolumeReply, VolumeRequest, VolumeState};
use axum::Extension;
use axum::extract::Path;
use axum::response::Redirect;
use client::Client;
use futures_util::future::join_all;
use maud::{Markup, html};
use tokio::time::timeout;

use super::{Action, check_role, confirmation_of};
use crate::Visit;
use crate::error::{Error, Result};
use crate::links::{set_path, unit_link};
use crate::page::{Page, Section};
use crate::widgets::{command, table, time};

/// How long the browser waits for a backup. The cluster continues with one that takes longer.
const PATIENCE: Duration = Duration::from_secs(20);

pub(crate) async fn propose(
    Extension(visit): Extension<Visit>,
    Path(set): Path<String>,
) -> Result<Page> {
    check_role(&visit)?;
    let units = units_with_data(&visit.client, &set).await?;
    let lists = join_all(units.iter().map(|unit| list(&visit.client, unit))).await;
    let consequences = html! {
        p { "The units keep running while their volumes are backed up." }
        div #backups { @for list in lists { (list) } }
    };
    let command = command(
        "volume backup",
        &Vec::from_iter(units.iter().map(String::as_str)),
    );
    let (section, back) = (Section::Applications, set_path(&set));
    Ok(confirmation_of(
        section,
        Action::Backup,
        &set,
        &command,
        &back,
        &consequences,
    ))
}

pub(crate) async fn perform(
    Extension(visit): Extension<Visit>,
    Path(set): Path<String>,
) -> Result<Redirect> {
    check_role(&visit)?;
    let units = units_with_data(&visit.client, &set).await?;
    let backups = units
        .into_iter()
        .map(|unit| timeout(PATIENCE, send(&visit.client, VolumeAction::Backup { unit })));
    for outcome in join_all(backups).await.into_iter().flatten() {
        outcome?;
    }
    Ok(Action::Backup.requested(&set_path(&set)))
}

/// One unit of the set for each volume that can be backed up.
async fn units_with_data(client: &Client, set: &str) -> Result<BTreeSet<String>> {
    let (summaries, listed) = tokio::try_join!(client.unit_summaries(), client.volumes())?;
    let is_own = |unit: &String| summaries.iter().any(|it| it.name == *unit && it.set == set);
    let volumes = listed.volumes.into_iter();
    let in_use = volumes.filter(|it| it.state == VolumeState::InUse && it.mode != "scratch");
    let units = BTreeSet::from_iter(in_use.filter_map(|it| it.units.into_iter().find(is_own)));
    if units.is_empty() {
        return Err(Error::conflict(format!("{set} has no volumes.")));
    }
    Ok(units)
}

async fn list(client: &Client, unit: &str) -> Markup {
    let action = VolumeAction::ListBackups {
        unit: unit.to_owned(),
    };
    let row = |backup: &VolumeBackup| {
        [
            time(backup.time * 1000),
            html! { code { (backup.short_id()) } },
        ]
    };
    html! {
        h2 { "Backups of " (unit_link(unit)) }
        @match timeout(PATIENCE, send(client, action)).await {
            Ok(Ok(backups)) => (table(["Time", "ID"], backups.iter().map(row), "No backups")),
            Ok(Err(error)) => p.notice.warning { (error.message) },
            Err(_) => p.notice.warning { "The repository has not answered in time." },
        }
    }
}

/// Sends a request, and returns the backups in its answer.
async fn send(client: &Client, action: VolumeAction) -> Result<Vec<VolumeBackup>> {
    let request = VolumeRequest {
        action,
        machine_id: String::new(),
        author: String::new(),
    };
    let (mut replies, mut backups) = (client.request_volumes(&request).await?, Vec::new());
    loop {
        match replies.next_item().await? {
            Some(VolumeReply::Backup(backup)) => backups.push(backup),
            Some(VolumeReply::Done(_)) => return Ok(backups),
            Some(VolumeReply::Error(message)) => return Err(Error::conflict(message)),
            Some(_) => {}
            None => {
                return Err(Error::conflict(
                    "The connection was lost before the result.",
                ));
            }
        }
    }
}
