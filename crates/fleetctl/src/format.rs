//! How machines and lists of names are written in messages and tables.

use std::collections::HashMap;
use std::io::IsTerminal;
use std::sync::OnceLock;

pub(crate) use fleet::text::{duration, names, unit_count};
use fleet::v1;
use fleet::v2::MachineSummary;

use crate::escape;

/// The names of machines by ID. People read them instead of IDs.
static MACHINE_NAMES: OnceLock<HashMap<String, String>> = OnceLock::new();

/// Shows machines by their names from now on, apart from names that several machines have. Changes
/// nothing unless stdout is a terminal: scripts depend on the IDs.
pub(crate) fn use_machine_names(machines: Vec<MachineSummary>) {
    if !std::io::stdout().is_terminal() {
        return;
    }
    let mut counts: HashMap<String, usize> = HashMap::new();
    for machine in &machines {
        *counts.entry(machine.hostname.clone()).or_default() += 1;
    }
    let names = machines.into_iter().filter_map(|machine| {
        let is_unique = !machine.hostname.is_empty() && counts.get(&machine.hostname) == Some(&1);
        let name = escape::cell(&machine.hostname).into_owned();
        is_unique.then_some((machine.machine_id, name))
    });
    // fails only if it was called before
    let _ = MACHINE_NAMES.set(names.collect());
}

fn machine_name(id: &str) -> Option<&'static str> {
    Some(MACHINE_NAMES.get()?.get(id)?)
}

/// Formats a machine by its name or as `1f8dd964...`, or with the whole ID if `full`.
pub(crate) fn machine_id(id: &str, full: bool) -> String {
    match (full, machine_name(id)) {
        (true, _) => id.to_owned(),
        (false, Some(name)) => name.to_owned(),
        (false, None) => format!("{id:.8}..."),
    }
}

/// Formats a machine by its name or as `1f8dd964.../10.99.0.11`. An empty address is left out.
pub(crate) fn machine(id: &str, address: &str, full: bool) -> String {
    let is_named = !full && machine_name(id).is_some();
    let id = machine_id(id, full);
    match address {
        "" => id,
        _ if is_named => id,
        address => format!("{id}/{}", escape::cell(address)),
    }
}

/// The name of a machine or the first characters of its ID, to be typed in a command.
pub(crate) fn short_id(id: &str) -> &str {
    machine_name(id).unwrap_or_else(|| id.get(..8).unwrap_or(id))
}

/// The text, or `-` if it is empty.
pub(crate) fn or_dash(text: &str) -> String {
    match text {
        "" => "-".to_owned(),
        _ => text.to_owned(),
    }
}

/// The addresses of machines by machine ID.
#[derive(Debug, Default)]
pub(crate) struct MachineAddresses(HashMap<String, String>);

impl MachineAddresses {
    /// The addresses of `machines`.
    pub(crate) fn new(machines: Vec<v1::Machine>) -> Self {
        let addresses = machines
            .into_iter()
            .map(|machine| (machine.id, machine.primary_ip));
        MachineAddresses(addresses.collect())
    }

    /// Formats a machine with its address, or `-` for an empty ID.
    pub(crate) fn machine(&self, id: &str, full: bool) -> String {
        match id {
            "" => "-".to_owned(),
            _ => machine(id, self.0.get(id).map_or("", String::as_str), full),
        }
    }
}
