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
pub(crate) const MAX_LINES: u64 = 500;
/// Machines whose journals are read. Each of them runs a journalctl for it.
const MAX_MACHINES: usize = 8;
/// Characters of a message that are shown.
const MAX_MESSAGE: usize = 4000;
/// How long a view waits for the journals. A machine may have lost its power a moment ago.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// How long it waits for a search, which reads all entries.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(15);

/// Selects the last entries of units.
#[derive(Deserialize)]
pub(crate) struct Selection {
    /// IDs, separated by commas.
    machines: String,
    lines: u64,
}

impl Selection {
    /// Selects the first of these machines that are online.
    pub(crate) fn new<'a>(
        ids: impl Iterator<Item = &'a str>,
        index: &MachineIndex,
        lines: u64,
    ) -> Self {
        let mut machines = BTreeSet::new();
        for id in ids {
            if machines.len() < MAX_MACHINES && index.find(id).is_ok_and(|it| it.summary.live) {
                machines.insert(id);
            }
        }
        Selection {
            machines: Vec::from_iter(machines).join(","),
            lines,
        }
    }

    fn request(&self, units: Vec<String>, follow: bool) -> JournalRequest {
        JournalRequest {
            units,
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

/// The journal of a unit or an application.
pub(crate) struct Source<'a> {
    /// The address of the view of its unit or application.
    pub(crate) path: String,
    pub(crate) units: Vec<String>,
    pub(crate) selection: Selection,
    pub(crate) machines: &'a MachineIndex,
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

/// Shows the last entries of a unit, from its machines, those with problems first, and then from those
/// of its latest events.
pub(crate) async fn latest(visit: &Visit, unit: &UnitView, lines: u64, update: &Update) -> Markup {
    let rows = unit.rows(visit.now);
    let events = unit.events.iter().rev();
    let earlier = events.flat_map(|event| [&*event.machine_id, &*event.from_machine_id]);
    let ids = rows.iter().map(|row| row.machine).chain(earlier);
    let source = Source {
        path: unit_path(unit.name()),
        units: vec![unit.name().to_owned()],
        selection: Selection::new(ids, &unit.machines, lines),
        machines: &unit.machines,
    };
    source.latest(&visit.client, update).await
}

impl Source<'_> {
    /// Shows the last entries, and tells the script where to follow them.
    pub(crate) async fn latest(&self, client: &Client, update: &Update) -> Markup {
        let Selection { machines, lines } = &self.selection;
        if machines.is_empty() {
            return html! { p.muted { "No machine that is online has run the unit lately." } };
        }
        let mut entries = VecDeque::new();
        // a live update of an open page needs no entries, because its script follows the journal
        if !update.is_update {
            let request = self.selection.request(self.units.clone(), false);
            entries = self.read(client, request, READ_TIMEOUT).await;
        }
        let path = format!("{}/journal/follow", self.path);
        let address = with_query(
            &path,
            &[("machines", machines), ("lines", &lines.to_string())],
        );
        log(&entries, Some(&address))
    }

    /// Shows the last entries that contain a text, in upper or lower case.
    pub(crate) async fn search(&self, client: &Client, text: &str) -> Markup {
        let escape = |char: char| {
            char.is_ascii_punctuation()
                .then_some('\\')
                .into_iter()
                .chain([char])
        };
        let request = JournalRequest {
            // journalctl ignores the case of a pattern that has no capitals
            grep: text.to_lowercase().chars().flat_map(escape).collect(),
            lines: None,
            ..self.selection.request(self.units.clone(), false)
        };
        log(&self.read(client, request, SEARCH_TIMEOUT).await, None)
    }

    async fn read(
        &self,
        client: &Client,
        request: JournalRequest,
        limit: Duration,
    ) -> VecDeque<Markup> {
        let mut entries = VecDeque::new();
        let read = async {
            let mut journal = client.journal(request).await?;
            while let Some(item) = journal.next_item().await? {
                entries.extend(line(&item, self.machines));
                if entries.len() as u64 > self.selection.lines {
                    entries.pop_front();
                }
            }
            Ok::<_, ClientError>(())
        };
        let failure = match timeout(limit, read).await {
            Ok(result) => result
                .err()
                .map(|error| format!("Cannot read the journal: {error}")),
            Err(_) => Some("Entries are missing: a machine has not answered in time".to_owned()),
        };
        entries.extend(failure.as_deref().map(warning));
        entries
    }
}

fn log(entries: &VecDeque<Markup>, followed_at: Option<&str>) -> Markup {
    html! {
        div.journal role="log" aria-live="off" aria-label="Journal" tabindex="0" {
            div data-follow=[followed_at] { @for entry in entries { (entry) } }
        }
    }
}

/// `/units/NAME/journal/follow`: the last entries and all further ones, as server-sent events.
pub(crate) async fn follow(
    Extension(visit): Extension<Visit>,
    Path(name): Path<String>,
    Query(selection): Query<Selection>,
) -> Result<impl IntoResponse> {
    stream(visit.client, vec![name], selection).await
}

/// Streams the journal of units to the script.
pub(crate) async fn stream(
    client: Client,
    units: Vec<String>,
    selection: Selection,
) -> Result<impl IntoResponse> {
    let machines = MachineIndex::read(&client).await?;
    let journal = client.journal(selection.request(units, true)).await?;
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
    // nginx would hold the lines back until its buffer is full
    let unbuffered = [("x-accel-buffering", "no")];
    Ok((unbuffered, Sse::new(lines).keep_alive(KeepAlive::default())))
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
