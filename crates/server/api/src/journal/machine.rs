//! The journal of one machine: this one, or another member.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use agent::UnitHistory;
use api_types::v2::JournalRequest;
use axum::http::Request;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use hyper::body::Bytes;
use members::ClusterHandle;
use model::MachineId;
use systemd::{JournalQuery, Tools};
use tokio::time::{Instant, sleep};
use tokio_util::io::StreamReader;

use super::item::Item;
use super::lines::{Line, LineReader};
use super::local::LocalJournal;

/// Time between two attempts to reach a machine again.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The header with the client for which a member reads the journal of another one.
pub(crate) const CLIENT_HEADER: &str = "fleet-client";

/// How long a machine may be unreachable before that is reported. A restart of fleetd takes less.
const REPORTED_OUTAGE: Duration = Duration::from_secs(5);

/// Where a journal is read.
#[derive(Clone)]
pub(crate) enum Location {
    /// On this machine, whose own units are not read.
    Here(Tools, UnitHistory),
    /// On another member.
    Member(ClusterHandle),
}

/// The journal of a machine.
pub(crate) struct MachineJournal {
    machine: MachineId,
    location: Location,
    /// Who reads the journal, as messages name the client.
    client: String,
    /// Selects the entries after those that were returned.
    query: JournalQuery,
    state: State,
    /// Whether the machine has sent anything yet.
    has_answered: bool,
    /// The failures since it last did.
    outage: Option<Outage>,
}

enum State {
    /// The machine is not registered: an attempt to connect would delay the entries of the others.
    Offline,
    Closed,
    Open(Reader),
    /// To be opened again after a while. Only for a journal that is followed.
    Failed,
    Ended,
}

struct Outage {
    since: Instant,
    is_reported: bool,
}

enum Reader {
    Local(Box<LocalJournal>),
    Member(LineReader<BoxedBody>),
}

type BoxedBody = StreamReader<BoxStream<'static, io::Result<Bytes>>, Bytes>;

impl MachineJournal {
    pub(crate) fn new(
        machine: MachineId,
        location: Location,
        client: String,
        query: JournalQuery,
        is_online: bool,
    ) -> Self {
        MachineJournal {
            machine,
            location,
            client,
            query,
            state: if is_online {
                State::Closed
            } else {
                State::Offline
            },
            has_answered: false,
            outage: None,
        }
    }

    /// The journal as a stream. If the machine does not answer, the stream has an error; if the
    /// journal is followed, it continues when the machine is back.
    pub(crate) fn into_stream(self) -> BoxStream<'static, Item> {
        let next = |mut journal: Self| async move { Some((journal.next().await?, journal)) };
        stream::unfold(self, next).boxed()
    }

    async fn next(&mut self) -> Option<Item> {
        loop {
            let error = match &mut self.state {
                State::Offline => io::Error::other("not online"),
                State::Closed => {
                    match open(&self.location, &self.machine, &self.query, &self.client).await {
                        Ok(reader) => {
                            self.state = State::Open(reader);
                            continue;
                        }
                        Err(error) => error,
                    }
                }
                State::Open(reader) => match reader.next().await {
                    Ok(Some(item)) => {
                        self.has_answered = true;
                        self.outage = None;
                        self.continue_after(&item);
                        return Some(item);
                    }
                    Ok(None) if !self.query.follow => return None,
                    Ok(None) => io::ErrorKind::UnexpectedEof.into(),
                    Err(error) => error,
                },
                State::Failed => {
                    sleep(RETRY_INTERVAL).await;
                    self.state = State::Closed;
                    continue;
                }
                State::Ended => return None,
            };
            return Some(self.fail(&error));
        }
    }

    /// Ends the journal. If it is followed, the next call tries again instead, and an error is
    /// reported once if the machine has never answered or is away for long.
    fn fail(&mut self, error: &io::Error) -> Item {
        if !self.query.follow {
            self.state = State::Ended;
            return Item::Error(error.to_string());
        }
        self.state = State::Failed;
        let outage = self.outage.get_or_insert_with(|| Outage {
            since: Instant::now(),
            is_reported: false,
        });
        let is_due = !self.has_answered || outage.since.elapsed() > REPORTED_OUTAGE;
        if !is_due || outage.is_reported {
            // report that there are no entries for now, so that the merge does not wait for this
            // one
            return Item::Idle;
        }
        outage.is_reported = true;
        Item::Error(error.to_string())
    }

    /// Selects what comes after an item, for the next connection.
    fn continue_after(&mut self, item: &Item) {
        match item {
            Item::Entry(entry) => self.query.after = Some(entry.cursor.clone()),
            // All past entries have been read, so drop the limit on their number. If there were
            // none, the next connection has no cursor, and the limit would cut off new entries.
            Item::Idle => self.query.lines = None,
            Item::Error(_) => {}
        }
    }
}

async fn open(
    location: &Location,
    machine: &MachineId,
    query: &JournalQuery,
    client: &str,
) -> io::Result<Reader> {
    match location {
        Location::Here(tools, history) => {
            let (tools, history) = (tools.clone(), history.clone());
            let journal = LocalJournal::open(tools, history, query.clone(), client)?;
            Ok(Reader::Local(Box::new(journal)))
        }
        Location::Member(cluster) => request(cluster, machine, query, client).await,
    }
}

/// Asks another machine for its journal. It answers only for itself.
async fn request(
    cluster: &ClusterHandle,
    machine: &MachineId,
    query: &JournalQuery,
    client: &str,
) -> io::Result<Reader> {
    let body = serde_json::to_vec(&to_request(machine, query))?;
    let request = Request::post("/fleet/v2/journal").header(CLIENT_HEADER, client);
    let response = cluster.request(machine, request, body).await?;
    let chunks = response.into_stream().map_err(io::Error::other).boxed();
    Ok(Reader::Member(LineReader::new(StreamReader::new(chunks))))
}

impl Reader {
    async fn next(&mut self) -> io::Result<Option<Item>> {
        match self {
            Reader::Local(journal) => journal.next().await,
            Reader::Member(lines) => Ok(lines.next().await?.map(|line| match line {
                Line::Complete(line) => Item::parse(line),
                Line::TooLong => Item::Error("malformed response".to_owned()),
            })),
        }
    }
}

/// The request for the entries that a query selects.
fn to_request(machine: &MachineId, query: &JournalQuery) -> JournalRequest {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let cursor = query.after.clone();
    JournalRequest {
        units: query.units.iter().map(ToString::to_string).collect(),
        machines: vec![machine.to_string()],
        since: query.since.map(millis),
        until: query.until.map(millis),
        lines: query.lines,
        domain: query.domain.clone(),
        grep: query.grep.clone(),
        priority: query.priority.clone(),
        follow: query.follow,
        fields: query.fields.clone(),
        after: BTreeMap::from_iter(cursor.map(|cursor| (machine.to_string(), cursor))),
    }
}
