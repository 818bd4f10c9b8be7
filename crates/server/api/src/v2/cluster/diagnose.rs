//! The parameter `diagnose`, which asks for the problems of the cluster along with its status.

use crate::error::ApiError;
use crate::query::{Parameters, Query, param};

/// The values of the parameter `diagnose`.
#[derive(Clone, Copy)]
pub(crate) enum Diagnosis {
    /// The members test their disks and links and check their conditions for this request.
    Now,
    /// The response does not wait for the tests, for clients that poll.
    Recent,
}

impl Diagnosis {
    pub(super) fn requested(query: &Query<impl Parameters>) -> Result<Option<Self>, ApiError> {
        match query.first(param::Diagnose) {
            None => Ok(None),
            Some("now") => Ok(Some(Diagnosis::Now)),
            Some("recent") => Ok(Some(Diagnosis::Recent)),
            Some(other) => Err(ApiError::bad_request(format!(
                "invalid diagnose {other:?}: expected now or recent"
            ))),
        }
    }
}
