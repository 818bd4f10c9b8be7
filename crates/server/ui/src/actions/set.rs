//! `/sets/NAME/undo`: returns an application to an earlier deployment.

use api_types::v2::UndoRequest;
use axum::Extension;
use axum::extract::{Path, Query};
use axum::http::StatusCode;
use axum::response::Redirect;
use maud::html;

use super::{Action, Fields, check_role, confirmation_of};
use crate::error::{Error, Result};
use crate::links::set_path;
use crate::page::{Page, Section};
use crate::pages::sets;
use crate::widgets::command_with_options;
use crate::{Visit, diff};

pub(crate) async fn propose(
    Extension(visit): Extension<Visit>,
    Path(set): Path<String>,
    Query(fields): Query<Fields>,
) -> Result<Page> {
    check_role(&visit)?;
    let request = UndoRequest {
        to: fields.to.parse().ok(),
        dry_run: true,
        ..UndoRequest::default()
    };
    let plan = visit.client.undo_set(&set, &request).await?;
    let to = plan
        .deployment
        .returns_to
        .or(request.to)
        .filter(|_| plan.changes);
    let to = to.ok_or_else(|| Error::conflict(format!("An undo would not change {set}.")))?;
    let (earlier, changes) = tokio::try_join!(visit.client.deployment(&set, to), async {
        let latest = visit
            .client
            .deployments(&set)
            .await?
            .first()
            .map(|it| it.number);
        visit.client.diff_deployments(&set, latest, Some(to)).await
    })?;
    let with_data = UndoRequest {
        with_data: true,
        ..request
    };
    let has_backups = visit.client.undo_set(&set, &with_data).await.is_ok();
    let consequences = html! {
        p { "Unit files, credentials and numbers of instances return to this deployment:" }
        (sets::summary(&earlier, visit.now))
        (diff::of_set(&visit.client, &changes).await)
        @for warning in &plan.warnings { p { (warning.line) } }
        @if !changes.credentials.is_empty() || !plan.warnings.is_empty() {
            label.check { input type="checkbox" name="keep_credentials" value="true"; "Keep the present credentials" }
        }
        @if has_backups {
            label.check { input type="checkbox" name="with_data" value="true"; "Stop all units, and return the data too; later writes are set aside" }
        }
        input type="hidden" name="to" value=(to);
    };
    let command = command_with_options("undo", &[("set", &set), ("to", &to.to_string())]);
    let (section, back) = (Section::Applications, set_path(&set));
    Ok(confirmation_of(
        section,
        Action::Undo,
        &set,
        &command,
        &back,
        &consequences,
    ))
}

/// Returns to the deployment that the form names. So a form that is sent twice does not go back
/// further.
pub(crate) async fn perform(
    Extension(visit): Extension<Visit>,
    Path(set): Path<String>,
    body: String,
) -> Result<Redirect> {
    let fields = Fields::parse(&body)?;
    let to = fields.to.parse();
    let to =
        to.map_err(|_| Error::new(StatusCode::BAD_REQUEST, "The form names no deployment."))?;
    let request = UndoRequest {
        to: Some(to),
        keep_credentials: fields.keep_credentials,
        with_data: fields.with_data,
        ..UndoRequest::default()
    };
    visit.client.undo_set(&set, &request).await?;
    Ok(Action::Undo.requested(&set_path(&set)))
}
