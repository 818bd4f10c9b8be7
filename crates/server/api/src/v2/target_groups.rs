//! `format=prometheus`: endpoints and members in the format of Prometheus' HTTP service discovery.

use std::collections::BTreeMap;

use api_types::v2::{Endpoint, Member};
use serde::Serialize;

use crate::error::ApiError;
use crate::request::QueryParameters;

const MACHINE_ID: &str = "__meta_fleet_machine_id";
const HOSTNAME: &str = "__meta_fleet_hostname";

/// A target with its labels.
#[derive(Serialize)]
pub(super) struct TargetGroup {
    targets: [String; 1],
    labels: BTreeMap<&'static str, String>,
}

/// Whether a request asks for this format.
pub(super) fn are_requested(query: &QueryParameters) -> Result<bool, ApiError> {
    match query.first("format") {
        None => Ok(false),
        Some("prometheus") => Ok(true),
        Some(other) => Err(ApiError::bad_request(format!(
            "invalid format {other:?}: expected prometheus"
        ))),
    }
}

impl From<Endpoint> for TargetGroup {
    fn from(endpoint: Endpoint) -> Self {
        TargetGroup {
            targets: [endpoint.host_and_port()],
            labels: BTreeMap::from([
                (MACHINE_ID, endpoint.machine_id),
                (HOSTNAME, endpoint.hostname),
                ("__meta_fleet_unit", endpoint.unit),
                ("__meta_fleet_port_name", endpoint.port_name),
            ]),
        }
    }
}

impl From<Member> for TargetGroup {
    fn from(member: Member) -> Self {
        TargetGroup {
            targets: [member.address],
            labels: BTreeMap::from([(MACHINE_ID, member.machine_id), (HOSTNAME, member.hostname)]),
        }
    }
}
