//! `GET /fleet/v2/state`: the status of all units. `POST /fleet/v2/watch`: streams the status of units:
//! one line for each at first, then one for every change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api_types::v2::{UnitStatus, WatchUnits};
use axum::extract::State;
use model::limits::WATCHED_UNITS;
use model::{ChangeSet, ChangedItem, Cluster};
use records::Mirror;
use tokio::time::{Instant, sleep_until};
use unitfile::UnitName;

use super::stream::{LineSource, streaming_response};
use super::unit_status::{follows_from_own_records, unit_status};
use crate::Api;
use crate::error::ApiError;
use crate::reach::Reach;
use crate::request::JsonBody;
use crate::response::{Encoded, Json, Lines};
use crate::snapshot::Snapshot;

/// Time to wait after a look, for each unit that it has examined. Thousands of units may be pending
/// while there are hundreds of changes a second.
const PAUSE_PER_UNIT: Duration = Duration::from_micros(50);
const MAX_PAUSE: Duration = Duration::from_millis(500);

/// Lists the status of all units.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    reach: Reach,
) -> Result<Json<Vec<UnitStatus>>, ApiError> {
    let statuses = move |snapshot: &mut Snapshot| {
        let units: Vec<UnitName> = snapshot
            .cluster()
            .units
            .keys()
            .filter(|name| reach.contains(name.as_str()))
            .cloned()
            .collect();
        let statuses = units
            .iter()
            .map(|unit| unit_status(snapshot, unit.as_str()));
        statuses.collect::<Vec<_>>()
    };
    Ok(Json::of(&api.query(statuses).await?))
}

pub(crate) async fn post(
    State(api): State<Arc<Api>>,
    reach: Reach,
    body: JsonBody<WatchUnits>,
) -> Result<Lines<UnitStatus>, ApiError> {
    let WatchUnits { units } = body.read().await?;
    reach.check_all(&units)?;
    WATCHED_UNITS
        .check(units.len())
        .map_err(ApiError::bad_request)?;
    let mut positions = BTreeMap::<_, Vec<_>>::new();
    for (position, unit) in units.iter().enumerate() {
        positions.entry(unit.clone()).or_default().push(position);
    }
    let watch = UnitWatch {
        // a command decides from the first status whether it has anything to request
        mirror: api.recent_feed().await?.reader(),
        api: Arc::clone(&api),
        due: (0..units.len()).collect(),
        units: units.into_iter().map(|unit| (unit, None)).collect(),
        positions,
        entangled: BTreeSet::new(),
        paused_until: Instant::now(),
    };
    Ok(streaming_response(watch, api.closing.clone()))
}

struct UnitWatch {
    api: Arc<Api>,
    mirror: Mirror,
    /// The units in the order of the request, each with the last status sent.
    units: Vec<(String, Option<UnitStatus>)>,
    positions: BTreeMap<String, Vec<usize>>,
    /// The positions of the units whose status may differ from the one sent.
    due: BTreeSet<usize>,
    /// The positions of the units whose status may change with any record, such as pending ones.
    entangled: BTreeSet<usize>,
    paused_until: Instant,
}

impl LineSource for UnitWatch {
    type Line = UnitStatus;

    async fn next_lines(&mut self) -> Option<Encoded<UnitStatus>> {
        loop {
            if self.due.is_empty() {
                // a shorter pause is below the resolution of the timer
                if self.paused_until > Instant::now() + Duration::from_millis(1) {
                    sleep_until(self.paused_until).await;
                }
                let previous = self.mirror.cluster().clone();
                let changes = self.mirror.changed().await;
                self.due = self.affected(&previous, &changes);
                continue;
            }
            let api = Arc::clone(&self.api);
            let lines = api.look(|snapshot| self.take_changed(snapshot)).await;
            if !lines.bytes.is_empty() {
                return Some(lines);
            }
        }
    }
}

impl UnitWatch {
    /// Returns the positions of the units whose status may have changed.
    fn affected(&self, previous: &Cluster, changes: &ChangeSet) -> BTreeSet<usize> {
        let cluster = self.mirror.cluster();
        match changes {
            ChangeSet::Items(items)
                if cluster.machines.is_same(&previous.machines)
                    && cluster.rollouts.is_same(&previous.rollouts) =>
            {
                let changed = items.iter().filter_map(|item| match item {
                    ChangedItem::Unit(unit) | ChangedItem::UnitState(unit, _) => {
                        self.positions.get(unit.as_str())
                    }
                    _ => None,
                });
                changed.flatten().chain(&self.entangled).copied().collect()
            }
            _ => (0..self.units.len()).collect(),
        }
    }

    /// Encodes the statuses that differ from the last ones sent, and records them as sent.
    fn take_changed(&mut self, snapshot: &mut Snapshot) -> Encoded<UnitStatus> {
        let due = std::mem::take(&mut self.due);
        let count = u32::try_from(due.len()).unwrap_or(u32::MAX);
        self.paused_until = Instant::now() + PAUSE_PER_UNIT.saturating_mul(count).min(MAX_PAUSE);
        let mut changed = Vec::new();
        for position in due {
            let (unit, sent) = &mut self.units[position];
            let status = Some(unit_status(snapshot, unit));
            if follows_from_own_records(snapshot.cluster(), unit) {
                self.entangled.remove(&position);
            } else {
                self.entangled.insert(position);
            }
            if *sent != status {
                *sent = status;
                changed.push(position);
            }
        }
        Encoded::of(
            changed
                .into_iter()
                .flat_map(|position| &self.units[position].1),
        )
    }
}
