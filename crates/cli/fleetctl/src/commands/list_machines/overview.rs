//! The list of machines for people.

use std::collections::HashMap;

use api_types::v2::{LostMachine, MachineSummary};
use client::Client;
use terminal::color::Color;
use terminal::format::{machine_id, or_dash, short_id};
use terminal::{output, terminal_table};

use super::{cordon_state, describe_duplicate, explain_failure, metadata, retained_units};
use crate::machines::add_lost;

/// Prints all machines, first those that need attention.
///
/// # Errors
/// If a request fails.
pub(super) async fn print(client: &Client, full: bool) -> anyhow::Result<()> {
    let mut machines = client.machine_summaries().await.map_err(explain_failure)?;
    // a server without API v2 lists only live machines
    let lost = client.lost_machines().await.unwrap_or_default();
    let duplicates = client.duplicate_machines().await.unwrap_or_default();
    add_lost(&mut machines, &lost);
    machines.sort_by_key(|machine| (machine.live, machine.hostname.clone()));
    let mut unit_counts: HashMap<String, usize> = HashMap::new();
    for state in client.unit_states(None).await.map_err(explain_failure)? {
        *unit_counts.entry(state.machine_id).or_default() += 1;
    }
    let row = |machine: &MachineSummary| {
        let id = &machine.machine_id;
        let lost = lost.iter().find(|lost| lost.machine_id == *id);
        terminal_table::Row {
            color: match machine {
                MachineSummary { live: false, .. } => Some(Color::Red),
                MachineSummary {
                    cordon: Some(_), ..
                }
                | MachineSummary {
                    unstable: Some(_), ..
                } => Some(Color::Yellow),
                _ => None,
            },
            cells: vec![
                machine_id(id, false),
                if full { id.clone() } else { format!("{id:.8}") },
                or_dash(&machine.primary_ip),
                state(machine, lost),
                unit_counts.get(id).copied().unwrap_or(0).to_string(),
                machine.version.clone(),
                metadata(&machine.metadata),
            ],
        }
    };
    let header = [
        "MACHINE", "ID", "IP", "STATE", "UNITS", "VERSION", "METADATA",
    ];
    terminal_table::print(&header, machines.iter().map(row).collect());
    for machine in lost.iter().filter(|lost| lost.retained_units > 0) {
        let (id, loss) = (&machine.machine_id, crate::machines::left_behind(machine));
        let (name, id) = (machine_id(id, false), short_id(id));
        output::eprint(&format!(
            "\"fleetctl forget {id}\" reschedules the units that wait for machine {name}{loss}"
        ));
    }
    for duplicate in &duplicates {
        let mut machines = machines.iter();
        let other = machines.find(|machine| machine.machine_id == duplicate.id);
        let address = other.map(|machine| machine.primary_ip.as_str());
        output::eprint(&describe_duplicate(duplicate, address));
    }
    Ok(())
}

fn state(machine: &MachineSummary, lost: Option<&LostMachine>) -> String {
    match (lost, &machine.cordon) {
        (Some(lost), _) if lost.retained_units > 0 => format!("lost, {}", retained_units(lost)),
        (Some(_), _) if !machine.live => "lost".to_owned(),
        (_, Some(cordon)) => cordon_state(cordon, None),
        _ if machine.witness => "witness".to_owned(),
        _ if machine.live => machine
            .unstable
            .map_or_else(|| "online".to_owned(), |it| it.to_string()),
        _ => "off".to_owned(),
    }
}
