//! Finds machines by name, ID, address, metadata or unit.

use std::collections::BTreeSet;
use std::fmt;

use anyhow::{Context, bail, ensure};
use api_types::v1;
use api_types::v2::{LostMachine, MachineSummary, StickyUnit};
use clap::Args;
use client::{Client, ClientError};
use terminal::{format, output};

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

/// The machine arguments of a command.
#[derive(Debug, Args)]
pub(crate) struct MachineArguments {
    /// Machines: name, ID prefix, address, or metadata such as zone=a
    #[arg(required = true, value_name = "MACHINE")]
    pub(crate) machines: Vec<String>,
}

/// The machines that arguments select.
pub(crate) struct Selection {
    /// Each machine once, in the order of the arguments.
    pub(crate) machines: Vec<MachineRef>,
    /// Whether every argument matches a machine.
    pub(crate) complete: bool,
}

/// Which machines an argument may name: [`Machines::live`] or [`Machines::known`].
type Find = fn(&Machines, &str) -> anyhow::Result<MachineRef>;

/// The machines of a cluster, including those that are off or lost.
pub(crate) struct Machines {
    /// Ordered by ID. Of a lost machine that is no member, only the ID is known.
    pub(crate) all: Vec<MachineSummary>,
    lost: Vec<LostMachine>,
}

impl Machines {
    pub(crate) async fn read(client: &Client) -> Result<Self, ClientError> {
        let all = client.machine_summaries().await?;
        // ignore an error: lost machines only add detail, and a server without API v2 lists none
        let lost = client.lost_machines().await.unwrap_or_default();
        Ok(Machines::new(all, lost))
    }

    pub(crate) fn new(mut all: Vec<MachineSummary>, lost: Vec<LostMachine>) -> Self {
        all.extend(lost.iter().map(|machine| MachineSummary {
            machine_id: machine.machine_id.clone(),
            ..MachineSummary::default()
        }));
        all.sort_by(|a, b| a.machine_id.cmp(&b.machine_id));
        all.dedup_by(|a, b| a.machine_id == b.machine_id);
        Machines { all, lost }
    }

    pub(crate) fn loss_of(&self, id: &str) -> Option<&LostMachine> {
        self.lost.iter().find(|lost| lost.machine_id == id)
    }

    /// Finds a live machine, or explains why there is none.
    pub(crate) fn live(&self, text: &str) -> anyhow::Result<MachineRef> {
        if let Some(machine) = select(self.all.iter().filter(|machine| machine.live), text)? {
            return Ok(machine);
        }
        let lost = self.lost(text).ok().flatten();
        let Some(lost) = lost.and_then(|machine| self.loss_of(&machine.id)) else {
            bail!("no live machine matches {text:?}; see \"fleetctl list-machines\"");
        };
        let name = format::short_machine(&lost.machine_id);
        bail!(
            "machine {name} is lost; {}",
            how_to_forget(lost, "its units")
        )
    }

    /// Finds a live machine, or else one that is off, lost or cordoned.
    pub(crate) fn known(&self, text: &str) -> anyhow::Result<MachineRef> {
        for is_live in [true, false] {
            if let Some(machine) = select(
                self.all.iter().filter(|machine| machine.live == is_live),
                text,
            )? {
                return Ok(machine);
            }
        }
        bail!("no machine matches {text:?}; see \"fleetctl list-machines\"")
    }

    pub(crate) fn lost(&self, text: &str) -> anyhow::Result<Option<MachineRef>> {
        let is_lost = |machine: &&MachineSummary| self.loss_of(&machine.machine_id).is_some();
        select(self.all.iter().filter(is_lost), text)
    }

    /// Finds all live machines with the metadata `KEY=VALUE`. Any other text is passed to `find`.
    pub(crate) fn matching(&self, text: &str, find: Find) -> anyhow::Result<Vec<MachineRef>> {
        let Some((key, value)) = text.split_once('=') else {
            return Ok(vec![find(self, text)?]);
        };
        let has_it =
            |machine: &&MachineSummary| machine.metadata.get(key).is_some_and(|has| has == value);
        let matching = Vec::from_iter(self.all.iter().filter(has_it).map(MachineRef::from));
        ensure!(!matching.is_empty(), "no machine has metadata {text}");
        Ok(matching)
    }
}

pub(crate) async fn find_live(client: &Client, text: &str) -> anyhow::Result<MachineRef> {
    Machines::read(client).await?.live(text)
}

pub(crate) async fn find_known(client: &Client, text: &str) -> anyhow::Result<MachineRef> {
    Machines::read(client).await?.known(text)
}

/// Finds the machines for all arguments, and reports arguments that match none.
///
/// # Errors
/// If a request fails.
pub(crate) async fn select_all(
    client: &Client,
    arguments: &[String],
    command: &str,
    find: Find,
) -> anyhow::Result<Selection> {
    let failed = || format!("Unable to {command}");
    let known = Machines::read(client).await.with_context(failed)?;
    let (mut machines, mut complete) = (Vec::new(), true);
    for argument in arguments {
        let found = report_failure(known.matching(argument, find).with_context(failed))?;
        complete &= found.is_some();
        machines.extend(found.unwrap_or_default());
    }
    let mut seen = BTreeSet::new();
    machines.retain(|machine| seen.insert(machine.id.clone()));
    Ok(Selection { machines, complete })
}

/// Reports a failure for one machine, and returns `None`: the command continues with the others.
///
/// # Errors
/// If the server cannot be reached: all other machines would fail, too.
pub(crate) fn report_failure<T>(result: anyhow::Result<T>) -> anyhow::Result<Option<T>> {
    match result {
        Err(error) if error.downcast_ref().and_then(ClientError::remedy).is_none() => {
            output::eprint(&format!("{error:#}"));
            Ok(None)
        }
        result => result.map(Some),
    }
}

/// The advice to forget a machine, with the data that stays there.
pub(crate) fn how_to_forget(machine: &LostMachine, units: &str) -> String {
    let id = format::short_id(&machine.machine_id);
    let data = StickyUnit::describe_data(&machine.sticky_units);
    let loss = data.map_or_else(String::new, |data| format!(", and leaves {data} behind"));
    format!("\"fleetctl forget {id}\" reschedules {units}{loss}")
}

/// Selects the machine that a text names: by the complete ID, or else by the name, the address or a
/// prefix of the ID.
///
/// # Errors
/// If several machines match.
pub(crate) fn select<'a>(
    machines: impl IntoIterator<Item = &'a MachineSummary, IntoIter: Clone>,
    text: &str,
) -> anyhow::Result<Option<MachineRef>> {
    // accept a shortened ID as tables print it: `113f16a7...`
    let text = text.strip_suffix("...").unwrap_or(text);
    let machines = machines.into_iter();
    let is_exact = |machine: &&MachineSummary| machine.machine_id == text;
    if let Some(machine) = machines.clone().find(is_exact) {
        return Ok(Some(machine.into()));
    }
    let is_match = |machine: &&MachineSummary| {
        let has_prefix = machine.machine_id.starts_with(text);
        has_prefix || machine.primary_ip == text || has_name(machine, text)
    };
    let matching: Vec<&MachineSummary> = match text {
        "" => Vec::new(),
        _ => machines.filter(is_match).collect(),
    };
    match matching[..] {
        [] => Ok(None),
        [machine] => Ok(Some(machine.into())),
        ref several if several.iter().any(|machine| has_name(machine, text)) => {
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
