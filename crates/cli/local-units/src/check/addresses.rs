//! Addresses (`Address=`) that two units have, or that belong to a machine.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use api_types::v2::{CheckRequest, CheckedAddress, FileProblem};
use client::Client;
use model::address::conflict_with_unit;
use model::requirements::{ADDRESS, SECTION};
use model::{DesiredState, Requirements};
use unit_directory::DesiredUnit;
use unitfile::UnitName;

use super::Units;
use super::places::{Places, named_in};

/// The addresses that the cluster would refuse.
pub(super) async fn problems(
    client: &Client,
    places: &Places<'_>,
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
    let machines = machines
        .map(|machine| (machine.id, machine.metadata))
        .collect();
    let (mut problems, mut launched) = (BTreeSet::new(), Vec::new());
    let mut request = CheckRequest::default();
    for (&name, unit) in units
        .iter()
        .filter(|(_, needs)| !needs.addresses.is_empty())
    {
        let warning_at = |ip: IpAddr, message| {
            let mut addresses = unit.addresses.iter().filter(|address| address.ip() == ip);
            let value = addresses.next().map(ToString::to_string);
            let option = format!("Address={}", value.unwrap_or_default());
            places.warning(name, message, named_in(&option))
        };
        // collect each address with its file and line, for the request to the cluster below
        for ip in unit.addresses.iter().map(|address| address.ip()) {
            let FileProblem { path, line, .. } = warning_at(ip, String::new());
            request.addresses.push(CheckedAddress { ip, path, line });
        }
        // compare a launched unit with the launched units before it
        if desired[name].state != DesiredState::Launched {
            continue;
        }
        let Some(conflict) = conflict_with_unit(name, launched.iter().copied(), &units, &machines)
        else {
            launched.push(name);
            continue;
        };
        // Only a warning: two units may share an address if they are tied to one machine, and a
        // unit outside of these files may tie them.
        problems.insert(warning_at(conflict.ip(), conflict.to_string()));
    }
    // ask the cluster about its machines' addresses; if it is down, systemd's check reports that
    if !request.addresses.is_empty()
        && let Ok(result) = client.check(&request).await
    {
        problems.extend(result.problems);
    }
    problems
}
