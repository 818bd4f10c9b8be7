//! Events: those that the cluster has stored, and new ones as they happen.

use api_types::v2::Event;

use crate::json_lines::{Lines, decode_lines};
use crate::watch::Cursor;
use crate::{Client, ClientError, Request, Watch};

/// A query parameter of `GET /fleet/v2/events`.
type Parameter = (&'static str, String);

/// Resumes a stream without losing or repeating events. Several events may share a revision: after
/// two events of revision 7, it asks for all events after revision 6, and skips the first two.
struct EventCursor {
    client: Client,
    query: Vec<Parameter>,
    position: Option<Position>,
    /// How many events the reopened stream repeats.
    repeated: usize,
}

#[derive(Clone, Copy)]
struct Position {
    /// The revision of the last event.
    revision: i64,
    /// How many events with that revision have been returned.
    returned: usize,
}

impl Client {
    /// Returns the stored events that match a query.
    ///
    /// # Errors
    /// If the request fails.
    #[boxed::future]
    pub async fn events(&self, query: &[(&str, String)]) -> Result<Vec<Event>, ClientError> {
        Ok(decode_lines(&self.event_request(query).bytes().await?))
    }

    /// Returns the stored events that match a query, and then new ones as they happen.
    ///
    /// # Errors
    /// If the request fails.
    #[boxed::future]
    pub async fn follow_events(&self, query: Vec<Parameter>) -> Result<Watch<Event>, ClientError> {
        let cursor = EventCursor {
            client: self.clone(),
            query,
            position: None,
            repeated: 0,
        };
        Watch::open(self, cursor).await
    }

    fn event_request(&self, query: &[(&str, String)]) -> Request<Event> {
        let all = self.get("/events");
        query
            .iter()
            .fold(all, |it, (name, value)| it.query(name, [value]))
    }
}

impl Cursor for EventCursor {
    type Item = Event;

    /// Continues at the revision of the last event: more events may share that revision.
    async fn open(&self) -> Result<Lines, ClientError> {
        let after = self.position.map(|position| position.revision - 1);
        let request = self.client.event_request(&self.query).flag("follow", true);
        request.query("after", after).lines().await
    }

    fn reopened(&mut self) {
        self.repeated = self.position.map_or(0, |position| position.returned);
    }

    fn read(&mut self, lines: &[u8]) -> Vec<Event> {
        let mut events: Vec<Event> = decode_lines(lines);
        // after a restore, the events that were returned may be gone
        let revision = self.position.map(|position| position.revision);
        let repeated = events.iter().take(self.repeated);
        let skipped = repeated
            .take_while(|event| Some(event.revision) == revision)
            .count();
        events.drain(..skipped);
        self.repeated = if events.is_empty() {
            self.repeated - skipped
        } else {
            0
        };
        for event in &events {
            let same = self.position.filter(|it| it.revision == event.revision);
            self.position = Some(Position {
                revision: event.revision,
                returned: same.map_or(1, |position| position.returned + 1),
            });
            // a reopened stream must send all missed events, not only the last few
            self.query.retain(|(name, _)| *name != "lines");
        }
        events
    }
}
