//! Finds machines by name, ID, address, metadata or unit.

use std::collections::BTreeSet;
use std::fmt;

use anyhow::{anyhow, bail};
use api_types::v1;
use api_types::v2::{LostMachine, MachineSummary};
use client::{Client, ClientError};
use terminal::format;

/// The ID and address of a machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MachineRef {
    /// The machine ID.
    pub(crate) id: String,
    /// The IP address. Empty if it is not known.
    pub(crate) address: String,
}

impl From<&MachineSummary> for MachineRef {
    fn from(machine: &MachineSummary) -> Self {
        MachineRef {
            id: machine.machine_id.clone(),
            address: machine.primary_ip.clone(),
        }
    }
}

impl fmt::Display for MachineRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format::machine(&self.id, &self.address, false))
    }
}

/// There is no such machine or unit. The text is that of fleet 1.0.
#[derive(Debug, thiserror::Error)]
#[error("{0} does not exist")]
pub(crate) struct NotFound(pub(crate) &'static str);

/// Finds a live machine by its name, its address or a prefix of its ID, which may end in `...` as in
/// lists.
///
/// # Errors
/// [`NotFound`], or if several machines match or the request fails.
pub(crate) async fn find(client: &Client, text: &str) -> anyhow::Result<MachineRef> {
    let mut machines = client.machine_summaries().await?;
    machines.retain(|machine| machine.live);
    select(&machines, text).map(MachineRef::from)
}

/// Selects the machine that a text names: by the complete ID, or else by the name, the address or a
/// prefix of the ID.
///
/// # Errors
/// [`NotFound`], or if several machines match.
pub(crate) fn select<'a>(
    machines: &'a [MachineSummary],
    text: &str,
) -> anyhow::Result<&'a MachineSummary> {
    let text = text.strip_suffix("...").unwrap_or(text);
    let is_exact = |machine: &&MachineSummary| machine.machine_id == text;
    if let Some(machine) = machines.iter().find(is_exact) {
        return Ok(machine);
    }
    let is_match = |machine: &&MachineSummary| {
        let has_prefix = machine.machine_id.starts_with(text);
        has_prefix || machine.primary_ip == text || has_name(machine, text)
    };
    let matching: Vec<&MachineSummary> = match text {
        "" => Vec::new(),
        _ => machines.iter().filter(is_match).collect(),
    };
    match matching.as_slice() {
        [] => Err(NotFound("machine").into()),
        [machine] => Ok(machine),
        several if several.iter().any(|machine| has_name(machine, text)) => {
            let ids: Vec<&str> = several.iter().map(|one| one.machine_id.as_str()).collect();
            bail!(
                "{text} is the name or the beginning of the ID of {} machines: {}; use the ID",
                several.len(),
                format::names(&ids)
            )
        }
        _ => bail!("found more than one machine"),
    }
}

/// Whether a text is the machine's name, with or without the domain.
pub(crate) fn has_name(machine: &MachineSummary, text: &str) -> bool {
    let short_name = machine.hostname.split('.').next();
    machine.hostname == text || short_name == Some(text)
}

/// As [`find`], with an error that explains why there is no such machine.
///
/// # Errors
/// If not exactly one machine matches, or a request fails.
pub(crate) async fn find_live(client: &Client, text: &str) -> anyhow::Result<MachineRef> {
    match find(client, text).await {
        Err(error) if error.is::<NotFound>() => Err(explain_not_found(client, text).await),
        result => result,
    }
}

/// The end of the advice to forget a machine: the data that stays there. Empty if none does.
pub(crate) fn left_behind(machine: &LostMachine) -> String {
    let data = api_types::v2::StickyUnit::describe_data(&machine.sticky_units);
    data.map_or_else(String::new, |data| format!(", and leaves {data} behind"))
}

async fn explain_not_found(client: &Client, text: &str) -> anyhow::Error {
    // a server without API v2 does not list lost machines
    let lost = client.lost_machines().await.unwrap_or_default();
    let described = describe_lost(client, &lost).await.unwrap_or_default();
    let loss = |id: &str| lost.iter().find(|it| it.machine_id == id).map(left_behind);
    match select(&described, text) {
        Ok(MachineSummary { machine_id, .. }) => anyhow!(
            "machine {} is lost; \"fleetctl forget {}\" reschedules its units{}",
            format::machine_id(machine_id, false),
            format::short_id(machine_id),
            loss(machine_id).unwrap_or_default()
        ),
        Err(_) => anyhow!("no live machine matches {text:?}; see \"fleetctl list-machines\""),
    }
}

/// Returns what is known about lost machines: names and addresses only of members of the cluster.
///
/// # Errors
/// If the request fails.
pub(crate) async fn describe_lost(
    client: &Client,
    lost: &[LostMachine],
) -> Result<Vec<MachineSummary>, ClientError> {
    let mut machines = client.machine_summaries().await?;
    add_lost(&mut machines, lost);
    let is_lost = |machine: &MachineSummary| {
        let mut ids = lost.iter().map(|lost| &lost.machine_id);
        ids.any(|id| *id == machine.machine_id)
    };
    machines.retain(is_lost);
    Ok(machines)
}

/// Adds the lost machines that a list does not have. Only their IDs are known.
pub(crate) fn add_lost(machines: &mut Vec<MachineSummary>, lost: &[LostMachine]) {
    for LostMachine { machine_id, .. } in lost {
        if machines.iter().all(|known| known.machine_id != *machine_id) {
            machines.push(MachineSummary {
                machine_id: machine_id.clone(),
                ..MachineSummary::default()
            });
        }
    }
}

/// Finds a live machine, or else one that is off, lost or cordoned.
///
/// # Errors
/// If not exactly one machine matches, or a request fails.
pub(crate) async fn find_known(client: &Client, text: &str) -> anyhow::Result<MachineRef> {
    let machines = client.machine_summaries().await?.into_iter();
    let (live, mut others): (Vec<_>, Vec<_>) = machines.partition(|machine| machine.live);
    match select(&live, text) {
        Err(error) if error.is::<NotFound>() => {}
        found => return found.map(MachineRef::from),
    }
    add_lost(&mut others, &client.lost_machines().await?);
    match select(&others, text) {
        Err(error) if error.is::<NotFound>() => {
            bail!("no machine matches {text:?}; see \"fleetctl list-machines\"")
        }
        found => found.map(MachineRef::from),
    }
}

/// Finds all live machines with the metadata `KEY=VALUE`. `None` if `text` has another form.
///
/// # Errors
/// If no machine matches, or the request fails.
pub(crate) async fn find_by_metadata(
    client: &Client,
    text: &str,
) -> Option<anyhow::Result<Vec<MachineRef>>> {
    let (key, value) = text.split_once('=')?;
    let machines = match client.machine_summaries().await {
        Ok(machines) => machines,
        Err(error) => return Some(Err(error.into())),
    };
    let matching: Vec<MachineRef> = machines
        .iter()
        .filter(|machine| machine.metadata.get(key).is_some_and(|has| has == value))
        .map(MachineRef::from)
        .collect();
    Some(if matching.is_empty() {
        Err(anyhow!("no machine has metadata {text}"))
    } else {
        Ok(matching)
    })
}

/// The machines that have a unit, ordered by ID: only those in `selected_ids`, unless it is empty.
///
/// # Errors
/// If a request fails.
pub(crate) async fn machines_of_unit(
    client: &Client,
    unit: &v1::Unit,
    selected_ids: &[String],
) -> anyhow::Result<Vec<MachineRef>> {
    let mut ids = BTreeSet::new();
    if unit.machine_id.is_empty() {
        let states = client.unit_states(Some(&unit.name)).await?;
        // a server of fleet 1.0 returns the states of all units
        let of_unit = states.into_iter().filter(|state| state.name == unit.name);
        ids.extend(of_unit.map(|state| state.machine_id));
    } else {
        ids.insert(unit.machine_id.clone());
    }
    ids.retain(|id| selected_ids.is_empty() || selected_ids.contains(id));
    let machines = client.machines().await?;
    let address = |id: &str| {
        let machine = machines.iter().find(|machine| machine.id == id);
        machine.map_or_else(String::new, |machine| machine.primary_ip.clone())
    };
    let of_unit = ids.into_iter().map(|id| MachineRef {
        address: address(&id),
        id,
    });
    Ok(of_unit.collect())
}
