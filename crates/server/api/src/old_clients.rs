//! Refuses the requests of a fleetctl that is older than the previous release.

use axum::extract::Request;
use axum::http::header::USER_AGENT;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use model::TooOld;

use crate::error::ApiError;

/// Answers with status 400, because fleetctl takes 404, 405 and 501 as a reason to try another request.
pub(crate) async fn refuse(request: Request, next: Next) -> Response {
    let agent = request.headers().get(USER_AGENT);
    let agent = agent.and_then(|agent| agent.to_str().ok());
    match check(request.uri().path(), agent.unwrap_or_default()) {
        Ok(()) => next.run(request).await,
        Err(refusal) => ApiError::bad_request(refusal).into_response(),
    }
}

/// API v1 is that of fleet 1.0, and serves every client.
fn check(path: &str, user_agent: &str) -> Result<(), TooOld> {
    match user_agent.strip_prefix("fleetctl/") {
        Some(version) if path.starts_with("/fleet/v2/") => TooOld::check_fleetctl(version),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::check;

    #[test]
    fn only_an_old_fleetctl_is_refused_and_only_in_api_v2() {
        assert!(check("/fleet/v2/units", "fleetctl/1.6.0").is_err());
        assert!(check("/fleet/v2/cluster/join", "fleetctl/1.0.0").is_err());
        assert!(check("/fleet/v1/units", "fleetctl/1.6.0").is_ok());
        for agent in ["fleetctl/1.7.0", "fleetctl/3.0.0", "curl/1.0.0", ""] {
            assert!(check("/fleet/v2/units", agent).is_ok(), "{agent}");
        }
    }
}
