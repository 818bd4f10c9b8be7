//! `fleetctl list-machines`: lists the live machines, and with the field `state` also lost ones.
//!
//! In a pipe the output is that of fleet 1.0. On a terminal it has the names and states of all
//! machines.

mod overview;

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;
use std::process::ExitCode;

use anyhow::Context as _;
use api_types::v1::{ETCD_UNAVAILABLE, Machine};
use api_types::v2::{Cordon, Instability, LostMachine};
use clap::Args;
use client::{Client, ClientError, Wording};
use model::escape;
use model::format_time_span;
use terminal::format::{machine_id, or_dash, short_id, unit_count};
use terminal::{format, output};

use crate::args::{Ignored, OutputFormat, TableOptions};
use crate::columns::{self, Column, Context};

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

/// A live machine, or a lost one that retains units.
struct Row {
    machine: Machine,
    lost: Option<LostMachine>,
    unstable: Option<Instability>,
    is_witness: bool,
}

const COLUMNS: [Column<Row>; 5] = [
    Column::new("machine", |row, context| {
        machine_id(&row.machine.id, context.full)
    }),
    Column::new("ip", |row, _| or_dash(&row.machine.primary_ip)),
    Column::new("metadata", |row, _| metadata(&row.machine.metadata)),
    Column::new("state", state),
    Column::new("version", |row, context| {
        let version = context.versions.get(&row.machine.id);
        or_dash(version.map_or("", String::as_str))
    }),
];

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let fields = options.fields.as_deref();
    let columns = columns::select(&COLUMNS, fields.unwrap_or(DEFAULT_FIELDS))?;
    if options.table.output == OutputFormat::Json {
        let machines = client.machine_summaries().await.map_err(explain_failure)?;
        output::print_json(&machines)?;
        return Ok(ExitCode::SUCCESS);
    }
    if std::io::stdout().is_terminal() && fields.is_none() && !options.table.no_legend {
        overview::print(client, options.table.full).await?;
        return Ok(ExitCode::SUCCESS);
    }
    let machines = client.machines().await.map_err(explain_failure)?;
    // a server without API v2 lists neither lost machines nor duplicates
    let mut lost = client.lost_machines().await.unwrap_or_default();
    lost.retain(|machine| machine.retained_units > 0);
    let duplicates = client.duplicate_machines().await.unwrap_or_default();
    let duplicate_notes: Vec<String> = duplicates
        .iter()
        .map(|duplicate| {
            let other = machines.iter().find(|machine| machine.id == duplicate.id);
            describe_duplicate(duplicate, other.map(|machine| machine.primary_ip.as_str()))
        })
        .collect();
    let mut context = Context {
        full: options.table.full,
        ..Context::default()
    };
    let has_versions = columns::is_selected(&columns, "version");
    let summaries = match client.machine_summaries().await {
        Err(error) if has_versions => return Err(explain_failure(error)),
        summaries => summaries.unwrap_or_default(),
    };
    let unstable: BTreeMap<&str, Instability> = summaries
        .iter()
        .filter(|machine| machine.live)
        .filter_map(|machine| Some((machine.machine_id.as_str(), machine.unstable?)))
        .collect();
    let witnesses = summaries.iter().filter(|machine| machine.witness);
    let witnesses: BTreeSet<&str> = witnesses.map(|it| it.machine_id.as_str()).collect();
    let live = |machine: Machine| Row {
        unstable: unstable.get(machine.id.as_str()).copied(),
        is_witness: witnesses.contains(machine.id.as_str()),
        machine,
        lost: None,
    };
    let mut rows: Vec<Row> = machines.into_iter().map(live).collect();
    let mut notes = Vec::new();
    if columns::is_selected(&columns, "state") {
        let cordons = client.cordons().await;
        context.cordons = cordons.context("Error retrieving the machines' states")?;
        rows.extend(lost.into_iter().map(Row::lost));
        rows.sort_by(|a, b| a.machine.id.cmp(&b.machine.id));
    } else {
        notes.extend(
            lost.iter()
                .map(|machine| describe_lost(machine, context.full)),
        );
        for (id, unstable) in &unstable {
            notes.push(unstable.describe(&machine_id(id, context.full)));
        }
    }
    if has_versions {
        let versions = summaries.into_iter();
        context.versions = versions
            .map(|machine| (machine.machine_id, machine.version))
            .collect();
    }
    notes.extend(duplicate_notes);
    columns::print(&columns, &rows, &context, &options.table);
    for note in notes {
        output::eprint(&note);
    }
    Ok(ExitCode::SUCCESS)
}

impl Row {
    /// The row of a lost machine, of which only the ID is known.
    fn lost(lost: LostMachine) -> Self {
        let machine = Machine {
            id: lost.machine_id.clone(),
            ..Machine::default()
        };
        Row {
            machine,
            lost: Some(lost),
            unstable: None,
            is_witness: false,
        }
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

/// The note about a lost machine that is not in the table.
fn describe_lost(machine: &LostMachine, full: bool) -> String {
    let id = &machine.machine_id;
    format!(
        "Machine {} is lost and {}; \"fleetctl forget {}\" reschedules its units{}",
        machine_id(id, full),
        retained_units(machine),
        short_id(id),
        crate::machines::left_behind(machine)
    )
}

fn state(row: &Row, context: &Context) -> String {
    if let Some(lost) = &row.lost {
        return format!("lost, {}", retained_units(lost));
    }
    match context.cordons.get(&row.machine.id) {
        Some(cordon) => cordon_state(cordon, None),
        None if row.is_witness => "witness".to_owned(),
        None => row
            .unstable
            .map_or_else(|| "-".to_owned(), |it| it.to_string()),
    }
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
        // with these, etcd is not the cause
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
