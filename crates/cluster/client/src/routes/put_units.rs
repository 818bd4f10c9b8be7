//! Creating units, replacing their files and setting their desired states.

use std::time::Duration;

use api_types::v1;
use api_types::v2::{PutResult, PutResults, PutUnits};
use model::limits::{self, REQUEST_BODY};

use crate::{Client, ClientError};

/// Number of units per request of API v2.
pub const BATCH_SIZE: usize = 500;
/// Maximum size of the units in a request as JSON. The rest is left for what surrounds them.
const MAX_BATCH_BYTES: usize = REQUEST_BODY.max - (64 << 10);
/// Time that each unit of a batch adds to the limit for the response.
const TIME_PER_UNIT: Duration = Duration::from_millis(20);

impl Client {
    /// Creates units, replaces their files or sets their desired states. A server without API v2
    /// ignores the options of the request.
    ///
    /// Returns one result per unit, in the order of the units.
    ///
    /// # Errors
    /// If a request fails as a whole.
    pub async fn put_units(&self, request: &PutUnits) -> Result<Vec<PutResult>, ClientError> {
        let mut results = Vec::with_capacity(request.units.len());
        for batch in batches(&request.units) {
            let batch_request = PutUnits {
                units: batch.to_vec(),
                set: request.set.clone(),
                rollout: request.rollout,
                start: request.start,
            };
            let time = TIME_PER_UNIT * u32::try_from(batch.len()).unwrap_or(u32::MAX);
            let route = self.put("/units").worded(self.wording).taking(time);
            match self.unless_fleet_1_0(route.json(&batch_request)).await? {
                Some(PutResults { results: of_batch }) => results.extend(of_batch),
                None => {
                    for unit in batch {
                        results.push(self.put_with_v1(unit).await?);
                    }
                }
            }
        }
        Ok(results)
    }

    /// The error that the result for a unit reports, if any.
    pub fn put_error(&self, result: &PutResult) -> Option<ClientError> {
        let is_success = (200..300).contains(&result.code);
        (!is_success).then(|| self.wording.error(result.code, &result.message, ""))
    }
}

/// Divides units into requests of limited size.
fn batches(units: &[v1::Unit]) -> Vec<&[v1::Unit]> {
    let size = |unit: &v1::Unit| serde_json::to_vec(unit).map_or(0, |json| json.len() + 1);
    limits::batches(units, BATCH_SIZE, MAX_BATCH_BYTES, size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_have_limited_size() {
        let unit = |size: usize| v1::Unit {
            name: "x".repeat(size),
            ..v1::Unit::default()
        };
        let mut units = vec![unit(1); BATCH_SIZE + 1];
        units.extend(vec![unit(1 << 20); 5]);
        let sizes: Vec<usize> = batches(&units).into_iter().map(<[_]>::len).collect();
        assert_eq!(sizes, [BATCH_SIZE, 4, 2]);
        assert!(batches(&[]).is_empty());
    }
}
