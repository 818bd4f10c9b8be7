//! Leads from the name of a process, a set or a domain to its view, as `fleetctl` resolves it.

use application::{Meaning, Target};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use client::Client;
use maud::{Markup, html};

use crate::error::{Error, Result};
use crate::links::{set_path, unit_path};
use crate::page::Page;

async fn find(client: &Client, name: &str) -> Result<Option<Target>> {
    let found = client.catalog().await?.resolve(name, None);
    found.map_err(|unclear| Error::new(StatusCode::NOT_FOUND, format!("{unclear}.")))
}

fn path(target: &Target) -> String {
    match &target.meaning {
        Meaning::Set(set) => set_path(set),
        Meaning::Service(service) => unit_path(service.as_str()),
        Meaning::Domain(_) => "/domains".to_owned(),
    }
}

/// Returns the view at `own_path`. If it was not found, redirects to the view of what `name` stands for.
pub(super) async fn or_redirect(
    client: &Client,
    name: &str,
    own_path: &str,
    view: Result<Page>,
) -> Result<Response> {
    match view {
        Err(error) if error.status == StatusCode::NOT_FOUND => match find(client, name).await? {
            // without this, the view of a set with a wrong deployment would lead to itself
            Some(target) if path(&target) != own_path => {
                Ok(Redirect::to(&path(&target)).into_response())
            }
            _ => Err(error),
        },
        view => view.map(Page::into_response),
    }
}

/// A link for a search that is the name of an application or a process.
pub(super) async fn hint(client: &Client, search: &str) -> Markup {
    let found = if search.is_empty() {
        None
    } else {
        find(client, search).await.ok().flatten()
    };
    html! { @if let Some(target) = found { p #found .notice.idle { "Go to " a href=(path(&target)) { (target.meaning.name()) } } } }
}
