//! `/events`: what has happened, the latest first.

use api_types::v2::Event;
use axum::Extension;
use axum::extract::Query;
use maud::{Markup, html};
use model::EventKind;
use model::volume::is_move;
use serde::Deserialize;

use crate::Visit;
use crate::error::Result;
use crate::links::{unit_link, with_query};
use crate::machine_index::MachineIndex;
use crate::page::{Page, Section};
use crate::paging;
use crate::widgets::{Health, excerpt, time};

const PAGE_SIZE: usize = 100;
/// The number of events on all pages together.
const MAX_EVENTS: usize = 2000;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Filter {
    /// A name or pattern.
    unit: String,
    /// An ID.
    machine: String,
    kind: String,
    page: usize,
}

pub(crate) async fn get(
    Extension(visit): Extension<Visit>,
    Query(filter): Query<Filter>,
) -> Result<Page> {
    let selection = [
        ("unit", &*filter.unit),
        ("machine", &filter.machine),
        ("kind", &filter.kind),
    ];
    let mut query = selection
        .map(|(name, value)| (name, value.to_owned()))
        .to_vec();
    query.push(("lines", MAX_EVENTS.to_string()));
    let (mut events, machines) = tokio::try_join!(
        visit.client.events(&query),
        MachineIndex::read(&visit.client)
    )?;
    events.reverse();
    let (shown, pages) = paging::page(
        &events,
        PAGE_SIZE,
        filter.page,
        &with_query("/events", &selection),
    );
    let body = html! {
        div.title {
            h1 {
                "Events"
                @if !filter.unit.is_empty() { " of " (filter.unit) }
                @if !filter.machine.is_empty() { " on " (machines.name(&filter.machine)) }
            }
            form.search role="search" {
                input type="hidden" name="unit" value=(filter.unit);
                input type="hidden" name="machine" value=(filter.machine);
                select name="kind" aria-label="Kind of event" {
                    option value="" { "all kinds" }
                    @for kind in EventKind::ALL { option selected[kind.as_str() == filter.kind] { (kind) } }
                }
                button { "Filter" }
            }
        }
        section { (items(shown.iter(), &machines)) (pages) }
    };
    Ok(Page::new(Section::Events, "Events", body))
}

/// Lists the events of an answer of the API, the latest first.
pub(crate) fn list(events: &[Event], machines: &MachineIndex) -> Markup {
    items(events.iter().rev(), machines)
}

fn items<'a>(events: impl ExactSizeIterator<Item = &'a Event>, machines: &MachineIndex) -> Markup {
    html! {
        @if events.len() == 0 { p.muted { "No events" } } @else {
            ol.events { @for event in events { li { (time(event.time)) " " div { (describe(event, machines)) } } } }
        }
    }
}

/// Renders `KIND UNIT from MACHINE to MACHINE · REASON`, without the parts that the event lacks.
fn describe(event: &Event, machines: &MachineIndex) -> Markup {
    let subjects = [&event.unit, &event.machine_id, &event.from_machine_id];
    let has_subject = event.count > 1 || subjects.iter().any(|it| !it.is_empty());
    html! {
        (health(event).badge(&event.kind.to_string())) " "
        @if !event.unit.is_empty() { (unit_link(&event.unit)) }
        @if event.count > 1 {
            " " (event.count) @if !event.unit.is_empty() { " times" } @else if event.is_about_machines() { " machines" } @else { " units" }
        }
        @if !event.from_machine_id.is_empty() {
            " from " (machines.link(&event.from_machine_id))
            @if !event.machine_id.is_empty() { " to" }
        } @else if !event.machine_id.is_empty() && (!event.unit.is_empty() || event.count > 1) {
            " on"
        }
        " " (machines.link(&event.machine_id))
        @if !event.reason.is_empty() { span.muted { @if has_subject { " · " } (excerpt(&machines.reason(&event.reason))) } }
    }
}

fn health(event: &Event) -> Health {
    use EventKind as Kind;
    match event.kind.known() {
        Some(Kind::VolumeChanged) if is_move(&event.reason) => Health::Busy,
        Some(
            Kind::Failed
            | Kind::Unhealthy
            | Kind::MachineLost
            | Kind::MassFailure
            | Kind::RolloutFailed
            | Kind::VolumeChanged
            | Kind::DataLeftBehind
            | Kind::BackupFailed,
        ) => Health::Bad,
        Some(
            Kind::Restarted
            | Kind::VolumeCopyFailed
            | Kind::DeploymentFailed
            | Kind::Pending
            | Kind::MachineUnstable
            | Kind::RolloutRestored,
        ) => Health::Warning,
        Some(Kind::Moved | Kind::Updated | Kind::RolloutStarted | Kind::Draining) => Health::Busy,
        Some(
            Kind::Started
            | Kind::Ready
            | Kind::MachineJoined
            | Kind::MachineReturned
            | Kind::RolloutFinished,
        ) => Health::Good,
        _ => Health::Idle,
    }
}
