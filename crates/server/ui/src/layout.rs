//! The document around every view: head, navigation and notices.

use axum::Extension;
use axum::extract::{Query, Request};
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{Html, IntoResponse, Response};
use maud::{DOCTYPE, Markup, html};
use serde::Deserialize;

use crate::Visit;
use crate::actions::Action;
use crate::error::Error;
use crate::page::{Page, Section, to_text};
use crate::pages::store;

const NAVIGATION: &[(Section, &str, &str)] = &[
    (Section::Overview, "/", "Overview"),
    (Section::Applications, "/sets", "Applications"),
    (Section::Units, "/units", "Units"),
    (Section::Machines, "/machines", "Machines"),
    (Section::Domains, "/domains", "Domains"),
    (Section::Volumes, "/volumes", "Volumes"),
    (Section::Jobs, "/jobs", "Jobs"),
    (Section::Operations, "/operations", "Operations"),
    (Section::Events, "/events", "Events"),
];

/// The parameter with which an action returns to a view.
#[derive(Deserialize)]
struct Notice {
    requested: Action,
}

/// Turns the [`Page`] or [`Error`] of a handler into a document.
pub(crate) async fn render(
    Extension(visit): Extension<Visit>,
    request: Request,
    next: Next,
) -> Response {
    let notice = Query::<Notice>::try_from_uri(request.uri()).ok();
    let is_action = request.method() == Method::POST;
    let mut response = next.run(request).await;
    let extensions = response.extensions_mut();
    let page = match (extensions.remove::<Page>(), extensions.remove::<Error>()) {
        (Some(page), _) => page,
        (_, Some(error)) if is_action => error_page(&error, &visit).await.without_updates(),
        (_, Some(error)) => error_page(&error, &visit).await,
        (None, None) => return response,
    };
    let document = document(&visit, &page, notice.map(|notice| notice.requested));
    (response.status(), Html(to_text(&document))).into_response()
}

/// The view in place of the requested one. Without a store, it says which members are missing.
async fn error_page(error: &Error, visit: &Visit) -> Page {
    if error.status == StatusCode::SERVICE_UNAVAILABLE {
        return store::outage(visit.client.recent_diagnosis().await.ok().as_ref());
    }
    let title = match error.status {
        StatusCode::NOT_FOUND => "Not found",
        StatusCode::FORBIDDEN => "Not allowed",
        status if status.is_client_error() => "Request refused",
        _ => "Request failed",
    };
    let body = html! {
        h1 { (title) }
        section { p { (error.message) } p { a href="/" { "Go to the overview" } } }
    };
    Page::new(Section::Overview, title, body)
}

pub(crate) fn head(title: &str) -> Markup {
    html! {
        meta charset="utf-8";
        meta name="viewport" content="width=device-width, initial-scale=1";
        meta name="color-scheme" content="light dark";
        title { (title) " · Flotilla" }
        link rel="icon" href="/icon.svg";
        link rel="stylesheet" href="/style.css";
    }
}

fn document(visit: &Visit, page: &Page, requested: Option<Action>) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                (head(&page.title))
                script type="module" src="/live.js" {}
            }
            body {
                header {
                    a.skip href="#main" { "Skip to content" }
                    a.brand href="/" { img src="/icon.svg" alt="" width="24" height="24"; "Flotilla" }
                    nav aria-label="Main" {
                        @for (section, path, name) in NAVIGATION {
                            a href=(path) aria-current=[(*section == page.section).then_some("page")] { (name) }
                        }
                    }
                    span.user { (visit.user) @if !visit.is_operator { " (viewer)" } }
                    @if visit.is_signed_in { form #sign-out method="post" action="/sign-out" { button { "Sign out" } } }
                }
                p #connection .notice.bad role="alert" {}
                p #requested .notice.busy role="status" {
                    @if let Some(action) = requested { (action.label()) " requested" }
                }
                main #main data-live[page.is_live] { (page.body) }
            }
        }
    }
}
