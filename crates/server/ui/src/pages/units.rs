//! `/units`: all units, problems first.

use axum::Extension;
use axum::extract::Query;
use maud::html;
use model::glob;
use serde::Deserialize;

use crate::Visit;
use crate::error::Result;
use crate::links::with_query;
use crate::machine_index::MachineIndex;
use crate::namespaces;
use crate::page::{Page, Section};
use crate::paging;
use crate::unit_row::{self, UnitRow};
use crate::widgets::Health;

const PAGE_SIZE: usize = 100;

/// The values of `state=`, with their labels.
const STATES: [(&str, &str); 5] = [
    ("", "All"),
    ("problem", "Problems"),
    ("changing", "Changing"),
    ("running", "Running"),
    ("idle", "Idle"),
];

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Filter {
    /// A part of the name, or a pattern.
    q: String,
    state: String,
    namespace: String,
    page: usize,
}

pub(crate) async fn get(
    Extension(visit): Extension<Visit>,
    Query(filter): Query<Filter>,
) -> Result<Page> {
    let (units, machines) = tokio::try_join!(
        visit.client.unit_statuses(),
        MachineIndex::read(&visit.client)
    )?;
    let search = filter.q.trim().to_lowercase();
    let found = units.iter().filter(|unit| {
        let name = unit.name.to_lowercase();
        namespaces::contains(&filter.namespace, &unit.name)
            && (name.contains(&search) || glob::matches(&search, &name))
    });
    let found = unit_row::rows(found, visit.now);
    let address = |state| {
        with_query(
            "/units",
            &[
                ("q", &filter.q),
                ("state", state),
                ("namespace", &filter.namespace),
            ],
        )
    };
    let selected: Vec<_> = found
        .iter()
        .filter(|row| has_state(row, &filter.state))
        .copied()
        .collect();
    let (shown, pages) = paging::page(&selected, PAGE_SIZE, filter.page, &address(&filter.state));
    let empty = if units.is_empty() {
        "No units"
    } else {
        "No unit matches"
    };
    let hint = super::lookup::hint(&visit.client, filter.q.trim()).await;
    let body = html! {
        div.title {
            h1 { "Units" }
            form.search role="search" {
                input type="search" name="q" value=(filter.q) placeholder="Name or pattern" aria-label="Name or pattern";
                @if !filter.namespace.is_empty() { input type="hidden" name="namespace" value=(filter.namespace); }
                button { "Search" }
            }
        }
        (hint)
        @for notice in crate::min_ready::notices(&units, machines.offline()) { p.notice.warning { (notice) } }
        (namespaces::tabs("/units", units.iter().map(|unit| unit.name.as_str()), &filter.namespace))
        nav.tabs aria-label="States" {
            @for (state, label) in STATES {
                a href=(address(state)) aria-current=[(state == filter.state).then_some("true")] {
                    (label) " " span.muted { (found.iter().filter(|row| has_state(row, state)).count()) }
                }
            }
        }
        section { (unit_row::table(shown, &machines, visit.now, empty)) (pages) }
    };
    Ok(Page::new(Section::Units, "Units", body))
}

fn has_state(row: &UnitRow<'_>, state: &str) -> bool {
    let group = match row.health {
        Health::Bad | Health::Warning => "problem",
        Health::Busy => "changing",
        Health::Good => "running",
        Health::Idle => "idle",
    };
    ["", group, row.state].contains(&state)
}
