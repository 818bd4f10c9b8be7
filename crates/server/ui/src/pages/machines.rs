//! `/machines`: the map of machines with their units.

use std::collections::HashMap;

use api_types::v2::Load;
use axum::Extension;
use axum::extract::Query;
use maud::{Markup, html};
use model::text::unit_count;
use serde::Deserialize;

use super::load;
use crate::Visit;
use crate::error::Result;
use crate::links::{unit_path, with_query};
use crate::machine_index::{MachineIndex, MachineRow};
use crate::page::{Page, Section};
use crate::paging::{self, more};
use crate::unit_row::{self, UnitRow, is_template, natural_order};
use crate::widgets::{Health, ago, count};

const PAGE_SIZE: usize = 48;
/// Units that a tile names, those with problems first.
const UNITS_PER_TILE: usize = 16;

/// A machine with its units.
pub(crate) struct Tile<'a> {
    pub(crate) machine: &'a MachineRow,
    units: Vec<&'a UnitRow<'a>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Filter {
    /// A part of the name, ID or address, or metadata such as `zone=a`.
    q: String,
    page: usize,
}

pub(crate) async fn get(
    Extension(visit): Extension<Visit>,
    Query(filter): Query<Filter>,
) -> Result<Page> {
    let (units, machines, load) = tokio::try_join!(
        visit.client.unit_statuses(),
        MachineIndex::read(&visit.client),
        visit.client.load_summary()
    )?;
    let units = unit_row::rows(&units, visit.now);
    let mut tiles = tiles(&machines, &units);
    tiles.retain(|tile| matches(tile.machine, filter.q.trim()));
    let address = with_query("/machines", &[("q", &filter.q)]);
    let (shown, pages) = paging::page(&tiles, PAGE_SIZE, filter.page, &address);
    let body = html! {
        div.title {
            h1 { "Machines" }
            form.search role="search" {
                input type="search" name="q" value=(filter.q) placeholder="Name, address or zone=a" aria-label="Name, address or metadata";
                button { "Search" }
            }
        }
        @if tiles.is_empty() { section { p.muted { "No machine matches" } } }
        @if tiles.len() > PAGE_SIZE { (squares(&tiles)) }
        (map(shown, &load))
        (pages)
    };
    Ok(Page::new(Section::Machines, "Machines", body))
}

fn matches(machine: &MachineRow, search: &str) -> bool {
    let summary = &machine.summary;
    match search.split_once('=') {
        Some((key, value)) => summary.metadata.get(key).is_some_and(|it| it == value),
        None => {
            let is_named = summary
                .hostname
                .to_lowercase()
                .contains(&search.to_lowercase());
            is_named || summary.primary_ip.contains(search) || machine.id().starts_with(search)
        }
    }
}

/// Returns a tile for each machine: those with problems first, then by name.
pub(crate) fn tiles<'a>(machines: &'a MachineIndex, units: &'a [UnitRow<'a>]) -> Vec<Tile<'a>> {
    let mut by_machine: HashMap<&str, Vec<&UnitRow<'_>>> = HashMap::new();
    for unit in units {
        by_machine.entry(unit.machine).or_default().push(unit);
    }
    let tile = |machine: &'a MachineRow| Tile {
        machine,
        units: by_machine.remove(machine.id()).unwrap_or_default(),
    };
    let mut tiles: Vec<Tile<'a>> = machines.iter().map(tile).collect();
    // worse health sorts first; `Busy` and everything better count as equal
    tiles.sort_by_cached_key(|tile| {
        (
            tile.health().min(Health::Busy),
            natural_order(&tile.machine.name),
        )
    });
    tiles
}

impl Tile<'_> {
    /// The health of the machine, or that of a unit that needs more attention.
    fn health(&self) -> Health {
        let units = self.units.iter().map(|unit| unit.health);
        units
            .filter(|health| *health < Health::Good)
            .fold(self.machine.state().0, Health::min)
    }

    /// How many units a drain has not moved yet.
    pub(crate) fn units_to_drain(&self) -> usize {
        let cordon = self.machine.summary.cordon.as_ref();
        if cordon.is_none_or(|cordon| cordon.drain.is_none()) {
            return 0;
        }
        self.units
            .iter()
            .filter(|unit| !unit.is_global && !is_template(unit.name))
            .count()
    }
}

/// Shows machines with their load, and their units colored by state.
pub(crate) fn map(tiles: &[Tile<'_>], load: &Load) -> Markup {
    let load_of = |id: &str| load.machines.iter().find(|it| it.machine_id == id);
    html! {
        div.map {
            @for Tile { machine, units } in tiles {
                article {
                    div.heading { h2 { (machine.link()) } (machine.badge()) }
                    p.muted { (machine.summary.primary_ip) " · " (unit_count(units.len())) }
                    p.muted { @if let Some(it) = load_of(machine.id()).filter(|_| machine.summary.live) { (load::summary(it)) } }
                    div.chips { @for unit in units.iter().take(UNITS_PER_TILE) { (chip(unit)) } }
                    (more(units.len(), UNITS_PER_TILE, Some(&machine.path())))
                }
            }
        }
    }
}

fn chip(unit: &UnitRow<'_>) -> Markup {
    let name = unit.name.strip_suffix(".service").unwrap_or(unit.name);
    html! { a.badge.(unit.health.class()) href=(unit_path(unit.name)) title=(unit.state) { (name) } }
}

/// Shows a large cluster at a glance. Keyboards and screen readers skip it: the map has the same links.
fn squares(tiles: &[Tile<'_>]) -> Markup {
    let problems = tiles.iter().filter(|tile| tile.health().is_problem());
    html! {
        section {
            h2 { (count(tiles.len(), "machine")) ", " (problems.count()) " with problems" }
            div.squares aria-hidden="true" {
                @for tile in tiles {
                    a.(tile.health().class()) href=(tile.machine.path()) title=(tile.machine.name) tabindex="-1" {}
                }
            }
        }
    }
}

/// Says why a machine that is online gets no new units.
pub(crate) fn instability(machine: &MachineRow) -> Markup {
    let unstable = machine
        .summary
        .unstable
        .map(|it| it.describe(&machine.name));
    html! { @if let Some(text) = unstable { p.reason { (text) ". Check its network and its power." } } }
}

/// Says since when a machine is missing, and whether units wait for it.
pub(crate) fn absence(machine: &MachineRow, now: u64) -> Markup {
    html! {
        @if let Some(lost) = &machine.lost { (ago(lost.since, now)) }
        p.reason {
            @match &machine.lost {
                Some(lost) if lost.mass_failure => "Too many machines were lost at once: their units stay assigned to them.",
                Some(lost) if lost.retained_units > 0 => { "Still assigned to it: " (unit_count(lost.retained_units)) "." },
                _ => "No unit waits for it. Start the machine, or remove it from the cluster.",
            }
            @if let Some(data) = machine.lost.as_ref().and_then(|it| api_types::v2::StickyUnit::describe_data(&it.sticky_units)) {
                " Forgetting or removing it leaves " (data) " behind."
            }
        }
    }
}
