//! `fleetctl what-if`: simulates lost, drained and added machines and new units.

use std::collections::BTreeMap;
use std::process::ExitCode;

use anyhow::{Context, ensure};
use api_types::v1;
use api_types::v2::{Simulation, SimulationRequest};
use clap::Args;
use client::{Client, unit_options};

use model::format_time_span;
use terminal::format::{self, MachineAddresses};
use terminal::{output, table};

use super::exit_code;
use crate::args::OutputFormat;
use crate::machines::Machines;
use crate::resolve::simulated_files;
use crate::unit_argument::find_arguments;

/// Simulate lost, drained or added machines and new units
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Lose these machines (name, ID or KEY=VALUE, comma-separated)
    #[arg(long, value_name = "MACHINE|KEY=VALUE", value_delimiter = ',')]
    lose: Vec<String>,
    /// Drain these machines (name, ID or KEY=VALUE, comma-separated)
    #[arg(long, value_name = "MACHINE|KEY=VALUE", value_delimiter = ',')]
    drain: Vec<String>,
    /// Also move units with Sticky=yes off drained machines
    #[arg(long, requires = "drain")]
    sticky: bool,
    /// Number of machines to add
    #[arg(
        long,
        value_name = "N",
        default_value = "0",
        hide_default_value = true,
        requires = "like",
        value_parser = clap::value_parser!(u32).range(..=i64::from(SimulationRequest::MAX_ADDED_MACHINES))
    )]
    add: u32,
    /// Existing machine to copy capacity and metadata from
    #[arg(
        long,
        value_name = "MACHINE",
        default_value = "",
        hide_default_value = true
    )]
    like: String,
    /// Start these units (names or paths of unit files)
    #[arg(long, value_name = "UNIT", num_args = 1..)]
    submit: Vec<String>,
    /// Output format
    #[arg(short = 'o', long, value_enum, default_value = "text")]
    output: OutputFormat,
    /// Do not shorten machine IDs
    #[arg(short = 'l', long, alias = "l")]
    full: bool,
}

const HELP: &str = "\
Simulates the changes with the scheduler; the cluster does not change. The output shows which units
would move, be pending, or stay assigned to a lost machine. The exit code is 1 if a scheduled unit
would become pending, or if the cluster's store would lose its majority.

Examples:
  fleetctl what-if --lose 113f16a7,8d8c2b1f
  fleetctl what-if --drain rack=b
  fleetctl what-if --add 3 --like 113f16a7 --submit units/*.service";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let live_machines = client.machines().await?;
    let request = build_request(client, options).await?;
    let simulation = client
        .simulate(&request)
        .await
        .context("Simulation failed")?;
    let addresses = MachineAddresses::new(live_machines);
    output::eprint(&simulation.outage);
    match options.output {
        OutputFormat::Json => output::print_json(&simulation)?,
        OutputFormat::Text => {
            output::print(&format_simulation(&simulation, &addresses, options.full))
        }
    }
    let moves = |unit: &str, id: &str| {
        simulation
            .moves
            .iter()
            .any(|moved| moved.unit == unit && moved.from == id)
    };
    crate::volumes::warn_of_local_data(client, moves).await;
    simulation
        .data_at_risk
        .iter()
        .for_each(|risk| crate::volumes::warn(risk));
    output::eprint(&crate::problems::lines(&simulation.problems));
    let mut pending = simulation.pending.keys();
    let any_newly_pending = pending.any(|unit| !simulation.already_pending.contains(unit));
    Ok(exit_code(
        !any_newly_pending && simulation.outage.is_empty(),
    ))
}

async fn build_request(client: &Client, options: &Options) -> anyhow::Result<SimulationRequest> {
    let mut request = SimulationRequest {
        add: options.add,
        sticky: options.sticky,
        units: units(client, &options.submit).await?,
        ..SimulationRequest::default()
    };
    let machines = Machines::read(client).await?;
    let live = |all: &Machines, text: &str| all.live(text).context(text.to_owned());
    let known = |all: &Machines, text: &str| all.known(text).context(text.to_owned());
    for text in &options.lose {
        for machine in machines.matching(text, known)? {
            if machines.loss_of(&machine.id).is_some() && machines.live(&machine.id).is_err() {
                output::eprint(&format!(
                    "Machine {} is already lost: simulating \"fleetctl forget\"",
                    format::short_machine(&machine.id)
                ));
            }
            request.lose.push(machine.id);
        }
    }
    for text in &options.drain {
        let drained = machines.matching(text, live)?;
        request
            .drain
            .extend(drained.into_iter().map(|machine| machine.id));
    }
    if options.add > 0 {
        request.like = live(&machines, &options.like)?.id;
    }
    ensure!(
        request != SimulationRequest::default(),
        "Nothing to simulate: use --lose, --drain, --add or --submit"
    );
    Ok(request)
}

/// The units as `fleetctl start --replace` would submit them.
async fn units(client: &Client, texts: &[String]) -> anyhow::Result<Vec<v1::Unit>> {
    let arguments = find_arguments(client, texts).await;
    let files = simulated_files(client, &arguments).await?;
    let units = std::iter::zip(arguments, files).map(|(argument, file)| v1::Unit {
        options: unit_options(&file),
        name: argument.name,
        desired_state: "launched".to_owned(),
        ..v1::Unit::default()
    });
    Ok(units.collect())
}

fn format_simulation(simulation: &Simulation, addresses: &MachineAddresses, full: bool) -> String {
    let mut text = format_moves(simulation, addresses, full);
    for (unit, reason) in &simulation.pending {
        let would_be = if simulation.already_pending.contains(unit) {
            "would stay pending"
        } else {
            "would be pending"
        };
        text += &format!("{unit} {would_be}: {reason}\n");
    }
    text += &format_retained(simulation, addresses, full);
    for (unit, reason) in &simulation.drain_blocked {
        text += &format!("{unit} would not be moved: {reason}\n");
    }
    if text.is_empty() && simulation.outage.is_empty() {
        "Nothing would change.\n".to_owned()
    } else {
        text
    }
}

fn format_moves(simulation: &Simulation, addresses: &MachineAddresses, full: bool) -> String {
    if simulation.moves.is_empty() {
        return String::new();
    }
    let machine = |id: &str| {
        let is_added_by_simulation = id.starts_with("new-");
        if is_added_by_simulation {
            id.to_owned()
        } else {
            addresses.machine(id, full)
        }
    };
    let rows = simulation.moves.iter().map(|planned| {
        let reason = match planned.reason.as_str() {
            "" => "not scheduled yet",
            reason => reason,
        };
        [
            planned.unit.clone(),
            machine(&planned.from),
            machine(&planned.to),
            reason.to_owned(),
        ]
    });
    table::with_header(["UNIT", "FROM", "TO", "REASON"], rows)
}

/// Where, why and for how long units stay assigned to a lost machine.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Retention<'a> {
    machine_id: &'a str,
    reason: &'a str,
    seconds: Option<u64>,
}

/// Formats the units that stay assigned to lost machines; those with the same machine, reason and
/// time share a line.
fn format_retained(simulation: &Simulation, addresses: &MachineAddresses, full: bool) -> String {
    let mut groups: BTreeMap<Retention<'_>, Vec<&str>> = BTreeMap::new();
    for retained in &simulation.retained {
        let key = Retention {
            machine_id: retained.machine_id.as_str(),
            reason: retained.reason.as_str(),
            seconds: retained.remaining_seconds,
        };
        groups.entry(key).or_default().push(&retained.unit);
    }
    let mut text = String::new();
    for (retention, units) in groups {
        let Retention {
            machine_id,
            reason,
            seconds,
        } = retention;
        let duration = match seconds {
            Some(seconds) => format!("for up to {}", format_time_span(seconds)),
            None => "until it returns or is forgotten".to_owned(),
        };
        text += &format!(
            "{} would stay assigned to {} {duration} ({reason})\n",
            format::names(&units),
            addresses.machine(machine_id, full)
        );
    }
    text
}
