//! The web UI of the cluster, for `fleetctl ui` and for its permanent address.
//!
//! The page is a client of the HTTP API. It sends its requests as the user who looks at it, so it can
//! show and change only what that user's `fleetctl` can. `maud` escapes every text.
//!
//! | file | content |
//! |---|---|
//! | `pages/` | one file for each view |
//! | `actions/` | what an operator can do: first the consequences, then the request |
//! | `unit_row`, `unit_view`, `machine_index` | the answers of the API, arranged for the views |
//! | `layout`, `widgets`, `paging`, `links`, `diff`, `graph`, `simulation` | what the views share |
//! | `entrance` | what a browser sees before it has signed in |
//! | `live`, `assets/live.js` | updates without a reload |

mod actions;
mod diff;
mod entrance;
mod error;
mod graph;
mod layout;
mod links;
mod live;
mod machine_index;
mod min_ready;
mod namespaces;
mod page;
mod pages;
mod paging;
mod simulation;
mod unit_row;
mod unit_view;
mod visit;
mod widgets;

use axum::http::header::CONTENT_TYPE;
use axum::routing::{MethodRouter, get};
use axum::{Router, middleware};

pub use entrance::Entrance;
pub use visit::Visit;

/// Returns the routes of the page. Each request must have a [`Visit`] as an extension.
pub fn router() -> Router {
    use pages::{events, home, jobs, journal, machine, machines, set, sets, unit, units};
    let unit_action = get(actions::unit::propose).post(actions::unit::perform);
    let machine_action = get(actions::machine::propose).post(actions::machine::perform);
    Router::new()
        .route("/", get(home::get))
        .route("/sets", get(sets::get))
        .route("/sets/{name}", get(set::get))
        .route(
            "/sets/{name}/undo",
            get(actions::set::propose).post(actions::set::perform),
        )
        .route(
            "/sets/{name}/promote",
            get(actions::promote::propose).post(actions::promote::perform),
        )
        .route(
            "/sets/{name}/backup",
            get(actions::backup::propose).post(actions::backup::perform),
        )
        .route(
            "/sets/{name}/variable",
            get(actions::variable::propose).post(actions::variable::perform),
        )
        .route("/sets/{name}/journal", get(set::journal::get))
        .route("/sets/{name}/journal/follow", get(set::journal::follow))
        .route("/units", get(units::get))
        .route("/units/{name}", get(unit::get))
        .route("/units/{name}/journal", get(journal::get))
        .route("/units/{name}/journal/follow", get(journal::follow))
        .route(
            "/units/{name}/scale",
            get(actions::scale::propose).post(actions::scale::perform),
        )
        .route("/units/{name}/{action}", unit_action)
        .route("/machines", get(machines::get))
        .route("/machines/{name}", get(machine::get))
        .route("/machines/{name}/what-if", get(machine::what_if))
        .route("/machines/{name}/{action}", machine_action)
        .route("/domains", get(pages::domains::get))
        .route("/volumes", get(pages::volumes::get))
        .route("/jobs", get(jobs::get))
        .route("/operations", get(pages::operations::get))
        .route(
            "/operations/{name}/cancel",
            get(actions::cancel::propose).post(actions::cancel::perform),
        )
        .route(
            "/rollouts",
            get(async || axum::response::Redirect::to("/operations")),
        )
        .route("/events", get(events::get))
        .route("/changes", get(live::changes))
        .merge(assets())
        .fallback(async || error::Error::no_such_page())
        .layer(middleware::from_fn(layout::render))
}

/// Returns the routes that are the same for everyone, and need no [`Visit`].
pub fn assets() -> Router {
    let style = asset("text/css", include_str!("../assets/style.css"));
    let script = asset("text/javascript", include_str!("../assets/live.js"));
    let icon = asset("image/svg+xml", include_str!("../assets/icon.svg"));
    Router::new()
        .route("/style.css", style)
        .route("/live.js", script)
        .route("/icon.svg", icon)
}

fn asset(content_type: &'static str, content: &'static str) -> MethodRouter {
    get(move || async move { ([(CONTENT_TYPE, content_type)], content) })
}
