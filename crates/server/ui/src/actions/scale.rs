//! `/units/TEMPLATE/scale`: sets the number of instances.

use api_types::v2::ScaleRequest;
use axum::Extension;
use axum::extract::{Path, Query};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use client::Client;
use maud::html;
use model::Progress;
use model::requirements::MAX_INSTANCES;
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
    let Scaling { start, remove, .. } = preview(&visit.client, &template.unit, &fields.to).await?;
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
    let template = UnitView::read(&visit.client, &name).await?;
    let request = ScaleRequest {
        count: parse_count(&Fields::parse(&body)?.to)?,
        no_wait: false,
        pending_seconds: 0,
    };
    let scaled = visit.client.scale(template.name(), &request).await?;
    let mut steps = scaled.operation.steps.into_iter();
    match steps.find(|step| step.progress == Progress::Refused) {
        Some(step) => Err(Error::conflict(format!("{}: {}", step.unit, step.reason))),
        None => Ok(Action::Scale.requested(&unit_path(template.name()))),
    }
}

/// What the cluster would do now.
async fn preview(client: &Client, template: &UnitName, count: &str) -> Result<Scaling> {
    if !template.is_template() {
        return Err(Error::conflict(format!("{template} is not a template.")));
    }
    let count = parse_count(count)?;
    let scaling = unit_directory::scale(template, count, &client.unit_summaries().await?);
    scaling.map_err(|error| Error::conflict(error.to_string()))
}

fn parse_count(text: &str) -> Result<u32> {
    let count = text.parse().ok().filter(|count| *count <= MAX_INSTANCES);
    count.ok_or_else(|| {
        let message = format!("The number of instances must be from 0 to {MAX_INSTANCES}.");
        Error::new(StatusCode::BAD_REQUEST, message)
    })
}
