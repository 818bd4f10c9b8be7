//! `GET /fleet/v2/units/NAME/status?machine=ID`: what `systemctl status` prints on a machine.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::sync::Arc;

use api_types::v2::UnitReport;
use axum::Extension;
use axum::extract::{Path, State};
use axum::http::{Request, StatusCode, Uri};
use members::{Caller, ClusterHandle};
use model::MachineId;
use os::program::Ended;
use unitfile::UnitName;

use crate::Api;
use crate::error::ApiError;
use crate::query::{Query, param};
use crate::response::Json;

/// Maximum size of the report of another machine.
const MAX_BYTES: usize = 4 << 20;

pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    query: Query<(param::Machine, param::Color)>,
    uri: Uri,
) -> Result<Json<UnitReport>, ApiError> {
    let unit = UnitName::parse(&name).map_err(|_| ApiError::no_such_unit())?;
    let machine = MachineId::parse(query.first(param::Machine).unwrap_or_default())
        .map_err(ApiError::bad_request)?;
    // If a client asks m1 about m2, m1 checks that the unit exists, and forwards the request. m2
    // neither checks it again nor forwards it further.
    let is_forwarded = matches!(caller, Caller::Machine(_));
    if !is_forwarded && !api.has_unit(&unit).await? {
        return Err(ApiError::no_such_unit());
    }
    let (this_machine, tools) = api.this_machine()?;
    let report = if machine == *this_machine && !api.unit_history.is_present(unit.as_str()) {
        // the machine may have a unit of its own with this name
        Ok(not_found(&unit))
    } else if machine == *this_machine {
        let output = tools.status(&unit, query.is_on(param::Color)).await;
        output.map(report)
    } else if is_forwarded {
        return Err(ApiError::no_such_machine());
    } else {
        let cluster = api.cluster.as_ref().ok_or_else(ApiError::cannot_forward)?;
        ask_member(cluster, &machine, uri).await
    };
    let report = report.map_err(|error| {
        let message = format!("machine {machine}: {error}");
        ApiError::new(StatusCode::BAD_GATEWAY, message)
    })?;
    Ok(Json::of(&report))
}

/// What `systemctl status` prints about a unit that the machine does not have.
fn not_found(unit: &UnitName) -> UnitReport {
    UnitReport {
        exit_code: 4,
        stdout: String::new(),
        stderr: format!("Unit {unit} could not be found.\n"),
    }
}

fn report(ended: Ended) -> UnitReport {
    let status = ended.status;
    let exit_code = status.code().or_else(|| Some(128 + status.signal()?));
    UnitReport {
        exit_code: exit_code.and_then(|code| code.try_into().ok()).unwrap_or(1),
        stdout: ended.output,
        stderr: ended.errors,
    }
}

/// Sends the same request to the machine.
async fn ask_member(
    cluster: &ClusterHandle,
    machine: &MachineId,
    uri: Uri,
) -> io::Result<UnitReport> {
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let request = Request::get(path);
    let response = cluster.request(machine, request, Vec::new()).await?;
    response.json(MAX_BYTES).await
}
