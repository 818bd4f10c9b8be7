//! Addresses (`Address=`) that two units have, or that belong to a machine.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use api_types::v2::{CheckRequest, CheckedAddress, FileProblem};
use client::Client;
use model::address::conflict_with_unit;
use model::requirements::{ADDRESS, SECTION};
use model::{DesiredState, Requirements};
use unit_directory::{DesiredUnit, SourceFile};
use unitfile::UnitName;

use super::Units;
use super::requirements::find_line;

/// The addresses that the cluster would refuse.
pub(super) async fn problems(
    client: &Client,
    files: &[SourceFile],
    desired: &Units,
) -> BTreeSet<FileProblem> {
    let has_address = |unit: &DesiredUnit| unit.file.values(SECTION, ADDRESS).next().is_some();
    if !desired.values().any(has_address) {
        return BTreeSet::new();
    }
    let requirements: Vec<Requirements> = desired
        .values()
        .map(|unit| Requirements::from_unit_file(&unit.name, &unit.file))
        .collect();
    let units: BTreeMap<&UnitName, &Requirements> = desired.keys().zip(&requirements).collect();
    let machines = client.machines().await.unwrap_or_default().into_iter();
    let machines = machines.map(|it| (it.id, it.metadata)).collect();
    let (mut problems, mut launched) = (BTreeSet::new(), Vec::new());
    let mut request = CheckRequest::default();
    for (&name, unit) in units.iter().filter(|(_, it)| !it.addresses.is_empty()) {
        let place = |ip: IpAddr| {
            let mut addresses = unit.addresses.iter().filter(|it| it.ip() == ip);
            let value = addresses.next().map(ToString::to_string);
            find_line(
                name,
                &format!("Address={}", value.unwrap_or_default()),
                files,
            )
        };
        for ip in unit.addresses.iter().map(|address| address.ip()) {
            let (path, line) = place(ip);
            request.addresses.push(CheckedAddress { ip, path, line });
        }
        if desired[name].state != DesiredState::Launched {
            continue;
        }
        let Some(conflict) = conflict_with_unit(name, launched.iter().copied(), &units, &machines)
        else {
            launched.push(name);
            continue;
        };
        let (path, line) = place(conflict.ip());
        problems.insert(FileProblem {
            path,
            line,
            // units that the cluster has, but not these files, may tie the two together
            error: false,
            message: conflict.to_string(),
        });
    }
    // the request for systemd's check reports a cluster that does not answer
    if !request.addresses.is_empty()
        && let Ok(result) = client.check(&request).await
    {
        problems.extend(result.problems);
    }
    problems
}
