//! `/units/TEMPLATE/scale`: sets the number of instances.

use api_types::v1;
use api_types::v2::PutUnits;
use axum::Extension;
use axum::extract::{Path, Query};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use client::{Client, put_error, unit_file, unit_options};
use maud::html;
use model::DesiredState;
use model::requirements::{MAX_INSTANCES, instance_file};
use model::text::names;
use unit_directory::Scaling;
use unitfile::UnitName;

use super::{Action, Fields, check_role, confirmation};
use crate::Visit;
use crate::error::{Error, Result};
use crate::links::unit_path;
use crate::page::{Page, Section};
use crate::unit_view::UnitView;

pub(crate) async fn propose(
    Extension(visit): Extension<Visit>,
    Path(name): Path<String>,
    Query(fields): Query<Fields>,
) -> Result<Response> {
    check_role(&visit)?;
    let template = UnitView::read(&visit.client, &name).await?;
    let back = unit_path(template.name());
    if fields.to.is_empty() {
        return Ok(ask_for_count(&template, &back).into_response());
    }
    let Scaling { start, remove, .. } = plan(&visit.client, &template.unit, &fields.to).await?;
    let start = Vec::from_iter(start.iter().map(|(name, _)| name.as_str()));
    let remove = Vec::from_iter(remove.iter().map(UnitName::as_str));
    let consequences = html! {
        @if !start.is_empty() { p { "Starts " (names(&start)) "." } }
        @if !remove.is_empty() { p { "Stops and destroys " (names(&remove)) "." } }
        @if start.is_empty() && remove.is_empty() { p { "The template has this number already." } }
        p.muted { "The next deployment returns to the number in " code { "Instances=" } ", if the template has one." }
        input type="hidden" name="to" value=(fields.to);
    };
    let arguments = [template.name(), &fields.to];
    Ok(confirmation(
        Section::Units,
        Action::Scale,
        &arguments,
        &back,
        &consequences,
    )
    .into_response())
}

fn ask_for_count(template: &UnitView, back: &str) -> Page {
    let title = format!("Scale {}", template.name());
    let body = html! {
        h1 { (title) }
        section.narrow {
            form {
                label {
                    "Number of instances"
                    input type="number" name="to" min="0" max=(MAX_INSTANCES) value=(template.instances.len()) required;
                }
                div.actions { button.primary { "Continue" } a.button href=(back) { "Cancel" } }
            }
        }
    };
    Page::new(Section::Units, title, body).without_updates()
}

pub(crate) async fn perform(
    Extension(visit): Extension<Visit>,
    Path(name): Path<String>,
    body: String,
) -> Result<Redirect> {
    let client = &visit.client;
    let template = UnitView::read(client, &name).await?.unit;
    let Scaling { set, start, remove } = plan(client, &template, &Fields::parse(&body)?.to).await?;
    let stored = client.unit(template.as_str()).await?;
    let file = stored.and_then(|unit| unit_file(&unit).ok());
    let file = file.ok_or_else(|| Error::not_found("unit file for", template.as_str()))?;
    let options = unit_options(&instance_file(&file));
    let units = start.into_iter().map(|(name, is_new)| v1::Unit {
        name: name.to_string(),
        desired_state: DesiredState::Launched.to_string(),
        options: if is_new { options.clone() } else { Vec::new() },
        ..v1::Unit::default()
    });
    let request = PutUnits {
        units: units.collect(),
        set,
        ..PutUnits::default()
    };
    if let Some(error) = client
        .put_units_with(&request)
        .await?
        .iter()
        .find_map(put_error)
    {
        return Err(error.into());
    }
    for unit in &remove {
        client.delete_unit(unit.as_str()).await?;
    }
    Ok(Action::Scale.requested(&unit_path(template.as_str())))
}

async fn plan(client: &Client, template: &UnitName, count: &str) -> Result<Scaling> {
    if !template.is_template() {
        return Err(Error::conflict(format!("{template} is not a template.")));
    }
    let Some(count) = count.parse().ok().filter(|count| *count <= MAX_INSTANCES) else {
        let message = format!("The number of instances must be from 0 to {MAX_INSTANCES}.");
        return Err(Error::new(StatusCode::BAD_REQUEST, message));
    };
    let scaling = unit_directory::scale(template, count, &client.unit_summaries().await?);
    scaling.map_err(|error| Error::conflict(error.to_string()))
}
