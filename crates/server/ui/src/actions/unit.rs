//! `/units/NAME/ACTION`: start, stop, restart, move and undo.

use api_types::v1;
use api_types::v2::{
    MachineFit, MoveRequest, Proposal, SimulationRequest, StickyUnit, UnitUndo, UnitUndoRequest,
};
use axum::Extension;
use axum::extract::{Path, Query};
use axum::response::Redirect;
use client::Client;
use maud::{Markup, Render, html};
use model::text::names;
use model::{DesiredState, Verb};

use super::desired_state::set_state;
use super::{Action, Fields, check_role, confirmation, warnings};
use crate::Visit;
use crate::diff::{Change, submission};
use crate::error::{Error, Result};
use crate::links::{unit_path, with_query};
use crate::page::{Page, Section};
use crate::simulation;
use crate::unit_row::{UnitRow, is_template};
use crate::unit_view::UnitView;
use crate::widgets::{Health, count, table};

/// The actions that would change something.
pub(crate) fn available(
    unit: &UnitView,
    rows: &[UnitRow<'_>],
    has_earlier_version: bool,
) -> Vec<Action> {
    let is_launched = desired(unit) == DesiredState::Launched;
    let mut states = unit.status().states.iter();
    let is_activated =
        desired(unit) == DesiredState::Loaded && states.any(|it| it.active_state().is_up());
    let is_down = rows.iter().any(|row| {
        let fails_on_machine = row.health == Health::Bad && !row.machine.is_empty();
        fails_on_machine || row.state == "skipped"
    });
    let actions = [
        (
            Action::Start,
            !unit.unit.is_template() && (!is_launched || is_down),
        ),
        (
            Action::Restart,
            is_launched && !unit.status().states.is_empty(),
        ),
        (Action::Stop, is_launched || is_activated),
        (Action::Move, !unit.status().machine_id.is_empty()),
        (Action::Scale, unit.unit.is_template()),
        (Action::Undo, has_earlier_version),
    ];
    actions
        .into_iter()
        .filter_map(|(action, is_available)| is_available.then_some(action))
        .collect()
}

/// Refuses an action whose address was typed, or whose button is out of date.
fn check(unit: &UnitView, action: Action) -> Result<()> {
    let problem = match action {
        Action::Undo => return Ok(()),
        _ if unit.unit.is_template() => "is a template. Select one of its instances",
        Action::Start => return Ok(()),
        _ if desired(unit) == DesiredState::Inactive => "is inactive. Start it first",
        Action::Move if unit.status().global => "is global: it runs on every eligible machine",
        _ => return Ok(()),
    };
    Err(Error::conflict(format!("{} {problem}.", unit.name())))
}

fn desired(unit: &UnitView) -> DesiredState {
    unit.status().desired_state.known().unwrap_or_default()
}

pub(crate) async fn propose(
    Extension(visit): Extension<Visit>,
    Path((name, action)): Path<(String, Action)>,
    Query(fields): Query<Fields>,
) -> Result<Page> {
    check_role(&visit)?;
    let unit = UnitView::read(&visit.client, &name).await?;
    check(&unit, action)?;
    let place = match unit.status() {
        status if status.global => {
            html! { " on " (count(status.scheduled_machines, "machine")) " at once" }
        }
        status if status.machine_id.is_empty() => html! {},
        status => html! { " on " (unit.machines.link(&status.machine_id)) },
    };
    let mut arguments = vec![unit.name()];
    let consequences = match action {
        Action::Start if desired(&unit) == DesiredState::Inactive => {
            placement(&visit.client, &unit).await?
        }
        Action::Start => {
            html! { p { "systemd starts the unit" (place) ". Its desired state is then launched." } p.reason { (unit.status().pending_reason) } }
        }
        Action::Stop => {
            html! { p { "systemd stops the unit" (place) ", together with the units that require it. It stays down until it is started again." } }
        }
        Action::Restart if unit.status().global => {
            html! { p { "systemd restarts the unit on one machine after the other. The first failure ends the restart." } }
        }
        Action::Restart => {
            html! { p { "systemd stops the unit" (place) ", and starts it again." } }
        }
        Action::Move if fields.to.is_empty() => return Ok(destinations(&unit)),
        Action::Move => {
            let machine = unit.machines.find(&fields.to)?;
            arguments.push(&machine.name);
            // sticky units have a confirmation of their own
            let changes = Proposal {
                moves: [(unit.name().to_owned(), machine.id().to_owned())].into(),
                sticky: true,
                ..Proposal::default()
            };
            html! {
                p { "The unit stops" (place) " and starts on " (machine.link()) ". Units that must share its machine move with it. Files on the old machine stay there." }
                (warnings(&visit, &changes).await?)
                @if let Some(data) = StickyUnit::describe_data(&unit.explanation.sticky_units) {
                    p.notice.warning { "This leaves " (data) " behind" (place) " (" code { "Sticky=yes" } ")." }
                    label.check { input type="checkbox" name="sticky" value="true" required; "Move without the data" }
                }
                input type="hidden" name="to" value=(machine.id());
            }
        }
        Action::Undo => describe_undo(&visit, &unit).await?,
        _ => return Err(Error::no_such_page()),
    };
    Ok(confirmation(
        Section::Units,
        action,
        &arguments,
        &unit_path(unit.name()),
        &consequences,
    ))
}

/// Shows where an inactive unit would start.
async fn placement(client: &Client, unit: &UnitView) -> Result<Markup> {
    let stored = client.unit(unit.name()).await?.into_iter();
    let launched = stored.map(|unit| v1::Unit {
        desired_state: DesiredState::Launched.to_string(),
        ..unit
    });
    let request = SimulationRequest {
        units: launched.collect(),
        ..SimulationRequest::default()
    };
    Ok(simulation::outcome(
        &client.simulate(&request).await?,
        &unit.machines,
    ))
}

/// Offers the other machines: first the eligible ones with the fewest units.
fn destinations(unit: &UnitView) -> Page {
    let mut fits: Vec<&MachineFit> = unit
        .explanation
        .machines
        .iter()
        .filter(|fit| !fit.scheduled)
        .collect();
    fits.sort_by_key(|fit| (fit.refusals.len(), fit.units));
    let path = unit_path(unit.name());
    // offer machines with refusals too, and let the API decide: missing peers move with the unit
    let rows = fits.iter().map(|fit| {
        let address = with_query(&format!("{path}/move"), &[("to", &fit.machine_id)]);
        let link = html! { a.button href=(address) { (unit.machines.name(&fit.machine_id)) } };
        [
            link,
            count(fit.units, "unit").render(),
            fit.status().render(),
        ]
    });
    let title = format!("Move {}", unit.name());
    let body = html! {
        h1 { (title) " to which machine?" }
        section.narrow {
            (table(["Machine", "Load", "Status"], rows, "No other machine is online."))
            p.muted { "Units that " code { "MachineOf=" } " ties together move together: the machine need not run them yet." }
            p { a href=(path) { "Cancel" } }
        }
    };
    Page::new(Section::Units, title, body).without_updates()
}

async fn describe_undo(visit: &Visit, unit: &UnitView) -> Result<Markup> {
    let undo = undo(&visit.client, unit, None).await?;
    let change = Change::read(&visit.client, &undo.present, &undo.previous).await;
    let units: Vec<&str> = undo
        .units
        .iter()
        .map(|unit| unit.before.name.as_str())
        .filter(|name| !is_template(name))
        .collect();
    let service = unit.service();
    Ok(html! {
        p {
            "Returns " @if units.is_empty() { (unit.name()) } @else { (names(&units)) }
            " to version " (submission(&undo.previous, visit.now)) "."
            @if units.len() > 1 { " Running units restart one after the other." }
        }
        (change)
        @if service != unit.unit {
            p.notice.warning {
                "Other instances keep their version. "
                a href={ (unit_path(service.as_str())) "/undo" } { "Undo all of " (service) } " instead."
            }
        }
        input type="hidden" name="to" value=(undo.previous.hash);
    })
}

pub(crate) async fn perform(
    Extension(visit): Extension<Visit>,
    Path((name, action)): Path<(String, Action)>,
    body: String,
) -> Result<Redirect> {
    let (client, fields) = (&visit.client, Fields::parse(&body)?);
    let unit = UnitView::read(client, &name).await?;
    check(&unit, action)?;
    let (name, path) = (unit.name().to_owned(), unit_path(unit.name()));
    match action {
        Action::Start => set_state(client, &name, DesiredState::Launched).await?,
        Action::Stop => order(client, Verb::Stop, name).await?,
        Action::Restart => order(client, Verb::Restart, name).await?,
        Action::Move => match StickyUnit::describe_data(&unit.explanation.sticky_units) {
            Some(data) if !fields.sticky => {
                return Err(Error::conflict(format!(
                    "The move would leave {data} behind, and this was not confirmed. Nothing was changed."
                )));
            }
            _ => {
                let request = MoveRequest {
                    sticky: fields.sticky,
                    ..MoveRequest::to(&fields.to)
                };
                client.move_unit(&name, &request).await?;
            }
        },
        Action::Undo => drop(undo(client, &unit, Some(&fields.to)).await?),
        _ => return Err(Error::no_such_page()),
    }
    Ok(action.requested(&path))
}

async fn order(client: &Client, verb: Verb, name: String) -> Result<()> {
    let results = client.order(verb, vec![name.clone()]).await?.results;
    match results.iter().find_map(|it| client.put_error(it)) {
        Some(error) => Err(Error::conflict(format!(
            "Unable to {verb} {name}: {error}."
        ))),
        None => Ok(()),
    }
}

/// Returns to the version that the operator has `confirmed`, or only plans that. A form that is sent twice
/// does not undo the undo.
async fn undo(client: &Client, unit: &UnitView, confirmed: Option<&str>) -> Result<UnitUndo> {
    if confirmed == Some("") {
        return Err(Error::conflict("The form names no version."));
    }
    let request = UnitUndoRequest {
        confirmed: confirmed.unwrap_or_default().to_owned(),
        dry_run: confirmed.is_none(),
        ..UnitUndoRequest::default()
    };
    let undo = client.undo_unit(unit.name(), &request).await?;

    let refusal = undo
        .units
        .iter()
        .flat_map(|it| &it.result)
        .find_map(|it| client.put_error(it));
    refusal.map_or(Ok(undo), |error| Err(error.into()))
}
