//! `/machines/NAME`: a machine with its units, its load and its cordon.

use api_types::v2::{Cordon, MachineStatus, SimulationRequest};
use axum::Extension;
use axum::extract::{Path, Query};
use maud::{Markup, html};
use model::event::EventKind;
use model::format_time_span;
use model::text::unit_count;

use super::{events, load, machines};
use crate::error::Result;
use crate::links::with_query;
use crate::machine_index::{MachineIndex, MachineRow};
use crate::page::{Page, Section};
use crate::widgets::{command, fact};
use crate::{Visit, actions, paging, simulation, unit_row};

const PAGE_SIZE: usize = 100;
const EVENTS: usize = 15;

pub(crate) async fn get(
    Extension(visit): Extension<Visit>,
    Path(name): Path<String>,
    Query(parameters): Query<paging::Parameters>,
) -> Result<Page> {
    let client = &visit.client;
    let machines = MachineIndex::read(client).await?;
    let machine = machines.find(&name)?;
    let query = [
        ("machine", machine.id().to_owned()),
        ("lines", EVENTS.to_string()),
    ];
    let (units, events) = tokio::try_join!(client.unit_statuses(), client.events(&query))?;
    let status = match client.machine(machine.id()).await {
        // a lost machine has no status
        Err(error) if error.code() == Some(404) => MachineStatus::default(),
        status => status?,
    };
    let load = if status.live {
        let load = client.load_history(&[], Some(machine.id())).await?;
        let marks = load::marks(&visit, &machines, &[EventKind::DeploymentStarted]).await;
        html! {
            (load::of_machine(&load, marks.as_deref().unwrap_or_default(), &machines, visit.now))
            @if let Err(error) = &marks { p.notice.bad { "The graphs mark no events: " (error.message) } }
        }
    } else {
        html! {}
    };
    let mut units = unit_row::rows(&units, visit.now);
    units.retain(|unit| unit.machine == machine.id());
    for unit in &mut units {
        unit.machine = "";
    }
    let (shown, pages) = paging::page(&units, PAGE_SIZE, parameters.page, &machine.path());
    let body = html! {
        div.title {
            h1 { (machine.name) " " (machine.badge()) }
            (actions::buttons(&visit, &machine.path(), &actions::machine::available(machine)))
        }
        @if !machine.summary.live { section { (machine.badge()) " " (machines::absence(machine, visit.now)) } }
        @else if machine.summary.unstable.is_some() { section { (machine.badge()) (machines::instability(machine)) } }
        div.columns {
            section { h2 { "Machine" } (facts(machine)) }
            section #capacity {
                div.heading {
                    h2 { "Placement" }
                    @if machine.summary.live { a href={ (machine.path()) "/what-if" } { "What if it is lost?" } }
                }
                (capacity(&status, units.len()))
            }
        }
        (load)
        @if status.cordon.as_ref().is_some_and(|cordon| cordon.drain.is_some()) && !status.drain_blocked.is_empty() {
            section { (simulation::reasons("The drain cannot move", status.drain_blocked.iter())) }
        }
        section #units { h2 { "Units" } (unit_row::table(shown, &machines, visit.now, "No units")) (pages) }
        section #events {
            div.heading { h2 { "History" } a href=(with_query("/events", &[("machine", machine.id())])) { "All events" } }
            (events::list(&events, &machines))
        }
    };
    Ok(Page::new(Section::Machines, &machine.name, body))
}

fn facts(machine: &MachineRow) -> Markup {
    let summary = &machine.summary;
    html! {
        dl {
            (fact("Address", &summary.primary_ip))
            (fact("ID", html! { code { (machine.id()) } }))
            (fact("Version", &summary.version))
            (fact("Metadata", html! { @for (key, value) in &summary.metadata { code { (key) "=" (value) } " " } }))
            @if let Some(cordon) = &summary.cordon { (fact("Cordon", describe_cordon(cordon))) }
        }
    }
}

fn describe_cordon(cordon: &Cordon) -> Markup {
    html! {
        "The machine gets no new units."
        @if cordon.drain.is_some() { " Its units move to others; running jobs may end first." }
        @if cordon.grace > 0 { " Its units wait for " (format_time_span(cordon.grace)) " while it is down." }
        p.reason { (cordon.reason) }
    }
}

fn capacity(status: &MachineStatus, units: usize) -> Markup {
    html! {
        dl {
            (fact("Assigned", unit_count(units)))
            @if !status.capacity.is_zero() {
                (fact("Capacity", status.capacity.to_string()))
                (fact("Reserved", html! {
                    (status.reserved)
                    progress max="100" value=(status.reserved.percent_of(status.capacity)) aria-label="Reserved share" {}
                }))
            }
        }
    }
}

/// `/machines/NAME/what-if`: what would happen to the units if the machine were lost.
pub(crate) async fn what_if(
    Extension(visit): Extension<Visit>,
    Path(name): Path<String>,
) -> Result<Page> {
    let machines = MachineIndex::read(&visit.client).await?;
    let machine = machines.find(&name)?;
    let request = SimulationRequest {
        lose: vec![machine.id().to_owned()],
        ..SimulationRequest::default()
    };
    let outcome = visit.client.simulate(&request).await?;
    let body = html! {
        h1 { "If " (machine.link()) " is lost" }
        section.narrow {
            (simulation::outcome(&outcome, &machines))
            h2 { "Command line" }
            p { (command("what-if --lose", &[&machine.name])) }
        }
    };
    Ok(Page::new(
        Section::Machines,
        format!("If {} is lost", machine.name),
        body,
    )
    .without_updates())
}
