//! What a browser sees at the permanent address before it has signed in. It says nothing about the
//! cluster.

use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Response};
use maud::{DOCTYPE, html};

use crate::layout::head;
use crate::page::to_text;

/// A view for a browser without a session.
pub enum Entrance {
    /// The browser has a valid link of this user.
    Offer(String),
    /// It has no link.
    SignedOut,
    /// Its link has expired, was used, or never existed.
    InvalidLink,
    /// The session cannot be recorded.
    Unavailable,
}

impl IntoResponse for Entrance {
    fn into_response(self) -> Response {
        let remedy = html! { p { "Ask an admin for a link: " code.command { "fleetctl cluster user sign-in NAME" } } };
        let (status, body) = match self {
            Entrance::Offer(user) => (
                StatusCode::OK,
                html! {
                    p { "This link admits one browser as " b { (user) } "." }
                    form method="post" { button.primary { "Sign in" } }
                },
            ),
            Entrance::SignedOut => (
                StatusCode::FORBIDDEN,
                html! { p { "You are not signed in." } (remedy) },
            ),
            Entrance::InvalidLink => (
                StatusCode::FORBIDDEN,
                html! { p { "This link has expired or was used." } (remedy) },
            ),
            Entrance::Unavailable => (
                StatusCode::SERVICE_UNAVAILABLE,
                html! { p { "The cluster cannot record the session now. Open the link again later." } },
            ),
        };
        let document = html! {
            (DOCTYPE)
            html lang="en" {
                head { (head("Sign in")) }
                body { main { h1 { "Sign in to Flotilla" } section.narrow { (body) } } }
            }
        };
        (status, Html(to_text(&document))).into_response()
    }
}
