//! `/sets/NAME/journal`: what all units of an application have written, with a search.

use application::{Meaning, Target};
use axum::Extension;
use axum::extract::{Path, Query};
use axum::response::IntoResponse;
use client::Client;
use maud::html;
use serde::Deserialize;

use crate::Visit;
use crate::error::{Error, Result};
use crate::links::{set_link, set_path};
use crate::live::Update;
use crate::machine_index::MachineIndex;
use crate::page::{Page, Section};
use crate::pages::journal::{self, MAX_LINES, Selection, Source};
use crate::widgets::command_with_options;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Search {
    q: String,
}

pub(crate) async fn get(
    Extension(visit): Extension<Visit>,
    Path(name): Path<String>,
    Query(Search { q }): Query<Search>,
    Query(update): Query<Update>,
) -> Result<Page> {
    let client = &visit.client;
    let (target, machines) = (
        find(client, &name).await?,
        MachineIndex::read(client).await?,
    );
    let mut statuses = client.unit_statuses().await?;
    statuses.retain(|status| {
        target
            .copies()
            .any(|unit| unit.name.as_str() == status.name)
    });
    let present = statuses
        .iter()
        .flat_map(|it| &it.states)
        .map(|it| it.machine_id.as_str());
    // the units may have run on any machine before
    let candidates = present.chain(machines.iter().map(|machine| machine.id()));
    let source = Source {
        path: set_path(&name),
        units: services(&target),
        selection: Selection::new(candidates, &machines, MAX_LINES),
        machines: &machines,
    };
    let mut options = vec![("set", name.as_str()), ("since", "1d")];
    let entries = if q.is_empty() {
        source.latest(client, &update).await
    } else {
        options.push(("grep", &q));
        source.search(client, &q).await
    };
    let body = html! {
        div.title {
            h1 { "Journal of " (set_link(&name)) }
            form.search role="search" {
                input type="search" name="q" value=(q) placeholder="Text" aria-label="Text";
                button { "Search" }
            }
        }
        section.tall {
            (entries)
            p.muted { "More entries, and those of all machines: " (command_with_options("journal", &options)) }
        }
    };
    let page = Page::new(Section::Applications, format!("Journal of {name}"), body);
    Ok(if q.is_empty() {
        page
    } else {
        page.without_updates()
    })
}

/// `/sets/NAME/journal/follow`
pub(crate) async fn follow(
    Extension(visit): Extension<Visit>,
    Path(name): Path<String>,
    Query(selection): Query<Selection>,
) -> Result<impl IntoResponse> {
    let units = services(&find(&visit.client, &name).await?);
    journal::stream(visit.client, units, selection).await
}

async fn find(client: &Client, set: &str) -> Result<Target> {
    let target = client.catalog().await?.target(Meaning::Set(set.to_owned()));
    if target.units.is_empty() {
        return Err(Error::not_found("units in the set", set));
    }
    Ok(target)
}

fn services(target: &Target) -> Vec<String> {
    target.services().iter().map(ToString::to_string).collect()
}
