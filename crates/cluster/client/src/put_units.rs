//! Creating units, replacing their files and setting their desired states.

use std::time::Duration;

use api_types::v1;
use api_types::v2::{PutResult, PutResults, PutUnits};
use hyper::{Method, StatusCode};
use model::limits::{self, REQUEST_BODY};

use crate::response::{decode, error_message};
use crate::v1::unit_path;
use crate::{Client, ClientError};

/// Number of units per request of API v2.
pub const BATCH_SIZE: usize = 500;
/// Maximum size of the units in a request as JSON. The rest is left for what surrounds them.
const MAX_BATCH_BYTES: usize = REQUEST_BODY.max - (64 << 10);
/// Time that each unit of a batch adds to the limit for the response.
const TIME_PER_UNIT: Duration = Duration::from_millis(20);

impl Client {
    /// Creates units, replaces their files or sets their desired states.
    ///
    /// Returns one result per unit, in the order of `units`; [`put_error`] turns a result into an
    /// error.
    ///
    /// # Errors
    /// If a request fails as a whole.
    pub async fn put_units(&self, units: &[v1::Unit]) -> Result<Vec<PutResult>, ClientError> {
        self.put_units_with(&PutUnits {
            units: units.to_vec(),
            ..PutUnits::default()
        })
        .await
    }

    /// As [`put_units`](Self::put_units), with the options of a request of API v2. A server without
    /// API v2 ignores them.
    ///
    /// # Errors
    /// If a request fails as a whole.
    pub async fn put_units_with(&self, request: &PutUnits) -> Result<Vec<PutResult>, ClientError> {
        let mut results = Vec::with_capacity(request.units.len());
        for batch in batches(&request.units) {
            let batch_request = PutUnits {
                units: batch.to_vec(),
                set: request.set.clone(),
                rollout: request.rollout,
                start: request.start,
            };
            match self.put_batch(&batch_request).await? {
                Some(batch_results) => results.extend(batch_results),
                None => {
                    for unit in batch {
                        results.push(self.put_with_v1(unit).await?);
                    }
                }
            }
        }
        Ok(results)
    }

    /// As [`put_error`], in the format that was chosen for this client.
    pub fn put_error(&self, result: &PutResult) -> Option<ClientError> {
        v1_error(result).map(|error| self.format_error(error))
    }

    /// Sends units in one request of API v2. `None` if the server does not have it.
    async fn put_batch(&self, request: &PutUnits) -> Result<Option<Vec<PutResult>>, ClientError> {
        if self.is_v1_only() {
            return Ok(None);
        }
        let path = "/fleet/v2/units";
        let body = serde_json::to_vec(request).unwrap_or_default();
        let extra_time = TIME_PER_UNIT * u32::try_from(request.units.len()).unwrap_or(u32::MAX);
        let response = self
            .http
            .request(Method::PUT, path, Some(body), extra_time)
            .await?;
        match response {
            (StatusCode::NOT_FOUND, _) => {
                self.set_v1_only();
                Ok(None)
            }
            (status, body) => {
                let response: PutResults = decode(path, &self.check_status(status, body)?)?;
                Ok(Some(response.results))
            }
        }
    }

    /// Sends a unit with API v1, as the client of fleet 1.0 does: one request creates the unit, a
    /// second one sets its desired state.
    async fn put_with_v1(&self, unit: &v1::Unit) -> Result<PutResult, ClientError> {
        if !unit.options.is_empty() {
            let without_state = v1::Unit {
                desired_state: String::new(),
                ..unit.clone()
            };
            let result = self.put_one(&without_state).await?;
            if result.code >= 300 || unit.desired_state.is_empty() {
                return Ok(result);
            }
        }
        if unit.desired_state.is_empty() {
            return Ok(PutResult {
                name: unit.name.clone(),
                code: StatusCode::NO_CONTENT.as_u16(),
                ..PutResult::default()
            });
        }
        let without_file = v1::Unit {
            options: Vec::new(),
            ..unit.clone()
        };
        self.put_one(&without_file).await
    }

    async fn put_one(&self, unit: &v1::Unit) -> Result<PutResult, ClientError> {
        let body = serde_json::to_vec(unit).unwrap_or_default();
        let path = unit_path(&unit.name);
        let (status, response) = self.request(Method::PUT, &path, Some(body)).await?;
        Ok(PutResult {
            name: unit.name.clone(),
            code: status.as_u16(),
            message: error_message(&response),
            ..PutResult::default()
        })
    }
}

/// Divides units into requests of limited size.
fn batches(units: &[v1::Unit]) -> Vec<&[v1::Unit]> {
    let size = |unit: &v1::Unit| serde_json::to_vec(unit).map_or(0, |json| json.len() + 1);
    limits::batches(units, BATCH_SIZE, MAX_BATCH_BYTES, size)
}

/// The error that a result of [`Client::put_units`] reports, if any.
pub fn put_error(result: &PutResult) -> Option<ClientError> {
    v1_error(result).map(ClientError::in_plain_format)
}

fn v1_error(result: &PutResult) -> Option<ClientError> {
    let is_success = (200..300).contains(&result.code);
    (!is_success).then(|| ClientError::from_v1_status(result.code, result.message.clone(), ""))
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
