//! `/sets`: the applications, each with its latest deployment.

use api_types::v2::{Deployment, Set};
use axum::Extension;
use axum::extract::Query;
use maud::{Markup, html};
use model::Phase;
use model::text::unit_count;
use serde::Deserialize;

use crate::Visit;
use crate::error::Result;
use crate::links::{set_link, set_path, unit_link, with_query};
use crate::namespaces;
use crate::page::{Page, Section};
use crate::paging;
use crate::widgets::{Health, ago, command, excerpt, table};

const PAGE_SIZE: usize = 100;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Filter {
    namespace: String,
    page: usize,
}

pub(crate) async fn get(
    Extension(visit): Extension<Visit>,
    Query(parameters): Query<Filter>,
) -> Result<Page> {
    let mut sets = visit.client.sets().await?;
    let selected = parameters.namespace.as_str();
    let tabs = namespaces::tabs("/sets", sets.iter().map(|set| set.name.as_str()), selected);
    sets.retain(|set| namespaces::contains(selected, &set.name));
    let address = with_query("/sets", &[("namespace", selected)]);
    sets.sort_by_key(|set| {
        (
            set.down == 0,
            set.deployment.as_ref().map_or(Health::Good, health),
        )
    });
    let (shown, pages) = paging::page(&sets, PAGE_SIZE, parameters.page, &address);
    let rows = shown.iter().map(|set| {
        let latest = html! { @if let Some(it) = &set.deployment { (summary(it, visit.now)) } };
        [set_link(&set.name), units(set), latest]
    });
    let body = html! {
        h1 { "Applications" }
        (tabs)
        section {
            @if sets.is_empty() {
                p.muted { "No applications. " (command("apply", &["DIR"])) " deploys a directory of unit files." }
            } @else {
                (table(["Set", "Units", "Latest deployment"], rows, "")) (pages)
            }
        }
    };
    Ok(Page::new(Section::Applications, "Applications", body))
}

pub(crate) fn units(set: &Set) -> Markup {
    match set.down {
        0 => Health::Good.badge(&unit_count(set.units)),
        down => Health::Bad.badge(&format!("{down} of {} down", unit_count(set.units))),
    }
}

pub(crate) fn health(deployment: &Deployment) -> Health {
    match deployment.state.known() {
        Some(Phase::Succeeded) => Health::Good,
        Some(Phase::Failed | Phase::Paused) => Health::Warning,
        _ if deployment.has_ended() => Health::Idle,
        _ => Health::Busy,
    }
}

pub(crate) fn badge(deployment: &Deployment) -> Markup {
    health(deployment).badge(&deployment.state.to_string())
}

/// The number of a deployment as a link to its view.
pub(crate) fn link(deployment: &Deployment) -> Markup {
    let Deployment { set, number, .. } = deployment;
    html! { a href={ (set_path(set)) "?deployment=" (number) } { "Deployment " (number) } }
}

/// Says who has requested a deployment, and why it has failed.
pub(crate) fn summary(deployment: &Deployment, now: u64) -> Markup {
    let open_step = deployment
        .steps
        .iter()
        .find(|it| !it.has_passed() && !deployment.has_ended());
    html! {
        (badge(deployment)) " " (link(deployment))
        @if !deployment.author.is_empty() { " by " (deployment.author) }
        " " (ago(deployment.time, now))
        p.reason { (excerpt(&deployment.description())) }
        @if let Some(failure) = deployment.failures.first() {
            p.reason { (unit_link(&failure.unit)) ": " (excerpt(&failure.reason)) }
        } @else {
            @for step in deployment.steps.iter().filter(|it| it.has_passed() && it.task.backup().is_some()).chain(open_step) {
                p.reason { (excerpt(&step.describe())) }
            }
        }
    }
}
