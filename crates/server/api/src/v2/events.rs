//! `GET /fleet/v2/events`: what has happened in the cluster, one line for each event. With
//! `follow=1`, the response continues with new events.

use std::sync::Arc;

use api_types::v2::Event;
use axum::Extension;
use axum::extract::State;
use members::ClientLimits;
use model::Namespace;
use model::event::EventKind;
use model::glob;
use records::{EventRecord, EventWatch};

use super::stream::{LineSource, streaming_response};
use crate::Api;
use crate::error::ApiError;
use crate::query::{Query, param};
use crate::reach::Reach;
use crate::response::{Encoded, Lines};

pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    reach: Reach,
    client: Option<Extension<Arc<ClientLimits>>>,
    query: Query<(
        param::Selection,
        param::Kind,
        param::Lines,
        param::Since,
        param::After,
        param::Follow,
    )>,
) -> Result<Lines<Event>, ApiError> {
    let mut request = EventsRequest::from_query(query.pairs()).map_err(ApiError::bad_request)?;
    request.filter.reach = reach;
    api.check_registry().await?;
    let (revision, mut events) = stored_events(&api, &request)
        .await
        .map_err(|error| ApiError::registry("reading events", &error))?;
    if request.follow && request.after > Some(revision) {
        events.extend(request.filter.apply(&[EventRecord::of_restore(revision)]));
    }
    let lines = Encoded::of(events.iter());
    if !request.follow {
        return Ok(lines.into());
    }
    let mut stored_events = lines;
    if let Some(Extension(client)) = client {
        stored_events.bytes = client
            .hold(stored_events.bytes)
            .await
            .map_err(ApiError::too_many)?;
    }
    let follower = EventFollower {
        filter: request.filter,
        stored_events,
        watch: api.registry.watch_events(revision),
    };
    Ok(streaming_response(follower, api.closing.clone()))
}

/// The parameters of a request.
#[derive(Debug, Default)]
struct EventsRequest {
    filter: EventFilter,
    /// `after`: only events that were written after this revision.
    after: Option<i64>,
    /// `lines`: only the last events, this many.
    lines: Option<usize>,
    /// `follow`: continue with new events.
    follow: bool,
}

/// Selects events by unit or machine, kind and time.
#[derive(Debug, Default)]
struct EventFilter {
    reach: Reach,
    /// `unit`: names or patterns.
    units: Vec<String>,
    /// `machine`: machine ids or their beginnings.
    machines: Vec<String>,
    /// `kind`: empty for all.
    kinds: Vec<EventKind>,
    /// `since`: milliseconds since the Unix epoch.
    since: Option<u64>,
}

impl EventsRequest {
    fn from_query(query: &[(String, String)]) -> Result<Self, String> {
        let mut request = EventsRequest::default();
        let (filter, mut namespace) = (&mut request.filter, None);
        for (name, value) in query.iter().filter(|(_, value)| !value.is_empty()) {
            let not_a_number = || format!("{name} must be a number, not {value:?}");
            match name.as_str() {
                "unit" => filter.units.push(value.clone()),
                "namespace" => {
                    namespace =
                        Namespace::parse_optional(value).map_err(|error| error.to_string())?;
                }
                "machine" => filter.machines.push(value.clone()),
                "kind" => filter.kinds.push(parse_kind(value)?),
                "since" => filter.since = Some(value.parse().map_err(|_| not_a_number())?),
                "after" => request.after = Some(value.parse().map_err(|_| not_a_number())?),
                "lines" => request.lines = Some(value.parse().map_err(|_| not_a_number())?),
                "follow" => request.follow = !matches!(value.as_str(), "0" | "false"),
                _ => {}
            }
        }
        if let Some(namespace) = namespace {
            if filter.units.is_empty() && filter.machines.is_empty() {
                filter.units.push("*".to_owned());
            }
            filter.units = filter
                .units
                .iter()
                .map(|unit| namespace.qualify(unit))
                .collect();
        }
        Ok(request)
    }
}

fn parse_kind(value: &str) -> Result<EventKind, String> {
    value.parse().map_err(|error| {
        let kinds = EventKind::ALL.map(EventKind::as_str).join(", ");
        format!("{error}; expected one of {kinds}")
    })
}

impl EventFilter {
    /// Returns the events of these records that match.
    fn apply(&self, records: &[EventRecord]) -> Vec<Event> {
        let events = records.iter().flat_map(|record| {
            let (time, revision) = (record.time, record.revision);
            record
                .events
                .iter()
                .map(move |event| Event::new(event, time, revision))
        });
        events.filter(|event| self.matches(event)).collect()
    }

    fn matches(&self, event: &Event) -> bool {
        // the missing events may be about any unit
        if event.kind == EventKind::RecordsRestored {
            return self.matches_kind(event);
        }
        self.since.is_none_or(|since| event.time >= since)
            && self.reach.contains(&event.unit)
            && self.matches_kind(event)
            && self.matches_unit_or_machine(event)
    }

    fn matches_kind(&self, event: &Event) -> bool {
        self.kinds.is_empty() || self.kinds.iter().any(|kind| event.kind == *kind)
    }

    fn matches_unit_or_machine(&self, event: &Event) -> bool {
        if self.units.is_empty() && self.machines.is_empty() {
            return true;
        }
        // compare literally too: a name with a backslash does not match itself as a pattern
        let is_unit = |unit: &String| *unit == event.unit || glob::matches(unit, &event.unit);
        let is_machine =
            |id: &String| event.machine_id.starts_with(id) || event.from_machine_id.starts_with(id);
        self.units.iter().any(is_unit) || self.machines.iter().any(is_machine)
    }
}

/// Reads the stored events, oldest first, and the revision at which the list is complete.
async fn stored_events(
    api: &Api,
    request: &EventsRequest,
) -> Result<(i64, Vec<Event>), records::Error> {
    let mut list = api.registry.list_events().await?;
    list.retain_after(request.after.unwrap_or(0));
    let max_events = request.lines.unwrap_or(usize::MAX);
    // read backwards, so that `lines=10` does not read everything
    let mut batches: Vec<Vec<Event>> = Vec::new();
    let mut count = 0;
    while count < max_events
        && let Some(records) = list.next_page().await?
    {
        let batch = request.filter.apply(&records);
        count += batch.len();
        batches.push(batch);
    }
    let events = batches.into_iter().rev().flatten();
    let last_events = events.skip(count.saturating_sub(max_events));
    Ok((list.revision, last_events.collect()))
}

/// Streams the stored events, then new ones.
struct EventFollower {
    filter: EventFilter,
    /// Lines that have not been sent yet.
    stored_events: Encoded<Event>,
    watch: EventWatch,
}

impl LineSource for EventFollower {
    type Line = Event;

    async fn next_lines(&mut self) -> Option<Encoded<Event>> {
        if !self.stored_events.bytes.is_empty() {
            return Some(std::mem::take(&mut self.stored_events));
        }
        loop {
            let records = self.watch.next().await;
            let events = self.filter.apply(&records);
            if !events.is_empty() {
                return Some(Encoded::of(events.iter()));
            }
        }
    }
}
