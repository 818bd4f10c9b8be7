//! `/units/NAME/journal`: what a unit has written, on its present and its earlier machines.

use std::collections::{BTreeSet, VecDeque};
use std::convert::Infallible;
use std::time::Duration;

use api_types::v2::JournalRequest;
use axum::Extension;
use axum::extract::{Path, Query};
use axum::response::IntoResponse;
use axum::response::sse::{self, KeepAlive, Sse};
use client::{Client, ClientError, JournalEntry, JournalItem};
use futures_util::stream;
use maud::{Markup, html};
use serde::Deserialize;
use tokio::time::timeout;

use crate::Visit;
use crate::error::Result;
use crate::links::{unit_link, unit_path, with_query};
use crate::live::Update;
use crate::machine_index::MachineIndex;
use crate::page::{Page, Section, to_text};
use crate::unit_view::UnitView;
use crate::widgets::{Health, command, excerpt, shortened, time};

/// Lines in the view of the journal.
const MAX_LINES: u64 = 500;
/// Machines whose journals are read. Each of them runs a journalctl for it.
const MAX_MACHINES: usize = 8;
/// Characters of a message that are shown.
const MAX_MESSAGE: usize = 4000;
/// How long a view waits for the journals. A machine may have lost its power a moment ago.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Selects the last entries of a unit.
#[derive(Deserialize)]
pub(crate) struct Selection {
    /// IDs, separated by commas.
    machines: String,
    lines: u64,
}

impl Selection {
    /// Selects the machines of a unit, those with problems first, and then those of its latest events.
    fn new(unit: &UnitView, lines: u64, now: u64) -> Self {
        let rows = unit.rows(now);
        let events = unit.events.iter().rev();
        let earlier = events.flat_map(|event| [&*event.machine_id, &*event.from_machine_id]);
        let mut machines = BTreeSet::new();
        for id in rows.iter().map(|row| row.machine).chain(earlier) {
            if machines.len() < MAX_MACHINES
                && unit.machines.find(id).is_ok_and(|it| it.summary.live)
            {
                machines.insert(id);
            }
        }
        Selection {
            machines: Vec::from_iter(machines).join(","),
            lines,
        }
    }

    fn request(&self, unit: &str, follow: bool) -> JournalRequest {
        JournalRequest {
            units: vec![unit.to_owned()],
            machines: self
                .machines
                .split(',')
                .take(MAX_MACHINES)
                .map(str::to_owned)
                .collect(),
            lines: Some(self.lines.min(MAX_LINES)),
            follow,
            fields: ["MESSAGE", "PRIORITY", "SYSLOG_IDENTIFIER"]
                .map(str::to_owned)
                .to_vec(),
            ..JournalRequest::default()
        }
    }
}

pub(crate) async fn get(
    Extension(visit): Extension<Visit>,
    Path(name): Path<String>,
    Query(update): Query<Update>,
) -> Result<Page> {
    let unit = UnitView::read(&visit.client, &name).await?;
    let journal = latest(&visit, &unit, MAX_LINES, &update).await;
    let body = html! {
        h1 { "Journal of " (unit_link(unit.name())) }
        section.tall {
            (journal)
            p.muted { "Earlier entries, and those of all machines: " (command("journal --since 1d", &[unit.name()])) }
        }
    };
    Ok(Page::new(
        Section::Units,
        format!("Journal of {}", unit.name()),
        body,
    ))
}

/// Shows the last entries of a unit, and tells the script where to follow them.
pub(crate) async fn latest(visit: &Visit, unit: &UnitView, lines: u64, update: &Update) -> Markup {
    let selection = Selection::new(unit, lines, visit.now);
    if selection.machines.is_empty() {
        return html! { p.muted { "No machine that is online has run the unit lately." } };
    }
    let mut entries = VecDeque::new();
    // a live update of an open page needs no entries, because its script follows the journal
    if !update.is_update {
        match timeout(
            READ_TIMEOUT,
            read(&visit.client, unit, &selection, &mut entries),
        )
        .await
        {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                entries.push_back(warning(&format!("Cannot read the journal: {error}")))
            }
            Err(_) => entries.push_back(warning(
                "Entries are missing: a machine has not answered in time",
            )),
        }
    }
    let path = format!("{}/journal/follow", unit_path(unit.name()));
    let address = with_query(
        &path,
        &[
            ("machines", &selection.machines),
            ("lines", &lines.to_string()),
        ],
    );
    html! {
        div.journal role="log" aria-live="off" aria-label="Journal" tabindex="0" {
            div data-follow=(address) { @for entry in entries { (entry) } }
        }
    }
}

async fn read(
    client: &Client,
    unit: &UnitView,
    selection: &Selection,
    entries: &mut VecDeque<Markup>,
) -> std::result::Result<(), ClientError> {
    let mut journal = client
        .journal(selection.request(unit.name(), false))
        .await?;
    while let Some(item) = journal.next_item().await? {
        entries.extend(line(&item, &unit.machines));
        if entries.len() as u64 > selection.lines {
            entries.pop_front();
        }
    }
    Ok(())
}

/// `/units/NAME/journal/follow`: the last entries and all further ones, as server-sent events.
pub(crate) async fn follow(
    Extension(visit): Extension<Visit>,
    Path(name): Path<String>,
    Query(selection): Query<Selection>,
) -> Result<impl IntoResponse> {
    let machines = MachineIndex::read(&visit.client).await?;
    let journal = visit.client.journal(selection.request(&name, true)).await?;
    let lines = stream::unfold((journal, machines), |(mut journal, machines)| async move {
        loop {
            // end the stream even after an error: the browser connects again
            let Ok(Some(item)) = journal.next_item().await else {
                return None;
            };
            if let Some(line) = line(&item, &machines) {
                let event = sse::Event::default().data(to_text(&line));
                return Some((Ok::<_, Infallible>(event), (journal, machines)));
            }
        }
    });
    Ok(Sse::new(lines).keep_alive(KeepAlive::default()))
}

fn line(item: &JournalItem, machines: &MachineIndex) -> Option<Markup> {
    let entry = match item {
        JournalItem::Entry(line) => JournalEntry::parse(line)?,
        JournalItem::Missing { machine_id, error } => {
            return Some(warning(&format!(
                "Entries of {} are missing: {error}",
                machines.name(machine_id)
            )));
        }
        JournalItem::Idle => return None,
    };
    let number = |field| entry.text(field)?.parse::<u64>().ok();
    let health = match number("PRIORITY") {
        Some(0..=3) => Some(Health::Bad),
        Some(4) => Some(Health::Warning),
        _ => None,
    };
    Some(html! {
        p class=[health.map(Health::class)] {
            (time(number("__REALTIME_TIMESTAMP")? / 1000)) " "
            span.muted { (machines.name(&entry.machine_id)) " " (excerpt(&entry.text("SYSLOG_IDENTIFIER").unwrap_or_default())) ": " }
            (shortened(&entry.message()?, MAX_MESSAGE))
        }
    })
}

fn warning(text: &str) -> Markup {
    html! { p.warning { (text) } }
}
