//! `/sets/NAME/variable`: sets one variable of an application, as its next deployment.

use api_types::v2::VariablesRequest;
use axum::Extension;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::Redirect;
use maud::html;
use serde::Deserialize;

use super::{Action, check_role, confirmation_of};
use crate::Visit;
use crate::error::{Error, Result};
use crate::links::set_path;
use crate::page::{Page, Section};
use crate::widgets::command;

/// The form. It is only ever the body of a `POST`, so that no address or log has the value.
#[derive(Deserialize)]
struct Assignment {
    name: String,
    value: String,
}

pub(crate) async fn propose(
    Extension(visit): Extension<Visit>,
    Path(set): Path<String>,
) -> Result<Page> {
    check_role(&visit)?;
    let variables = visit.client.variables(&set).await?;
    let fields = html! {
        p { "The change is the next deployment of " (set) ". It updates the units that read the variable." }
        label { "Name" input name="name" list="names" autocomplete="off" autocapitalize="characters" required; }
        datalist #names { @for variable in &variables { option value=(variable.name) {} } }
        // a browser would offer to save the content of a password field as the login of this page
        label { "Value" input name="value" autocomplete="off" autocapitalize="none" spellcheck="false" required; }
    };
    Ok(confirmation_of(
        Section::Applications,
        Action::Set,
        &format!("a variable of {set}"),
        &command("credential set --set", &[&set, "NAME=VALUE"]),
        &set_path(&set),
        &fields,
    ))
}

pub(crate) async fn perform(
    Extension(visit): Extension<Visit>,
    Path(set): Path<String>,
    body: String,
) -> Result<Redirect> {
    check_role(&visit)?;
    let Assignment { name, value } = serde_urlencoded::from_str(&body)
        .map_err(|_| Error::new(StatusCode::BAD_REQUEST, "Give a name and a value."))?;
    let request = VariablesRequest {
        values: [(name.trim().to_owned(), value)].into(),
        ..VariablesRequest::default()
    };
    visit.client.change_variables(&set, &request).await?;
    Ok(Action::Set.requested(&set_path(&set)))
}
