//! `/volumes`: where the data of units is, and how old its replicas and backups are.

use api_types::v2::{Volume, VolumeState};
use axum::Extension;
use axum::extract::Query;
use maud::{Markup, html};
use model::format_time_span;
use model::resources::format_size;

use crate::error::Result;
use crate::links::unit_link;
use crate::machine_index::MachineIndex;
use crate::page::{Page, Section};
use crate::widgets::{Health, ago, table};
use crate::{Visit, paging};

const PAGE_SIZE: usize = 100;

pub(crate) async fn get(
    Extension(visit): Extension<Visit>,
    Query(parameters): Query<paging::Parameters>,
) -> Result<Page> {
    let (listed, machines) = tokio::try_join!(
        visit.client.volumes_with_sizes(),
        MachineIndex::read(&visit.client)
    )?;
    let mut volumes = listed.volumes;
    volumes.sort_by_key(|it| (it.problems.is_empty(), it.state));
    let (shown, pages) = paging::page(&volumes, PAGE_SIZE, parameters.page, "/volumes");
    let body = html! {
        div.title { h1 { "Volumes" } p.muted { "The directories in which units keep data" } }
        section { (list(shown, &machines, visit.now)) (pages) }
    };
    Ok(Page::new(Section::Volumes, "Volumes", body))
}

/// The section of a unit's view; nothing if the unit has no volume.
pub(crate) async fn of_unit(visit: &Visit, unit: &str, machines: &MachineIndex) -> Markup {
    let mut volumes = visit.client.volumes().await.unwrap_or_default().volumes;
    volumes.retain(|volume| volume.units.iter().any(|user| user == unit));
    html! {
        @if !volumes.is_empty() { section #volumes { h2 { "Volumes" } (list(&volumes, machines, visit.now)) } }
    }
}

/// Shows what `fleetctl volume list` prints.
fn list(volumes: &[Volume], machines: &MachineIndex, now: u64) -> Markup {
    let rows = volumes.iter().map(|volume| {
        [
            html! {
                code { (volume.directory()) }
                @for problem in &volume.problems { p.notice.bad { (machines.reason(problem)) } }
                @for limit in &volume.limits { p.muted { (machines.reason(limit)) } }
            },
            html! { @for unit in &volume.units { (unit_link(unit)) " " } },
            machines.link(&volume.machine_id),
            state(volume),
            html! { (volume.mode) },
            html! { @if !volume.protection.is_absent() { span data-label="protection" { (volume.protection) } } },
            html! { @if let Some(size) = volume.size_bytes { (format_size(size)) } },
            html! {
                @for replica in &volume.replicas {
                    div data-label="replica" { (machines.link(&replica.machine_id)) " " (replica.age_seconds.map_or("missing".to_owned(), format_time_span)) }
                }
            },
            html! {
                @if let Some(time) = volume.backup_time { span data-label="backup" { (ago(time, now)) } }
                @if let Some(time) = volume.verify_time { div { "verified " (ago(time, now)) } }
            },
        ]
    });
    let header = [
        "Volume",
        "Unit",
        "Machine",
        "State",
        "Mode",
        "Protection",
        "Size",
        "Replicas",
        "Backup",
    ];
    table(header, rows, "No volumes")
}

fn state(volume: &Volume) -> Markup {
    let (health, text) = match volume.state {
        VolumeState::InUse if volume.offline => (Health::Bad, "offline"),
        VolumeState::InUse if !volume.problems.is_empty() => (Health::Bad, "at risk"),
        VolumeState::InUse if !volume.moving_to.is_empty() => (Health::Busy, "moving"),
        VolumeState::InUse => (Health::Good, "in use"),
        VolumeState::LeftBehind if volume.offline => (Health::Warning, "offline"),
        VolumeState::LeftBehind => (Health::Warning, "left behind"),
        state => return html! { (state.as_str()) },
    };
    health.badge(text)
}
