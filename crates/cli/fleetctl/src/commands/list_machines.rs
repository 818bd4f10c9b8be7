//! `fleetctl list-machines`: lists the live machines, and with the field `state` also lost ones.
//!
//! In a pipe the output is that of fleet 1.0. On a terminal it has the names and states of all
//! machines.

use std::collections::BTreeMap;
use std::process::ExitCode;

use api_types::v1::{ETCD_UNAVAILABLE, Machine};
use api_types::v2::{Cordon, LostMachine, MachineSummary};
use clap::Args;
use client::{Client, ClientError, Wording};
use model::escape;
use model::format_time_span;
use terminal::color::Color;
use terminal::format::{machine_id, or_dash, short_machine, unit_count};
use terminal::{format, output};

use crate::args::{Ignored, OutputFormat, TableOptions};
use crate::listing::{Column, Listing};
use crate::machines::{Machines, how_to_forget};

/// List machines
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Comma-separated columns [default in a pipe: machine,ip,metadata]
    #[arg(long)]
    fields: Option<String>,
    /// Table format.
    #[command(flatten)]
    table: TableOptions,
    #[command(flatten)]
    ignored: Ignored,
}

const HELP: &str = "\
Fields: machine, ip, metadata, state, version
The field state shows cordons, drains and unstable machines. With it, lost machines that retain
units are listed, too.";

const DEFAULT_FIELDS: &str = "machine,ip,metadata";

struct Row {
    machine: MachineSummary,
    lost: Option<LostMachine>,
    units: usize,
}

const MACHINE: Column<Row> = ("machine", |row, full| {
    machine_id(&row.machine.machine_id, full)
});
const IP: Column<Row> = ("ip", |row, _| or_dash(&row.machine.primary_ip));
const METADATA: Column<Row> = ("metadata", |row, _| metadata(&row.machine.metadata));

const COLUMNS: [Column<Row>; 5] = [
    MACHINE,
    IP,
    METADATA,
    ("state", |row, _| state(row, "-")),
    ("version", |row, _| or_dash(&row.machine.version)),
];

/// The columns for people.
const OVERVIEW: [Column<Row>; 7] = [
    ("machine", |row, _| short_machine(&row.machine.machine_id)),
    ("id", |row, full| {
        row.machine
            .machine_id
            .chars()
            .take(if full { usize::MAX } else { 8 })
            .collect()
    }),
    IP,
    ("state", |row, _| state(row, "online")),
    ("units", |row, _| row.units.to_string()),
    ("version", |row, _| row.machine.version.clone()),
    METADATA,
];

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let (fields, table) = (options.fields.as_deref(), &options.table);
    let listing = Listing::new(&COLUMNS, table).select(fields.unwrap_or(DEFAULT_FIELDS))?;
    if table.output == OutputFormat::Json {
        output::print_json(&client.machine_summaries().await.map_err(explain_failure)?)?;
        return Ok(ExitCode::SUCCESS);
    }
    let machines = Machines::read(client).await.map_err(explain_failure)?;
    let rows = Vec::from_iter(machines.all.iter().map(|machine| Row {
        lost: machines.loss_of(&machine.machine_id).cloned(),
        machine: machine.clone(),
        units: 0,
    }));
    if listing.is_for_people() && fields.is_none() {
        print_overview(client, table, rows).await?;
    } else {
        print_fields(listing, rows, table.full);
    }
    // a server without API v2 lists no duplicates
    for duplicate in client.duplicate_machines().await.unwrap_or_default() {
        let other = machines
            .all
            .iter()
            .find(|machine| machine.live && machine.machine_id == duplicate.id);
        output::eprint(&describe_duplicate(
            &duplicate,
            other.map(|machine| &*machine.primary_ip),
        ));
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the list of fleet 1.0. Without the field `state`, notes say what needs attention.
fn print_fields(mut listing: Listing<'_, Row>, mut rows: Vec<Row>, full: bool) {
    rows.retain(|row| row.machine.live || row.retaining().is_some());
    if listing.has("state") {
        // scripts get only the ID of a lost machine
        rows.iter_mut()
            .filter(|row| !row.machine.live)
            .for_each(|row| row.machine.primary_ip.clear());
        listing.print(&rows);
        return;
    }
    let (live, lost): (Vec<Row>, _) = rows.into_iter().partition(|row| row.machine.live);
    listing.print(&live);
    for lost in lost.iter().filter_map(Row::retaining) {
        let (name, units) = (machine_id(&lost.machine_id, full), retained_units(lost));
        output::eprint(&format!(
            "Machine {name} is lost and {units}; {}",
            how_to_forget(lost, "its units")
        ));
    }
    for row in &live {
        if let Some(unstable) = row.machine.unstable {
            output::eprint(&unstable.describe(&machine_id(&row.machine.machine_id, full)));
        }
    }
}

/// Prints all machines for people, first those that need attention.
async fn print_overview(
    client: &Client,
    table: &TableOptions,
    mut rows: Vec<Row>,
) -> anyhow::Result<()> {
    for state in client.unit_states(None).await.map_err(explain_failure)? {
        if let Ok(index) =
            rows.binary_search_by(|row| row.machine.machine_id.cmp(&state.machine_id))
        {
            rows[index].units += 1;
        }
    }
    rows.sort_by_key(|row| (row.machine.live, row.machine.hostname.clone()));
    Listing::new(&OVERVIEW, table).show(&rows, |row| match &row.machine {
        machine if !machine.live => Some(Color::Red),
        machine => {
            (machine.cordon.is_some() || machine.unstable.is_some()).then_some(Color::Yellow)
        }
    });
    for lost in rows.iter().filter_map(Row::retaining) {
        let name = short_machine(&lost.machine_id);
        let units = format!("the units that wait for machine {name}");
        output::eprint(&how_to_forget(lost, &units));
    }
    Ok(())
}

impl Row {
    /// The record of the machine's loss, if it retains units: they stay assigned to it, and wait
    /// for its return.
    fn retaining(&self) -> Option<&LostMachine> {
        self.lost.as_ref().filter(|lost| lost.retained_units > 0)
    }
}

/// The text of the column `state`. `usual` is the text for a machine that is simply online.
fn state(row: &Row, usual: &str) -> String {
    let machine = &row.machine;
    if !machine.live && row.lost.is_some() {
        return match row.retaining() {
            Some(lost) => format!("lost, {}", retained_units(lost)),
            None => "lost".to_owned(),
        };
    }
    if let Some(cordon) = &machine.cordon {
        cordon_state(cordon, None)
    } else if machine.witness {
        "witness".to_owned()
    } else if !machine.live {
        "off".to_owned()
    } else if let Some(instability) = machine.unstable {
        instability.to_string()
    } else {
        usual.to_owned()
    }
}

/// The note about a machine that cannot join because another one has the same machine-id.
fn describe_duplicate(duplicate: &Machine, other_address: Option<&str>) -> String {
    let other_address = other_address.unwrap_or("another machine");
    // the whole ID: the name would be that of the other machine
    let name = format::machine(&duplicate.id, &duplicate.primary_ip, true);
    format!(
        "Machine {name} cannot join: {other_address} has the same machine-id. Run \"systemd-id128 new > /etc/machine-id\" on it and reboot. A copy of a member then needs \"fleetctl cluster join\" with a token."
    )
}

/// How many units a lost machine retains, and why.
fn retained_units(machine: &LostMachine) -> String {
    let mut details = Vec::new();
    if machine.mass_failure {
        details.push("too many machines were lost at once".to_owned());
    }
    if let Some(cordon) = &machine.cordon {
        details.push(cordon_state(cordon, Some(machine.grace_left)));
    }
    let units = unit_count(machine.retained_units);
    if details.is_empty() {
        format!("retains {units}")
    } else {
        format!("retains {units} ({})", details.join("; "))
    }
}

/// Describes a cordon. `grace_left`: the rest of the grace period of a lost machine, in seconds.
fn cordon_state(cordon: &Cordon, grace_left: Option<u64>) -> String {
    let mut state = match cordon.drain {
        Some(_) => "draining".to_owned(),
        None => "cordoned".to_owned(),
    };
    if cordon.grace > 0 {
        state += &format!(", grace {}", format_time_span(cordon.grace));
        match grace_left {
            Some(0) => state += ", expired",
            Some(left) => state += &format!(", {} left", format_time_span(left)),
            None => {}
        }
    }
    if !cordon.reason.is_empty() {
        state += &format!(": {}", escape::cell(&cordon.reason));
    }
    state
}

fn metadata(pairs: &BTreeMap<String, String>) -> String {
    let pairs: Vec<String> = pairs
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    or_dash(&pairs.join(","))
}

/// The error message of fleet 1.0, unless the server cannot be reached.
fn explain_failure(error: ClientError) -> anyhow::Error {
    let causes = match error.code() {
        Some(503) => Wording::Fleet.error(503, ETCD_UNAVAILABLE, "").to_string(),
        // do not blame etcd if access is denied, or if the error has a remedy of its own
        code if error.remedy().is_some() || matches!(code, Some(401 | 403)) => return error.into(),
        _ => output::error_chain(&error),
    };
    anyhow::anyhow!(
        "Error retrieving list of active machines from fleet API ({causes})\n\
         Possible issues:\n  \
         etcd is unhealthy and/or lost quorum\n  \
         connection cannot be established to any etcd servers"
    )
}
