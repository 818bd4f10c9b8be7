//! The memory and processor time of the listed units (`--usage`).

use std::collections::BTreeMap;

use anyhow::Context;
use api_types::v2::UnitUsage;
use client::Client;
use model::escape;
use model::resources::format_size;
use terminal::format::{duration, short_id};
use terminal::output;

use super::row::Row;

/// Adds the usage to the rows, and names the machines that do not answer.
pub(super) async fn add(client: &Client, rows: &mut [Row]) -> anyhow::Result<()> {
    let Some(first) = rows.first().map(|row| &row.state) else {
        return Ok(());
    };
    // only the machines of the rows need to be asked
    let is_one_unit = rows.iter().all(|row| row.state.name == first.name);
    let is_one_machine = rows
        .iter()
        .all(|row| row.state.machine_id == first.machine_id);
    let unit = is_one_unit.then(|| first.name.clone());
    let usage = client
        .usage(unit.as_slice(), is_one_machine.then_some(&first.machine_id))
        .await
        .context("Error retrieving the usage of units")?;
    for (machine, error) in &usage.errors {
        output::eprint(&format!(
            "No usage from machine {}: {}",
            short_id(machine),
            escape::cell(error)
        ));
    }
    let units = usage
        .units
        .iter()
        .map(|usage| ((&usage.unit, &usage.machine_id), usage));
    let units: BTreeMap<_, &UnitUsage> = units.collect();
    for row in rows {
        row.usage = units
            .get(&(&row.state.name, &row.state.machine_id))
            .copied()
            .cloned();
    }
    Ok(())
}

/// The memory of a row; empty if it is not known.
pub(super) fn memory(row: &Row) -> String {
    let usage = row.usage.as_ref();
    usage.map_or_else(String::new, |usage| format_size(usage.memory_bytes))
}

/// The processor time of a row; empty if it is not known.
pub(super) fn cpu(row: &Row) -> String {
    let usage = row.usage.as_ref();
    usage.map_or_else(String::new, |usage| duration(usage.cpu_microseconds / 1000))
}
