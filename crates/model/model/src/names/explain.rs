//! The answer for a name, and the reason for it (`fleetctl resolve`).

use std::collections::BTreeSet;

use unitfile::UnitName;

use super::labels::UnitNaming;
use super::zone::{Selector, split_selector};
use super::{DOMAIN, MEMBER, Records, Zone, cluster_name};
use super::{NamedUnit, Resolution};
use crate::endpoints::{Availability, UnitCopy};
use crate::{Cluster, DesiredState, Namespace};

/// Resolves a name with or without the domain, or the name of a unit.
pub fn explain(cluster: &Cluster, text: &str) -> Resolution {
    explain_in(cluster, None, text)
}

/// Like [`explain`], for the units of a namespace.
pub fn explain_in(cluster: &Cluster, namespace: Option<&Namespace>, text: &str) -> Resolution {
    let unit = namespace.map_or_else(|| text.to_owned(), |namespace| namespace.qualify(text));
    let naming = UnitNaming::of(cluster);
    let name = match find_unit(cluster, &unit) {
        Some(unit) => match naming
            .instance(unit)
            .unwrap_or_else(|| naming.service(unit))
        {
            Ok(name) => name,
            Err(reason) => {
                return Resolution {
                    reason: format!("{unit} has no name: {reason}"),
                    ..Resolution::default()
                };
            }
        },
        None => cluster_name(namespace, &without_domain(text)),
    };
    explain_name(cluster, &naming, &name)
}

/// Resolves a DNS name without the domain, such as `web`, `any.web` or `_http._tcp.web`.
fn explain_name(cluster: &Cluster, naming: &UnitNaming<'_>, name: &str) -> Resolution {
    let zone = Zone::of(cluster);
    let records = zone.records(name);
    // in `_http._tcp.web`, the selector is the port `http`, and the node is `web`
    let (selector, node) = split_selector(name);
    // `any.web` has the units of `web`, and lists even the copies that are not ready
    let (name_of_units, lists_unready) = match node.split_once('.') {
        Some((_, rest)) if naming.any(rest).as_deref() == Some(node) => (rest, true),
        _ => (node, false),
    };
    let units = named_units(cluster, naming, name_of_units, lists_unready);
    let reason = match &records {
        None => "no service, socket or machine has this name".to_owned(),
        Some(_) if lists_unready => "the units that are up, ready or not".to_owned(),
        Some(records) => reason(records, &selector, node, &units),
    };
    let Records { addresses, targets } = records.unwrap_or_default();
    let targets = targets.iter();
    Resolution {
        name: format!("{name}.{DOMAIN}"),
        addresses,
        ports: Vec::from_iter(
            targets.map(|target| format!("{}.{DOMAIN}:{}", target.host, target.port)),
        ),
        reason,
        units,
    }
}

fn find_unit<'a>(cluster: &'a Cluster, text: &str) -> Option<&'a UnitName> {
    let find = |name: &str| cluster.units.get_key_value(name).map(|(name, _)| name);
    find(text).or_else(|| find(&format!("{text}.service")))
}

fn without_domain(text: &str) -> String {
    let name = text.trim_end_matches('.').to_ascii_lowercase();
    let relative = name
        .strip_suffix(DOMAIN)
        .and_then(|rest| rest.strip_suffix('.'));
    relative.unwrap_or(&name).to_owned()
}

fn reason(records: &Records<'_>, selector: &Selector, node: &str, units: &[NamedUnit]) -> String {
    let (listed, count) = (units.iter().filter(|unit| unit.listed).count(), units.len());
    match selector {
        _ if node == MEMBER => "the addresses of all machines".to_owned(),
        _ if node.rsplit('.').next() == Some(MEMBER) => "the address of a machine".to_owned(),
        _ if count == 0 => "the template has no instances".to_owned(),
        Selector::Port(name) if listed > 0 && records.targets.is_empty() => {
            format!("no ready unit has Port={name}:NUMBER in [X-Fleet]")
        }
        _ => format!("{listed} of {count} ready"),
    }
}

/// Describes the units behind the DNS name `name`: one entry for each copy (a unit on one machine),
/// and one for each unit that is on no machine. `lists_unready` is set for a name such as
/// `any.web`.
fn named_units(
    cluster: &Cluster,
    naming: &UnitNaming<'_>,
    name: &str,
    lists_unready: bool,
) -> Vec<NamedUnit> {
    let has_name = |unit: &UnitName| {
        let mut names = naming
            .instance(unit)
            .into_iter()
            .chain([naming.service(unit)]);
        !unit.is_template() && names.any(|own| own.as_deref() == Ok(name))
    };
    let mut copies = cluster.copies();
    // a name of `NameCheck=` takes the place of a unit's own name with the same label
    let checked = Vec::from_iter(copies.iter().filter_map(|copy| describe_check(copy, name)));
    if !checked.is_empty() && !lists_unready {
        return checked;
    }
    copies.retain(|copy| has_name(copy.unit));
    let mut units = Vec::from_iter(copies.iter().map(|copy| describe(copy, lists_unready)));
    let with_copy: BTreeSet<&UnitName> = copies.iter().map(|copy| copy.unit).collect();
    let others = cluster.units.values();
    for unit in others.filter(|unit| has_name(&unit.name) && !with_copy.contains(&unit.name)) {
        let reason = match unit.desired {
            DesiredState::Launched => "not on any machine",
            DesiredState::Loaded | DesiredState::Inactive => "not started",
        };
        units.push(NamedUnit {
            unit: unit.name.to_string(),
            reason: reason.to_owned(),
            ..NamedUnit::default()
        });
    }
    units.sort_by(|a, b| a.unit.cmp(&b.unit));
    units
}

/// Describes a copy whose `NameCheck=` can give it `name`; none for other copies.
fn describe_check(copy: &UnitCopy<'_>, name: &str) -> Option<NamedUnit> {
    let (_, listed) = copy.further_names().find(|(further, _)| further == name)?;
    let verb = if listed { "passes" } else { "does not pass" };
    Some(NamedUnit {
        listed,
        reason: format!("{verb} its NameCheck="),
        ..describe(copy, false)
    })
}

fn describe(copy: &UnitCopy<'_>, lists_unready: bool) -> NamedUnit {
    let state = copy.state;
    let reason = match copy.availability {
        Availability::Ready => "ready".to_owned(),
        Availability::Withdrawn if copy.machine.leaving => "its machine leaves".to_owned(),
        Availability::Withdrawn => "about to stop".to_owned(),
        Availability::PassedOver => "another version takes the requests".to_owned(),
        Availability::LastResort => "about to stop, but no other copy is ready".to_owned(),
        Availability::Down if state.is_ready() => "its service is unhealthy".to_owned(),
        Availability::Down => {
            let check = state.health.iter().map(|health| &health.output);
            let mut details = check.chain([&state.problem, &state.crash]);
            match details.find(|detail| !detail.is_empty()) {
                Some(detail) => format!("{}: {detail}", state.activity()),
                None => state.activity().to_string(),
            }
        }
    };
    NamedUnit {
        unit: copy.unit.to_string(),
        machine_id: copy.machine.id.to_string(),
        listed: copy.availability.is_listed() || (lists_unready && state.occupies_machine()),
        reason,
    }
}
