//! Events: those that the cluster has stored, and new ones as they happen.

use api_types::v2::Event;
use hyper::Method;

use crate::client::encode_query;
use crate::json_lines::{Lines, decode_lines};
use crate::reconnect::reopen;
use crate::{Client, ClientError};

const EVENTS: &str = "/fleet/v2/events";

/// A stream of events that survives a restart of the server.
pub struct EventStream {
    client: Client,
    query: String,
    lines: Lines,
    /// The revision of the last event, and how many events with that revision have been returned.
    position: Option<(i64, usize)>,
    /// How many events the reopened stream repeats.
    repeated: usize,
}

impl Client {
    /// Returns the stored events that match a query. `query` has the parameters of
    /// `GET /fleet/v2/events`.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn events(&self, query: &[(&str, String)]) -> Result<Vec<Event>, ClientError> {
        let path = format!("{EVENTS}?{}", encode_query(query));
        Ok(decode_lines(&self.send(Method::GET, &path, None).await?))
    }

    /// Returns the stored events that match a query, and then new ones as they happen.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn follow_events(
        &self,
        query: &[(&str, String)],
    ) -> Result<EventStream, ClientError> {
        let query = encode_query(query);
        Ok(EventStream {
            client: self.clone(),
            lines: self.open_event_stream(&query).await?,
            query,
            position: None,
            repeated: 0,
        })
    }

    async fn open_event_stream(&self, query: &str) -> Result<Lines, ClientError> {
        let path = format!("{EVENTS}?follow=1&{query}");
        self.open_lines(Method::GET, &path, None).await
    }
}

impl EventStream {
    /// Waits for the next events; returns at least one.
    ///
    /// # Errors
    /// If the connection is lost and cannot be restored.
    pub async fn next(&mut self) -> Result<Vec<Event>, ClientError> {
        loop {
            let Ok(text) = self.lines.receive().await else {
                self.reopen().await?;
                continue;
            };
            let events = self.skip_repeated(decode_lines(&text));
            if !events.is_empty() {
                return Ok(events);
            }
        }
    }

    /// Drops the events that a reopened stream repeats, and updates the position.
    fn skip_repeated(&mut self, mut events: Vec<Event>) -> Vec<Event> {
        let repeated = self.repeated.min(events.len());
        self.repeated -= repeated;
        events.drain(..repeated);
        for event in &events {
            let with_same_revision = match self.position {
                Some((revision, count)) if revision == event.revision => count,
                _ => 0,
            };
            self.position = Some((event.revision, with_same_revision + 1));
        }
        events
    }

    /// Reopens the stream at the revision of the last event: more events may share that revision.
    async fn reopen(&mut self) -> Result<(), ClientError> {
        let query = match self.position {
            Some((revision, _)) => format!("after={}&{}", revision - 1, self.query_without_lines()),
            None => self.query.clone(),
        };
        let open = || self.client.open_event_stream(&query);
        self.lines = reopen(&self.client, open).await?;
        self.repeated = self.position.map_or(0, |(_, count)| count);
        Ok(())
    }

    fn query_without_lines(&self) -> String {
        let parameters = self.query.split('&');
        let others: Vec<&str> = parameters
            .filter(|parameter| !parameter.starts_with("lines="))
            .collect();
        others.join("&")
    }
}
