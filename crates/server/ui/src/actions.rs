//! What operators can do. A `GET` shows the consequences and the equivalent command; only a `POST` to the
//! same address changes the cluster.

pub(crate) mod backup;
pub(crate) mod cancel;
mod desired_state;
pub(crate) mod machine;
pub(crate) mod promote;
pub(crate) mod scale;
pub(crate) mod set;
pub(crate) mod unit;
pub(crate) mod variable;

use api_types::v2::Proposal;
use axum::http::StatusCode;
use axum::response::Redirect;
use maud::{Markup, html};
use serde::Deserialize;

use crate::Visit;
use crate::error::{Error, Result};
use crate::page::{Page, Section};
use crate::widgets::command;

/// A command of `fleetctl` that the page offers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Action {
    Start,
    Stop,
    Restart,
    Move,
    Promote,
    Undo,
    Scale,
    Cordon,
    Drain,
    Uncordon,
    Cancel,
    Backup,
    /// `credential set --set`
    Set,
}

impl Action {
    /// The text of its button.
    pub(crate) fn label(self) -> String {
        format!("{self:?}")
    }

    /// The name of the command, which is also the end of the address.
    fn name(self) -> String {
        self.label().to_lowercase()
    }

    /// Returns to the view at `path`, which confirms the request.
    fn requested(self, path: &str) -> Redirect {
        Redirect::to(&format!("{path}?requested={}", self.name()))
    }
}

/// The fields of all forms.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Fields {
    /// The machine of a move, the version or deployment of an undo, the deployment to promote, or the number of instances.
    to: String,
    /// The reason of a cordon.
    reason: String,
    /// Whether the operator has confirmed that a move leaves data behind.
    sticky: bool,
    /// Whether an undo keeps the present values of credentials.
    keep_credentials: bool,
    with_data: bool,
}

impl Fields {
    fn parse(body: &str) -> Result<Self> {
        serde_urlencoded::from_str(body)
            .map_err(|error| Error::new(StatusCode::BAD_REQUEST, format!("Invalid form: {error}")))
    }
}

/// The buttons of the unit or machine at `path`. Viewers get none.
pub(crate) fn buttons(visit: &Visit, path: &str, actions: &[Action]) -> Markup {
    html! {
        @if visit.is_operator {
            div.actions { @for action in actions { a.button href={ (path) "/" (action.name()) } { (action.label()) } } }
        }
    }
}

/// Tells a viewer at once what the API would answer after the confirmation.
fn check_role(visit: &Visit) -> Result<()> {
    let message = format!(
        "{} has the role viewer; actions need the role operator.",
        visit.user
    );
    visit
        .is_operator
        .then_some(())
        .ok_or(Error::new(StatusCode::FORBIDDEN, message))
}

/// Shows the warnings that the server would give.
async fn warnings(visit: &Visit, changes: &Proposal) -> Result<Markup> {
    let found = visit.client.warnings(changes).await?;
    let named = found.iter().filter(|warning| warning.kind.is_some());
    Ok(html! { @for warning in named { p.notice.warning { (warning.line) } } })
}

/// Asks for a confirmation. `arguments` are those of the command, `back` is the view to return to.
fn confirmation(
    section: Section,
    action: Action,
    arguments: &[&str],
    back: &str,
    consequences: &Markup,
) -> Page {
    let (subject, command) = (arguments.join(" to "), command(&action.name(), arguments));
    confirmation_of(section, action, &subject, &command, back, consequences)
}

fn confirmation_of(
    section: Section,
    action: Action,
    subject: &str,
    command: &Markup,
    back: &str,
    consequences: &Markup,
) -> Page {
    let title = format!("{} {subject}", action.label());
    let body = html! {
        h1 { (title) "?" }
        section.narrow {
            form method="post" {
                (consequences)
                h2 { "Command line" }
                p { (command) }
                div.actions { button.primary { (action.label()) } a.button href=(back) { "Back" } }
            }
        }
    };
    Page::new(section, title, body).without_updates()
}
