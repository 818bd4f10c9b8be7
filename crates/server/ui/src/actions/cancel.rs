//! `/operations/NUMBER/cancel`: cancels an operation.

use axum::Extension;
use axum::extract::Path;
use axum::response::Redirect;
use maud::html;

use super::{Action, check_role, confirmation_of};
use crate::error::Result;
use crate::page::{Page, Section};
use crate::visit::Visit;
use crate::widgets::command;

pub(crate) async fn propose(
    Extension(visit): Extension<Visit>,
    Path(name): Path<String>,
) -> Result<Page> {
    check_role(&visit)?;
    let operation = visit.client.operation(&name).await?;
    let subject = format!("{} {}", operation.kind, operation.subject);
    let command = command("operations --cancel", &[&name]);
    let consequences =
        html! { p { "An update in progress rolls back. Any other operation stops where it is." } };
    Ok(confirmation_of(
        Section::Operations,
        Action::Cancel,
        &subject,
        &command,
        "/operations",
        &consequences,
    ))
}

pub(crate) async fn perform(
    Extension(visit): Extension<Visit>,
    Path(name): Path<String>,
) -> Result<Redirect> {
    visit.client.cancel_operation(&name).await?;
    Ok(Action::Cancel.requested("/operations"))
}
