//! `/sets/NAME/promote`: continues a deployment that is paused at its canaries.

use axum::Extension;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::Redirect;
use maud::html;

use super::{Action, Fields, check_role, confirmation};
use crate::error::{Error, Result};
use crate::links::set_path;
use crate::page::{Page, Section};
use crate::pages::sets;
use crate::{Visit, diff};

pub(crate) async fn propose(
    Extension(visit): Extension<Visit>,
    Path(set): Path<String>,
) -> Result<Page> {
    check_role(&visit)?;
    let latest = visit.client.deployments(&set).await?.into_iter().next();
    let paused = latest.filter(|it| it.canary && !it.has_ended());
    let paused =
        paused.ok_or_else(|| Error::conflict(format!("No deployment of {set} is paused.")))?;
    // ignore a failure: the deployment before this one may no longer be kept
    let changes = visit
        .client
        .diff_deployments(&set, None, Some(paused.number))
        .await
        .ok();
    let consequences = html! {
        p { "The other instances get the version of their canary, and the remaining services change:" }
        (sets::summary(&paused, visit.now))
        @if let Some(changes) = &changes { (diff::of_set(&visit.client, changes).await) }
        input type="hidden" name="to" value=(paused.number);
    };
    let back = set_path(&set);
    Ok(confirmation(
        Section::Applications,
        Action::Promote,
        &[&set],
        &back,
        &consequences,
    ))
}

/// Promotes the deployment that the form names, which is the one that the operator has seen.
pub(crate) async fn perform(
    Extension(visit): Extension<Visit>,
    Path(set): Path<String>,
    body: String,
) -> Result<Redirect> {
    let number = Fields::parse(&body)?.to.parse();
    let number =
        number.map_err(|_| Error::new(StatusCode::BAD_REQUEST, "The form names no deployment."))?;
    visit.client.promote(&set, Some(number)).await?;
    Ok(Action::Promote.requested(&set_path(&set)))
}
