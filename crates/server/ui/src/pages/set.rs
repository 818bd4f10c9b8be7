//! `/sets/NAME`: an application with its status, its units, one deployment in detail, and its history.

mod addresses;
pub(crate) mod journal;
mod status;
mod variables;

use std::collections::{BTreeSet, HashSet};

use api_types::v2::{Deployment, DeploymentUnit, Load};
use application::Meaning;
use axum::Extension;
use axum::extract::{Path, Query};
use axum::response::Response;
use client::Depth;
use maud::{Markup, Render, html};
use model::progress::Spelling;
use model::{Phase, Progress, Rollout};
use serde::Deserialize;
use unitfile::UnitName;

use super::{jobs, load, sets};
use crate::actions::{self, Action};
use crate::error::{Error, Result};
use crate::graph::Mark;
use crate::links::{set_path, unit_link, unit_path};
use crate::machine_index::MachineIndex;
use crate::page::{Page, Section};
use crate::paging::more;
use crate::unit_row::{self, is_template, natural_order};
use crate::widgets::{Health, ago, excerpt, table};
use crate::{Visit, diff};

/// Units that a table lists, problems first.
const LISTED: usize = 50;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Parameters {
    /// The deployment to show; by default the latest one.
    deployment: Option<u64>,
}

pub(crate) async fn get(
    Extension(visit): Extension<Visit>,
    Path(name): Path<String>,
    Query(parameters): Query<Parameters>,
) -> Result<Response> {
    let view = view(visit.clone(), name.clone(), parameters).await;
    super::lookup::or_redirect(&visit.client, &name, &set_path(&name), view).await
}

async fn view(visit: Visit, name: String, parameters: Parameters) -> Result<Page> {
    let Visit { client, now, .. } = &visit;
    let (sets, catalog, machines) =
        tokio::try_join!(client.sets(), client.catalog(), MachineIndex::read(client))?;
    let set = sets.into_iter().find(|set| set.name == name);
    let set = set.ok_or_else(|| Error::not_found("set", &name))?;
    let target = catalog.target(Meaning::Set(name.clone()));
    let lists = client.lists(catalog, None, *now).await?;
    let status = client
        .application_status(&lists, target.clone(), Depth::Logs)
        .await?;
    let (templates, own): (Vec<&str>, Vec<&str>) = target
        .units
        .iter()
        .map(|unit| unit.name.as_str())
        .partition(|unit| is_template(unit));
    let own: HashSet<&str> = own.into_iter().collect();
    let statuses = Vec::from_iter(lists.statuses.values().filter(|it| own.contains(&*it.name)));
    let addresses = addresses::list(client, &statuses).await;
    let rows = unit_row::rows(statuses, *now);
    let mut timers = lists.timers.clone();
    timers.retain(|timer| own.contains(&*timer.unit));
    // a set has no deployment if its units were stored without one
    let (history, shown) = match &set.deployment {
        Some(latest) => {
            let number = parameters.deployment.unwrap_or(latest.number);
            (
                client.deployments(&name).await?,
                details(&visit, &name, number, &machines).await?,
            )
        }
        None => (Vec::new(), html! {}),
    };
    let is_paused = set.deployment.as_ref().is_some_and(Deployment::is_paused);
    let promote = is_paused.then_some(Action::Promote).into_iter();
    let offered = Vec::from_iter(promote.chain((history.len() > 1).then_some(Action::Undo)));
    let mut marks = load::marks(&visit, &machines, &[])
        .await
        .unwrap_or_default();
    marks.extend(history.iter().map(|deployment| Mark {
        time: deployment.time,
        text: match deployment.description() {
            text if text.is_empty() => format!("Deployment {}", deployment.number),
            text => format!("Deployment {}: {text}", deployment.number),
        },
    }));
    let load = load_of(&visit, &own).await;
    let body = html! {
        div.title { h1 { (name) " " (status::badge(status.state)) } (actions::buttons(&visit, &set_path(&name), &offered)) }
        (status::section(&status, &machines, *now))
        (addresses)
        (status::data(&visit, &status, &machines))
        (variables::section(&visit, &name).await)
        (shown)
        section #units {
            div.heading {
                h2 { "Units" }
                @if visit.is_operator {
                    div.actions { @for template in &templates { a.button href={ (unit_path(template)) "/scale" } { "Scale " (template) } } }
                }
            }
            (unit_row::table(&rows[..rows.len().min(LISTED)], &machines, *now, "No units"))
            (more(rows.len(), LISTED, None))
        }
        (load::of_units(&load, &marks, &machines, *now))
        (jobs::next_runs(&timers, &machines))
        section #history { h2 { "History" } (history_table(&visit, &history)) }
    };
    Ok(Page::new(Section::Applications, name.clone(), body))
}

/// The load of the first services of a set, as far as it can be read.
async fn load_of(visit: &Visit, units: &HashSet<&str>) -> Load {
    let units = units.iter().filter_map(|name| UnitName::parse(name).ok());
    let services = BTreeSet::from_iter(units.map(|unit| Rollout::service(&unit).to_string()));
    let services = Vec::from_iter(services.into_iter().take(LISTED));
    if services.is_empty() {
        return Load::default();
    }
    let load = visit.client.load_history(&services, None).await;
    load.unwrap_or_default()
}

/// Shows how far a deployment is, and how it differs from the one before.
async fn details(visit: &Visit, set: &str, number: u64, machines: &MachineIndex) -> Result<Markup> {
    let deployment = visit.client.deployment(set, number).await?;
    // ignore a failure: the deployment before this one may no longer be kept
    let changes = visit
        .client
        .diff_deployments(set, None, Some(number))
        .await
        .ok();
    let is_changed = |unit: &&DeploymentUnit| unit.progress != Progress::Unchanged;
    let units = deployment.units.iter().filter(|it| !is_template(&it.name));
    let mut units: Vec<&DeploymentUnit> = units.filter(is_changed).collect();
    units.sort_by_key(|unit| (unit.stage == 0, unit.stage, natural_order(&unit.name)));
    let done = units
        .iter()
        .filter(|unit| health(unit) == Health::Good)
        .count();
    let rows = units.iter().take(LISTED).map(|unit| {
        let progress = health(unit).badge(unit.progress.name_in(&Spelling::DEPLOYMENT));
        let action = unit.action.to_string().render();
        [
            unit_link(&unit.name),
            progress,
            action,
            machines.link(&unit.machine_id),
            excerpt(&unit.reason),
        ]
    });
    Ok(html! {
        section #deployment {
            (sets::summary(&deployment, visit.now))
            @if !deployment.has_ended() { progress max=(units.len()) value=(done) aria-label="Finished units" {} }
            (table(["Unit", "Progress", "Action", "Machine", "Reason"], rows, "No unit has changed."))
            (more(units.len(), LISTED, None))
            @if let Some(changes) = changes.filter(|it| it.from > 0) {
                h2 { "Differences from deployment " (changes.from) }
                (diff::of_set(&visit.client, &changes).await)
            }
        }
    })
}

fn health(unit: &DeploymentUnit) -> Health {
    match unit.progress.known() {
        Some(Progress::Failed) => Health::Bad,
        Some(Progress::RollingBack | Progress::RolledBack) => Health::Warning,
        Some(Progress::InProgress | Progress::Removing) => Health::Busy,
        Some(Progress::Done | Progress::Removed) => Health::Good,
        _ => Health::Idle,
    }
}

fn history_table(visit: &Visit, history: &[Deployment]) -> Markup {
    let rows = history.iter().enumerate().map(|(index, deployment)| {
        let may_return = visit.is_operator && index > 0 && deployment.state == Phase::Succeeded;
        [
            sets::link(deployment),
            sets::badge(deployment),
            ago(deployment.time, visit.now),
            deployment.author.render(),
            html! { @if !deployment.commit.is_empty() { code { (deployment.short_commit()) } } },
            excerpt(&deployment.description()),
            html! { @if may_return { a href={ (set_path(&deployment.set)) "/undo?to=" (deployment.number) } { "Return to " (deployment.number) } } },
        ]
    });
    let header = [
        "Number", "Outcome", "Time", "Author", "Commit", "Message", "Action",
    ];
    table(
        header,
        rows,
        "No deployments. The next \"fleetctl apply\" is the first.",
    )
}
