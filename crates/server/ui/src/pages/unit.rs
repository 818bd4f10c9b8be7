//! `/units/NAME`: what a unit should do and what it does, with its journal, versions and history. The view of
//! a template is that of the whole service.

mod placement;
mod versions;

use api_types::v2::{UnitStatus, UnitVersion};
use axum::Extension;
use axum::extract::{Path, Query};
use axum::response::Response;
use client::Client;
use maud::{Markup, html};
use model::DesiredState;
use model::run::{MAX_RUNS, RunResult};
use model::text::shell_word;

use super::{events, jobs, journal, load, rollouts, volumes};
use crate::error::Result;
use crate::graph::Mark;
use crate::links::{unit_link, unit_path, with_query};
use crate::live::Update;
use crate::page::{Page, Section};
use crate::paging::more;
use crate::unit_row;
use crate::unit_view::{UnitView, pattern};
use crate::widgets::{ago, fact, version};
use crate::{Visit, actions, diff, min_ready};

const JOURNAL_LINES: u64 = 30;
/// Instances of a template, or machines of a global unit, that are listed.
const LISTED: usize = 20;

pub(crate) async fn get(
    Extension(visit): Extension<Visit>,
    Path(name): Path<String>,
    Query(update): Query<Update>,
) -> Result<Response> {
    let view = view(visit.clone(), &name, update).await;
    super::lookup::or_redirect(&visit.client, &name, &unit_path(&name), view).await
}

async fn view(visit: Visit, name: &str, update: Update) -> Result<Page> {
    let Visit { client, now, .. } = &visit;
    let unit = UnitView::read(client, name).await?;
    let service = unit.service();
    // for a template, show the versions of an instance: its own also change with `Instances=`
    let versioned = unit.instances.first().unwrap_or(unit.status());
    let (versions, rollouts) = tokio::try_join!(
        client.unit_versions(&versioned.name),
        client.rollouts(Some(service.as_str()))
    )?;
    let selected = [unit.name().to_owned()];
    let runs = client.runs(&selected, MAX_RUNS).await?;
    let its_timer = [format!("{}.timer", unit.unit.stem())];
    let (timers, journal, endpoints, changes, volumes, load) = tokio::join!(
        client.timers(&its_timer),
        journal::latest(&visit, &unit, JOURNAL_LINES, &update),
        endpoints(client, unit.status()),
        versions::list(client, &versions, *now),
        volumes::of_unit(&visit, unit.name(), &unit.machines),
        client.load_history(&selected, None)
    );
    let mut marks = load::marks(&visit, &unit.machines, &[])
        .await
        .unwrap_or_default();
    marks.extend(versions.iter().map(|version| Mark {
        time: version.time,
        text: format!("Version {:.7}", version.hash),
    }));
    let (rows, path) = (unit.rows(*now), unit_path(unit.name()));
    let rollout = rollouts
        .iter()
        .find(|it| rollouts::is_active(it) || it.failure.is_some());
    let mut options = versions.iter().take(1).flat_map(|version| &version.options);
    let description = options.find(|it| it.section == "Unit" && it.name == "Description");
    // leave specifiers such as `%i` as they are in a template
    let description = description.map(|option| {
        if unit.unit.is_template() {
            option.value.clone()
        } else {
            unitfile::expand_specifiers(&option.value, &unit.unit)
        }
    });
    // judge `MinReady=` only for a template or a global unit, whose view has all copies
    let copies = unit
        .instances
        .iter()
        .chain(Some(unit.status()).filter(|it| it.global));
    let body = html! {
        div.title {
            div {
                h1 { (unit.name()) @if let Some(row) = rows.first() { " " (row.badge()) } }
                @if let Some(description) = description { p.muted { (description) } }
            }
            (actions::buttons(&visit, &path, &actions::unit::available(&unit, &rows, versions.len() > 1)))
        }
        div {
            @if let Some(row) = rows.first().filter(|row| !row.reason.is_empty()) {
                p #reason .notice.(row.health.class()) { (unit.machines.reason(row.reason)) }
            } @else if let Some(last) = runs.first().filter(|last| last.run.result.is_failure()) {
                p #reason .notice.bad { "Last run " (last.run.result.as_str()) ". " (last.run.message()) }
            }
            @for notice in min_ready::notices(copies, unit.machines.offline()) { p.notice.warning { (notice) } }
            @if let Some(rollout) = rollout { section #rollout { (rollouts::summary(rollout, &unit.machines, *now)) } }
            @if !unit.unit.is_template() {
                div.columns {
                    section #state { h2 { "State" } dl { (state(&unit, versions.first(), *now)) (endpoints) } }
                    section #placement { h2 { "Placement" } (placement::explain(&unit)) }
                }
            }
            @if rows.len() > 1 || !unit.instances.is_empty() {
                section #instances {
                    h2 { @if unit.instances.is_empty() { "Machines" } @else { "Instances" } }
                    (unit_row::table(&rows[..rows.len().min(LISTED)], &unit.machines, *now, ""))
                    (more(rows.len(), LISTED, Some(&with_query("/units", &[("q", &pattern(&unit.unit))]))))
                }
            }
            (volumes)
            (load::of_units(&load.unwrap_or_default(), &marks, &unit.machines, *now))
            (jobs::next_runs(&timers.unwrap_or_default().timers, &unit.machines))
            @if !runs.is_empty() {
                section #runs {
                    h2 { "Runs" }
                    (jobs::runs(&runs[..runs.len().min(MAX_RUNS)], &unit.machines))
                    @if let Some(open) = runs.iter().find(|it| it.run.result == RunResult::Running) {
                        p.muted {
                            "To end the run, use " code.command { "systemctl stop -- " (shell_word(&open.unit)) }
                            " on " (unit.machines.link(&open.machine_id)) "."
                        }
                    }
                }
            }
        }
        section #journal {
            div.heading { h2 { "Journal" } a href={ (path) "/journal" } { "More lines" } }
            (journal)
        }
        div.columns {
            section #versions { h2 { "Versions" } (changes) }
            section #events {
                div.heading { h2 { "History" } a href=(with_query("/events", &[("unit", &pattern(&unit.unit))])) { "All events" } }
                (events::list(&unit.events, &unit.machines))
            }
        }
        @if let Some(current) = versions.first() { section #file { h2 { "Unit file" } pre { (diff::text(current)) } } }
    };
    Ok(Page::new(Section::Units, unit.name(), body))
}

/// Puts what should be beside what is.
fn state(unit: &UnitView, current: Option<&UnitVersion>, now: u64) -> Markup {
    let status = unit.status();
    let desired = match status.desired_state.known() {
        Some(DesiredState::Launched) => "launched: it should run",
        Some(DesiredState::Loaded) => "loaded: on a machine, not started by the cluster",
        _ => "inactive: stored, on no machine",
    };
    let state = status
        .states
        .iter()
        .find(|state| state.machine_id == status.machine_id);
    html! {
        (fact("Desired", desired))
        @if let Some(state) = state {
            (fact("Actual", html! {
                (state.active) @if state.sub != state.active { " (" (state.sub) ")" }
                " " (ago(state.since, now))
            }))
            @if let Some(health) = &state.health {
                (fact("Health", html! {
                    (health.status.to_string()) " " (ago(health.since, now))
                    @if !health.output.is_empty() { ": " code { (health.output) } }
                }))
            }
            @if let Some(failed) = state.failed_checks() { (fact("Failed checks", failed.to_string())) }
            @if state.all_restarts() > 0 { (fact("Restarts", state.all_restarts())) }
        }
        (fact("Machine", unit.machines.link(&status.machine_id)))
        (fact("Version", html! {
            @if let Some(current) = current { (diff::submission(current, now)) }
            @if !status.next_hash.is_empty() { "; next " (version(&status.next_hash)) }
            @if let Some(state) = state.filter(|state| state.hash != status.hash) { "; the machine has " (version(&state.hash)) }
        }))
        @for address in &status.addresses {
            (fact("Address", html! {
                code { (address.address) } " on "
                @if address.machine_id.is_empty() { "no machine" } @else { (unit.machines.link(&address.machine_id)) }
            }))
        }
        @if unit.service() != unit.unit { (fact("Service", unit_link(unit.service().as_str()))) }
    }
}

/// The name and the ports of a unit that runs on one machine, as far as they can be read.
async fn endpoints(client: &Client, unit: &UnitStatus) -> Markup {
    if unit.machine_id.is_empty() {
        return html! {};
    }
    let selected = std::slice::from_ref(&unit.name);
    let (resolution, endpoints) = tokio::join!(
        client.resolve(&unit.name, None),
        client.unit_endpoints(selected, None)
    );
    html! {
        @if let Some(resolution) = resolution.ok().filter(|it| !it.name.is_empty()) {
            (fact("DNS name", html! { code { (resolution.name) } }))
        }
        @for endpoint in endpoints.unwrap_or_default() {
            (fact("Port", html! { code { (endpoint.host_and_port()) } " " (endpoint.port_name) }))
        }
    }
}
