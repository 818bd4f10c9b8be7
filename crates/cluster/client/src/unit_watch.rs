//! Watches the status of units: pushed by API v2, or polled with API v1.

use std::collections::{HashMap, HashSet};

use api_types::v2::{UnitStatus, WatchUnits};
use futures_util::{StreamExt, stream};

use crate::watch::retry;
use crate::{Client, ClientError, Watch};

/// How many statuses one request reads.
const MAX_STATUSES: usize = 10_000;

/// The status of some units: first the current one of each, then every change. A status may be
/// repeated.
pub struct UnitWatch {
    statuses: Watch<UnitStatus>,
    is_polled: bool,
}

impl UnitWatch {
    /// Opens a watch on `units`.
    ///
    /// # Errors
    /// If the first request fails.
    #[boxed::future]
    pub async fn open(client: Client, units: Vec<String>) -> Result<Self, ClientError> {
        let body = WatchUnits { units };
        let request = client.post("/watch").worded(client.wording).json(&body);
        let pushed = client
            .unless_fleet_1_0(Watch::open(&client, request))
            .await?;
        Ok(UnitWatch {
            is_polled: pushed.is_none(),
            statuses: match pushed {
                Some(statuses) => statuses,
                None => poll(client, body.units).await?,
            },
        })
    }

    /// Whether the status is polled with API v1: it arrives late and has no pending reasons.
    pub fn is_polled(&self) -> bool {
        self.is_polled
    }

    /// Waits for the next status. Cancel-safe: dropping the future loses no status.
    ///
    /// # Errors
    /// If the connection is lost and cannot be restored.
    pub async fn next(&mut self) -> Result<UnitStatus, ClientError> {
        let status = self.statuses.next_item().await?;
        status.ok_or(ClientError::WatchClosed)
    }
}

async fn poll(client: Client, units: Vec<String>) -> Result<Watch<UnitStatus>, ClientError> {
    let first = client.statuses_with_v1(&units).await?;
    let later = stream::unfold((client, units), |(client, units)| async move {
        let statuses = retry(&client, || client.statuses_with_v1(&units)).await;
        Some((statuses, (client, units)))
    });
    Ok(Watch::new(stream::iter([Ok(first)]).chain(later)))
}

impl Client {
    /// Opens a watch. Returns it with the present status of each unit, in the order of `units`.
    ///
    /// # Errors
    /// If a request fails.
    #[boxed::future]
    pub async fn watch_units(
        &self,
        units: Vec<String>,
    ) -> Result<(Vec<UnitStatus>, UnitWatch), ClientError> {
        let mut watch = UnitWatch::open(self.clone(), units.clone()).await?;
        let (expected, mut latest) = (units.iter().collect::<HashSet<_>>().len(), HashMap::new());
        while latest.len() < expected {
            let status = watch.next().await?;
            latest.insert(status.name.clone(), status);
        }
        let in_order = units.iter().filter_map(|unit| latest.get(unit));
        Ok((in_order.cloned().collect(), watch))
    }

    /// Returns the present status of any number of units, in their order.
    ///
    /// # Errors
    /// If a request fails.
    #[boxed::future]
    pub async fn statuses_of(&self, units: &[String]) -> Result<Vec<UnitStatus>, ClientError> {
        let mut statuses = Vec::with_capacity(units.len());
        for batch in units.chunks(MAX_STATUSES) {
            statuses.extend(self.watch_units(batch.to_vec()).await?.0);
        }
        Ok(statuses)
    }
}
