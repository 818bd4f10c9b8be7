//! `GET /fleet/v2/state`: the status of all units. `POST /fleet/v2/watch`: streams the status of units:
//! one line for each at first, then one for every change.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api_types::v2::{UnitStatus, WatchUnits};
use axum::extract::State;
use model::limits::WATCHED_UNITS;
use tokio::time::sleep;
use unitfile::UnitName;

use super::stream::{LineSource, streaming_response};
use super::unit_status::unit_status;
use crate::Api;
use crate::error::ApiError;
use crate::mirror::{MirrorClosed, MirrorHandle};
use crate::reach::Reach;
use crate::request::JsonBody;
use crate::response::{Encoded, Json, Lines};
use crate::snapshot::Snapshot;

/// Time to wait after a change, for each unit of the watch. Every change costs a few microseconds
/// per unit, and while many units start there are hundreds of changes a second.
const DEBOUNCE_PER_UNIT: Duration = Duration::from_micros(50);
const MAX_DEBOUNCE: Duration = Duration::from_millis(500);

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
    let watch = UnitWatch {
        // a command decides from the first status whether it has anything to request
        mirror: api.current_mirror().await?,
        units: units.into(),
        sent: BTreeMap::new(),
    };
    Ok(streaming_response(watch, api.closing.clone()))
}

struct UnitWatch {
    mirror: MirrorHandle,
    units: Arc<[String]>,
    /// The last status sent for each unit.
    sent: BTreeMap<String, UnitStatus>,
}

impl LineSource for UnitWatch {
    type Line = UnitStatus;

    async fn next_lines(&mut self) -> Option<Encoded<UnitStatus>> {
        self.next_changes().await.ok()
    }
}

impl UnitWatch {
    /// Waits until the status of a unit differs from the last one sent. Cancel safe.
    async fn next_changes(&mut self) -> Result<Encoded<UnitStatus>, MirrorClosed> {
        loop {
            let units = self.units.clone();
            let statuses = self
                .mirror
                .query(move |snapshot| {
                    let statuses = units.iter().map(|unit| unit_status(snapshot, unit));
                    statuses.collect::<Vec<_>>()
                })
                .await?;
            let lines = self.take_changed(statuses);
            if !lines.bytes.is_empty() {
                return Ok(lines);
            }
            self.mirror.changed().await?;
            let debounce = self.debounce();
            if debounce >= Duration::from_millis(1) {
                sleep(debounce).await;
            }
        }
    }

    fn debounce(&self) -> Duration {
        let units = u32::try_from(self.units.len()).unwrap_or(u32::MAX);
        DEBOUNCE_PER_UNIT.saturating_mul(units).min(MAX_DEBOUNCE)
    }

    /// Encodes the statuses that differ from the last ones sent, and records them as sent.
    fn take_changed(&mut self, mut statuses: Vec<UnitStatus>) -> Encoded<UnitStatus> {
        statuses.retain(|status| self.sent.get(&status.name) != Some(status));
        let lines = Encoded::of(statuses.iter());
        let changed = statuses
            .into_iter()
            .map(|status| (status.name.clone(), status));
        self.sent.extend(changed);
        lines
    }
}
