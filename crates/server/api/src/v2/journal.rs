//! `POST /fleet/v2/journal`: journal entries of units from all machines, one line for each entry.
//!
//! The member that a client asks selects the units and machines, sends a request to the same route
//! on each other machine, and merges the answers. A request with a `domain` reads the front's
//! access log instead of units.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api_types::v2::JournalRequest;
use axum::Extension;
use axum::extract::State;
use axum::http::HeaderMap;
use futures_util::FutureExt;
use members::{Caller, ClientLimits};
use model::limits::JOURNAL_UNITS;
use model::own_service::FRONT;
use model::requirements::{TemplateReference, UpdateOrder};
use model::stand_in;
use model::{Cluster, MachineId, glob};
use systemd::JournalQuery;
use unitfile::UnitName;

use super::stream::{LineSource, streaming_response};
use crate::Api;
use crate::error::ApiError;
use crate::journal::{CLIENT_HEADER, Location, MachineJournal, Merge, Source};
use crate::reach::Reach;
use crate::request::JsonBody;
use crate::response::{Encoded, Lines, Opaque};

/// Size from which on lines are sent without waiting for further ones.
const CHUNK_SIZE: usize = 32 << 10;

pub(crate) async fn post(
    State(api): State<Arc<Api>>,
    reach: Reach,
    Extension(caller): Extension<Caller>,
    client: Option<Extension<Arc<ClientLimits>>>,
    headers: HeaderMap,
    body: JsonBody<JournalRequest>,
) -> Result<Lines<Opaque>, ApiError> {
    let request = body.read().await?;
    reach.check_all(&request.units)?;
    if !request.domain.is_empty() {
        // the front is in no namespace
        reach.check(FRONT.name)?;
    }
    check_options(&request)?;
    let sources = match caller {
        // another member merges the journals, and has checked the request
        Caller::Machine(_) => {
            let client = headers
                .get(CLIENT_HEADER)
                .and_then(|value| value.to_str().ok());
            vec![own_source(&api, &request, client.unwrap_or_default())?]
        }
        _ => {
            let client = client.map(|Extension(client)| client.name());
            sources(&api, request, &client.unwrap_or_default()).await?
        }
    };
    Ok(streaming_response(Merge::new(sources), api.closing.clone()))
}

fn check_options(request: &JournalRequest) -> Result<(), ApiError> {
    if !request.domain.is_empty() && request.lines.is_some() {
        return Err(ApiError::bad_request(
            "domain cannot be combined with lines",
        ));
    }
    if request.until.is_some() && (request.lines.is_some() || request.follow) {
        let message = "until cannot be combined with lines or follow";
        return Err(ApiError::bad_request(message));
    }
    if request.lines == Some(0) {
        // following continues after the last entry that was read, so one must be read
        return Err(ApiError::bad_request("lines: expected at least 1"));
    }
    if !request.grep.is_empty() && request.lines.is_some() {
        return Err(ApiError::bad_request("grep cannot be combined with lines"));
    }
    if !request.priority.is_empty() {
        let parsed = JournalRequest::parse_priority(&request.priority);
        parsed.map_err(|expected| ApiError::bad_request(format!("priority: {expected}")))?;
    }
    Ok(())
}

/// The journal of this machine, for another member.
fn own_source(api: &Api, request: &JournalRequest, client: &str) -> Result<Source, ApiError> {
    let (machine, tools) = api.this_machine()?;
    let units: Vec<UnitName> = request
        .units
        .iter()
        .map(|unit| UnitName::parse(unit))
        .collect::<Result<_, _>>()
        .map_err(ApiError::bad_request)?;
    if units.is_empty() || request.machines != [machine.as_str()] {
        // forwarding a member's request could make a loop
        let message = "a member answers other members only for itself";
        return Err(ApiError::bad_request(message));
    }
    let query = query(units, request, machine);
    let location = Location::Here(tools.clone(), api.unit_history.clone());
    let is_online = true;
    let journal = MachineJournal::new(
        machine.clone(),
        location,
        client.to_owned(),
        query,
        is_online,
    );
    Ok(Source {
        machine: None,
        items: journal.into_stream(),
    })
}

/// The journals that a client asks for.
async fn sources(
    api: &Api,
    request: JournalRequest,
    client: &str,
) -> Result<Vec<Source>, ApiError> {
    let (this_machine, tools) = api.this_machine()?;
    let members = api.members().into_keys().collect();
    let (request, selection) = api
        .query(move |snapshot| {
            let selection = Selection::new(snapshot.cluster(), members, &request);
            (request, selection)
        })
        .await?;
    let Selection { units, machines } = selection?;
    let mut sources = Vec::with_capacity(machines.len());
    for (machine, is_online) in machines {
        let on_machine: Vec<UnitName> = units
            .iter()
            .filter(|(_, place)| place.includes(&machine))
            .map(|(unit, _)| unit.clone())
            .collect();
        if on_machine.is_empty() {
            continue;
        }
        let query = query(on_machine, &request, &machine);
        let location = match &api.cluster {
            _ if machine == *this_machine => {
                Location::Here(tools.clone(), api.unit_history.clone())
            }
            Some(cluster) => Location::Member(cluster.clone()),
            None => return Err(ApiError::cannot_forward()),
        };
        let client = client.to_owned();
        let journal = MachineJournal::new(machine.clone(), location, client, query, is_online);
        sources.push(Source {
            machine: Some(machine),
            items: journal.into_stream(),
        });
    }
    Ok(sources)
}

/// What to read from the journal of one machine.
fn query(units: Vec<UnitName>, request: &JournalRequest, machine: &MachineId) -> JournalQuery {
    JournalQuery {
        units,
        after: request.after.get(machine.as_str()).cloned(),
        since: request.since.map(Duration::from_millis),
        until: request.until.map(Duration::from_millis),
        lines: request.lines,
        domain: request.domain.clone(),
        grep: request.grep.clone(),
        priority: request.priority.clone(),
        fields: request.fields.clone(),
        follow: request.follow,
    }
}

/// The units and machines that a request selects.
struct Selection {
    units: BTreeMap<UnitName, Place>,
    /// Whether each machine is online.
    machines: BTreeMap<MachineId, bool>,
}

/// The machines whose journals are read for a unit.
enum Place {
    Anywhere,
    /// Only the machines that have the template from the cluster. This applies to a template, and
    /// to an instance that systemd has started: other machines may have their own unit of that
    /// name.
    Machines(BTreeSet<MachineId>),
}

impl Place {
    fn includes(&self, machine: &MachineId) -> bool {
        match self {
            Place::Anywhere => true,
            Place::Machines(machines) => machines.contains(machine),
        }
    }
}

impl Selection {
    /// Selects only units of the cluster: the journals also have the entries of other services.
    fn new(
        cluster: &Cluster,
        members: Vec<MachineId>,
        request: &JournalRequest,
    ) -> Result<Self, ApiError> {
        if !request.domain.is_empty() {
            let front = UnitName::parse(FRONT.name).map_err(ApiError::bad_request)?;
            return Ok(Selection {
                units: [(front, Place::Anywhere)].into(),
                machines: select_machines(cluster, members, &request.machines)?,
            });
        }
        let no_match = |pattern| ApiError::not_found(&format!("no unit matches {pattern}"));
        let mut units = BTreeSet::new();
        for pattern in &request.units {
            let matching = matching_units(cluster, pattern);
            let template = pattern.replacen("@*.", "@.", 1);
            if matching.is_empty() && !cluster.units.contains_key(template.as_str()) {
                return Err(no_match(pattern));
            }
            units.extend(matching);
        }
        // a set may have a template without instances beside its other units
        if let Some(pattern) = request.units.first().filter(|_| units.is_empty()) {
            return Err(no_match(pattern));
        }
        if units.is_empty() {
            return Err(ApiError::bad_request("units: expected at least one"));
        }
        JOURNAL_UNITS
            .check(units.len())
            .map_err(ApiError::bad_request)?;
        units.extend(stand_ins(cluster, &units));
        let with_place = |unit: UnitName| {
            let place = if is_unit(cluster, &unit) || stand_in::has_name(&unit) {
                Place::Anywhere
            } else {
                Place::Machines(machines_with_template(cluster, &unit))
            };
            (unit, place)
        };
        Ok(Selection {
            units: units.into_iter().map(with_place).collect(),
            machines: select_machines(cluster, members, &request.machines)?,
        })
    }
}

/// The units with a name, the instances of a template, or the units that match a pattern, together
/// with the instances that systemd starts for them.
///
/// For example, web has `OnFailure=alert@web.service`. That instance has no record, but the name
/// `web.service` selects it too.
fn matching_units(cluster: &Cluster, pattern: &str) -> Vec<UnitName> {
    let names = cluster.units.keys().filter(|name| !name.is_template());
    // these templates stand for the instances that systemd starts from them
    let mut templates = cluster.template_users.keys();
    match UnitName::parse(pattern) {
        Ok(name) if name.is_template() => names
            .filter(|instance| instance.template().as_ref() == Some(&name))
            .chain(templates.find(|template| **template == name))
            .cloned()
            .collect(),
        Ok(name) => unit_and_started_instances(cluster, name),
        Err(_) => names
            .chain(templates)
            .filter(|name| glob::matches(pattern, name.as_str()))
            .cloned()
            .collect(),
    }
}

/// A unit, and the instances that systemd starts for it. A template stands for instances whose
/// names cannot be known in advance.
fn unit_and_started_instances(cluster: &Cluster, name: UnitName) -> Vec<UnitName> {
    let Some(unit) = cluster.units.get(&name) else {
        // accept a stand-in without a record: one that has failed is destroyed at once
        return if stand_in::has_name(&name) {
            vec![name]
        } else {
            Vec::new()
        };
    };
    let mut selected = vec![name];
    let references = unit
        .requirements
        .iter()
        .flat_map(|requirements| &requirements.templates);
    for TemplateReference { template, instance } in references {
        let started = instance.as_ref().unwrap_or(template);
        // an instance with a record is a unit like any other
        if !is_unit(cluster, started) {
            selected.push(started.clone());
        }
    }
    selected
}

/// The names of the extra instances that serve in place of these units during a blue-green update.
fn stand_ins(cluster: &Cluster, units: &BTreeSet<UnitName>) -> Vec<UnitName> {
    let units = units.iter().filter_map(|name| cluster.units.get(name));
    let doubled = units.filter(|unit| unit.update_order() == UpdateOrder::BlueGreen);
    doubled
        .filter_map(|unit| stand_in::double(&unit.name))
        .collect()
}

fn is_unit(cluster: &Cluster, name: &UnitName) -> bool {
    !name.is_template() && cluster.units.contains_key(name)
}

/// The machines that have a template, or that of an instance, from the cluster.
fn machines_with_template(cluster: &Cluster, unit: &UnitName) -> BTreeSet<MachineId> {
    let template = unit.template().unwrap_or_else(|| unit.clone());
    cluster
        .schedule
        .iter()
        .filter(|(_, units)| units.contains_key(&template))
        .map(|(machine, _)| machine.clone())
        .collect()
}

/// Returns the machines with these IDs, each with whether it is online. No IDs select all machines.
fn select_machines(
    cluster: &Cluster,
    members: Vec<MachineId>,
    ids: &[String],
) -> Result<BTreeMap<MachineId, bool>, ApiError> {
    let mut all: BTreeMap<MachineId, bool> = members.into_iter().map(|id| (id, false)).collect();
    all.extend(cluster.machines.keys().map(|id| (id.clone(), true)));
    if ids.is_empty() {
        return Ok(all);
    }
    ids.iter()
        .map(|id| match all.get_key_value(id.as_str()) {
            Some((id, is_online)) => Ok((id.clone(), *is_online)),
            None => Err(ApiError::no_such_machine()),
        })
        .collect()
}

impl LineSource for Merge {
    type Line = Opaque;

    async fn next_lines(&mut self) -> Option<Encoded<Opaque>> {
        let mut lines = self.next_line().await?;
        while lines.len() < CHUNK_SIZE
            && let Some(Some(line)) = self.next_line().now_or_never()
        {
            lines.extend(line);
        }
        Some(Encoded::opaque(lines))
    }
}
