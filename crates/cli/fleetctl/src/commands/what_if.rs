//! `fleetctl what-if`: simulates lost, drained and added machines and new units.

use std::collections::BTreeMap;
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use api_types::v1;
use api_types::v2::{Simulation, SimulationRequest};
use clap::Args;
use client::{Client, unit_file, unit_options};
use local_units::files::LocalTrees;
use local_units::local_file::{self, MAX_SOURCE_BYTES};
use local_units::quadlets::LocalQuadlets;
use model::format_time_span;
use terminal::format::{self, MachineAddresses};
use terminal::{output, table};
use unitfile::{UnitFile, UnitName};

use super::exit_code;
use crate::args::OutputFormat;
use crate::machines;
use crate::resolve::{FileAction, find_units};
use crate::unit_argument::{UnitArgument, find_arguments};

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
    let request = build_request(client, options, &live_machines).await?;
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
            .any(|it| it.unit == unit && it.from == id)
    };
    crate::volumes::warn_of_local_data(client, moves).await;
    simulation
        .data_at_risk
        .iter()
        .for_each(|it| crate::volumes::warn(it));
    let mut pending = simulation.pending.keys();
    let any_newly_pending = pending.any(|unit| !simulation.already_pending.contains(unit));
    Ok(exit_code(
        !any_newly_pending && simulation.outage.is_empty(),
    ))
}

async fn build_request(
    client: &Client,
    options: &Options,
    live_machines: &[v1::Machine],
) -> anyhow::Result<SimulationRequest> {
    let mut request = SimulationRequest {
        add: options.add,
        sticky: options.sticky,
        units: units(client, &options.submit).await?,
        ..SimulationRequest::default()
    };
    for text in &options.lose {
        if let Some(found) = machines::find_by_metadata(client, text).await {
            request.lose.extend(found?.into_iter().map(|it| it.id));
            continue;
        }
        let id = machines::find_known(client, text)
            .await
            .with_context(|| text.clone())?
            .id;
        let is_live = live_machines.iter().any(|machine| machine.id == id);
        if !is_live {
            warn_if_lost(client, &id).await?;
        }
        request.lose.push(id);
    }
    for text in &options.drain {
        let drained = match machines::find_by_metadata(client, text).await {
            Some(found) => found?,
            None => {
                let found = machines::find_live(client, text).await;
                vec![found.with_context(|| text.clone())?]
            }
        };
        let ids = drained.into_iter().map(|machine| machine.id);
        request.drain.extend(ids);
    }
    if options.add > 0 {
        let found = machines::find_live(client, &options.like).await;
        request.like = found.with_context(|| options.like.clone())?.id;
    }
    ensure!(
        request != SimulationRequest::default(),
        "Nothing to simulate: use --lose, --drain, --add or --submit"
    );
    Ok(request)
}

/// Explains what it means to lose a machine that is already lost.
async fn warn_if_lost(client: &Client, id: &str) -> anyhow::Result<()> {
    let lost = client.lost_machines().await?;
    if lost.iter().any(|machine| machine.machine_id == id) {
        output::eprint(&format!(
            "Machine {} is already lost: simulating \"fleetctl forget\"",
            format::machine_id(id, false)
        ));
    }
    Ok(())
}

/// The units as `fleetctl start --replace` would submit them.
async fn units(client: &Client, texts: &[String]) -> anyhow::Result<Vec<v1::Unit>> {
    let (mut units, mut trees) = (Vec::new(), LocalTrees::default());
    for argument in find_arguments(client, texts).await {
        let file = find_file(client, &argument, &mut trees).await?;
        units.push(v1::Unit {
            options: unit_options(&file),
            name: argument.name,
            desired_state: "launched".to_owned(),
            ..v1::Unit::default()
        });
    }
    Ok(units)
}

/// Finds a unit file: first a local one, then that of the cluster, then a template.
async fn find_file(
    client: &Client,
    argument: &UnitArgument,
    trees: &mut LocalTrees,
) -> anyhow::Result<UnitFile> {
    if let Ok(bytes) = local_file::read(&argument.path, MAX_SOURCE_BYTES) {
        let place = || argument.path.display().to_string();
        let file = UnitFile::parse(&bytes).with_context(place)?;
        let Ok(name) = UnitName::parse(&argument.name) else {
            // the cluster refuses the name
            return Ok(file);
        };
        let pinned = trees.pin_beside(&name, file, &argument.path);
        let file = pinned.with_context(place)?;
        return match crate::namespace::scope(client).await? {
            Some(scope) => scope.translate(&name, &file).with_context(place),
            None => Ok(file),
        };
    }
    if let Some(unit) = client.unit(&argument.name).await? {
        return unit_file(&unit).with_context(|| format!("Unit {}", unit.name));
    }
    let (mut resolved, _) = find_units(
        client,
        std::slice::from_ref(argument),
        None,
        trees,
        &mut LocalQuadlets::default(),
    )
    .await?;
    match resolved.pop().map(|unit| unit.file) {
        Some(FileAction::Submit(file)) => Ok(file),
        _ => bail!("Unit {} does not exist.", argument.name),
    }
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
        if id.starts_with("new-") {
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

/// Formats the units that stay assigned to lost machines; those with the same machine, reason and
/// time share a line.
fn format_retained(simulation: &Simulation, addresses: &MachineAddresses, full: bool) -> String {
    let mut groups: BTreeMap<(&str, &str, Option<u64>), Vec<&str>> = BTreeMap::new();
    for retained in &simulation.retained {
        let key = (
            retained.machine_id.as_str(),
            retained.reason.as_str(),
            retained.remaining_seconds,
        );
        groups.entry(key).or_default().push(&retained.unit);
    }
    let mut text = String::new();
    for ((machine_id, reason, seconds), units) in groups {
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
