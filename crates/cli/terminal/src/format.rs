//! How machines and lists of names are written in messages and tables.

use std::collections::HashMap;
use std::io::IsTerminal;
use std::sync::OnceLock;

use api_types::v1;
use api_types::v2::MachineSummary;
use client::MachineNames;
use model::escape;
pub use model::text::{duration, unit_count};

/// The names that are shown instead of machine IDs, once [`use_machine_names`] has set them.
static MACHINE_NAMES: OnceLock<MachineNames> = OnceLock::new();

/// Shows machines by their names from now on: in messages, and on stdout if that is a terminal. Scripts
/// depend on the IDs.
pub fn use_machine_names(machines: &[MachineSummary]) {
    MACHINE_NAMES.get_or_init(|| MachineNames::new(machines));
}

/// Whether [`use_machine_names`] has been called.
pub fn has_machine_names() -> bool {
    MACHINE_NAMES.get().is_some()
}

fn names_for_stdout() -> Option<&'static MachineNames> {
    let names = MACHINE_NAMES.get();
    names.filter(|_| std::io::stdout().is_terminal())
}

fn machine_name(id: &str) -> Option<&'static str> {
    names_for_stdout()?.get(id)
}

/// Replaces the machine IDs in a text for stdout with names. Changes nothing with `full`, or if
/// stdout is not a terminal.
pub fn with_names(text: &str, full: bool) -> String {
    let names = names_for_stdout().filter(|_| !full);
    names.map_or_else(|| text.to_owned(), |names| names.in_text(text))
}

/// As [`with_names`], for stderr.
pub(crate) fn message_with_names(text: &str) -> String {
    let names = MACHINE_NAMES.get();
    names.map_or_else(|| text.to_owned(), |names| names.in_text(text))
}

/// Formats a machine by its name or as `1f8dd964...`, or with the whole ID if `full`. No machine is `-`.
pub fn machine_id(id: &str, full: bool) -> String {
    match (full, machine_name(id)) {
        _ if id.is_empty() => "-".to_owned(),
        (true, _) => id.to_owned(),
        (false, Some(name)) => name.to_owned(),
        (false, None) => format!("{id:.8}..."),
    }
}

/// Formats a machine for a message: by its name, or as `1f8dd964...`.
pub fn short_machine(id: &str) -> String {
    machine_id(id, false)
}

/// Formats a machine by its name or as `1f8dd964.../10.99.0.11`. An empty address is left out.
pub fn machine(id: &str, address: &str, full: bool) -> String {
    let is_named = !full && machine_name(id).is_some();
    let id = machine_id(id, full);
    match address {
        "" => id,
        _ if is_named => id,
        address => format!("{id}/{}", escape::cell(address)),
    }
}

/// The name of a machine or the first characters of its ID, to be typed in a command.
pub fn short_id(id: &str) -> &str {
    machine_name(id).unwrap_or_else(|| id.get(..8).unwrap_or(id))
}

/// Formats names as `a`, `a and b`, or `a, b, c and 7 more`.
pub fn names(names: &[impl AsRef<str>]) -> String {
    model::text::names(&Vec::from_iter(names.iter().map(AsRef::as_ref)))
}

/// The text, or `-` if it is empty.
pub fn or_dash(text: &str) -> String {
    match text {
        "" => "-".to_owned(),
        _ => text.to_owned(),
    }
}

/// The addresses of machines by machine ID.
#[derive(Debug, Default)]
pub struct MachineAddresses(HashMap<String, String>);

impl MachineAddresses {
    /// The addresses of `machines`.
    pub fn new(machines: Vec<v1::Machine>) -> Self {
        let addresses = machines
            .into_iter()
            .map(|machine| (machine.id, machine.primary_ip));
        MachineAddresses(addresses.collect())
    }

    /// As [`Self::machine`], for stderr.
    pub fn machine_in_message(&self, id: &str) -> String {
        let name = MACHINE_NAMES.get().and_then(|names| names.get(id));
        name.map_or_else(|| self.machine(id, false), str::to_owned)
    }

    /// Formats a machine with its address, or `-` for an empty ID.
    pub fn machine(&self, id: &str, full: bool) -> String {
        machine(id, self.0.get(id).map_or("", String::as_str), full)
    }
}
