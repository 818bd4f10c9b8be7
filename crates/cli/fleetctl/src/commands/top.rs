//! `fleetctl top [UNIT...]`: shows how busy machines and units are.

use std::cmp::Reverse;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use api_types::v2::{Disk, Figures, Load, MachineLoad, UnitLoad};
use clap::{Args, ValueEnum};
use client::{Client, MachineNames};
use model::escape;
use terminal::color::Color;
use terminal::format::short_id;
use terminal::output;
use terminal::terminal_table::{self, Row};

use super::exit_code;
use crate::args::OutputFormat;
use crate::machines;
use crate::similar_units::checked_names;

/// The period whose load is shown.
const PERIOD: Duration = Duration::from_secs(1);
/// How many units are listed without `--all`.
const LISTED: usize = 20;

/// Show the CPU, memory, disk and pressure of machines and units
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Only these units (names, templates or patterns) and their machines
    units: Vec<String>,
    /// Only this machine
    #[arg(long)]
    machine: Option<String>,
    /// The figure by which units are ordered
    #[arg(long, value_enum, default_value = "cpu")]
    sort: Order,
    /// List all units, not only the first 20
    #[arg(short, long)]
    all: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value = "text")]
    output: OutputFormat,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Order {
    Cpu,
    Memory,
    Pressure,
}

const HELP: &str = "\
The figures are those of one second. For a unit, 100% is one CPU. PRESSURE is the share of the
time in which a process has waited for a CPU, for memory or for a disk (io). DISK FREE is that
of the fullest file system. \"fleetctl ui\" draws the last four hours.

Examples:
  fleetctl top web@                            the instances of web@.service and their machines
  fleetctl top --machine n1 --sort memory
  watch fleetctl top";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let units = checked_names(client, &options.units).await?;
    let names = MachineNames::new(&client.machine_summaries().await?);
    let machine = match &options.machine {
        Some(text) => Some(machines::find_live(client, text).await?.id),
        None => None,
    };
    let measure = async || {
        let load = client.load(&units, machine.as_deref()).await;
        load.context("Error retrieving the load")
    };
    // a machine answers with its load since the previous request
    measure().await?;
    tokio::time::sleep(PERIOD).await;
    let mut load = measure().await?;
    for machine in load.machines.iter_mut().filter(|_| units.is_empty()) {
        machine
            .units
            .retain(|load| client.namespace().contains(&load.unit));
    }
    let name = |id: &str| names.get(id).unwrap_or(short_id(id)).to_owned();
    if options.output == OutputFormat::Json {
        output::print_json(&load)?;
    } else {
        print_machines(&load, name);
        print_units(&load, options, name);
        for warning in warnings(&load, name) {
            output::eprint(&escape::cell(&warning));
        }
    }
    Ok(exit_code(
        !load.machines.is_empty() || load.errors.is_empty(),
    ))
}

fn print_machines(load: &Load, name: impl Fn(&str) -> String) {
    let row = |machine: &MachineLoad| {
        let disk = machine.fullest_disk();
        let free = disk.map(|disk| format!("{} on {}", disk.current.free_text(), disk.path));
        let is_short = disk.is_some_and(Disk::is_nearly_full);
        Row {
            cells: vec![
                name(&machine.machine_id),
                machine.cpu_text(),
                machine.memory_text(),
                free.unwrap_or_default(),
                pressure(machine.current),
            ],
            color: is_short.then_some(Color::Yellow),
        }
    };
    let mut rows = Vec::from_iter(load.machines.iter().map(row));
    // shorter names first, so that m2 precedes m10
    rows.sort_by_cached_key(|row| (row.cells[0].len(), row.cells[0].clone()));
    if !rows.is_empty() {
        terminal_table::print(&["MACHINE", "CPU", "MEMORY", "DISK FREE", "PRESSURE"], rows);
    }
}

fn print_units(load: &Load, options: &Options, name: impl Fn(&str) -> String) {
    let mut units = Vec::from_iter(load.units());
    if units.is_empty() {
        if load.errors.is_empty() {
            let kind = if options.units.is_empty() {
                ""
            } else {
                "such "
            };
            output::eprint(&format!("No {kind}unit has processes"));
        }
        return;
    }
    units.sort_by_key(|(_, unit)| (Reverse(options.sort.key(unit.current)), &unit.unit));
    let listed = if options.all { units.len() } else { LISTED };
    let row = |(machine, unit): &(&str, &UnitLoad)| Row {
        cells: vec![
            unit.unit.clone(),
            name(machine),
            unit.cpu_text(),
            unit.memory_text(),
            pressure(unit.current),
        ],
        color: unit.is_at_memory_limit().then_some(Color::Yellow),
    };
    output::write_stdout("\n");
    let rows = units.iter().take(listed).map(row).collect();
    terminal_table::print(&["UNIT", "MACHINE", "CPU", "MEMORY", "PRESSURE"], rows);
    if units.len() > listed {
        let more = units.len() - listed;
        output::eprint(&format!("and {more} more; --all lists them"));
    }
}

impl Order {
    /// The sort key of a unit. Memory breaks ties, as among the many idle units.
    fn key(self, figures: Figures) -> (u64, u64) {
        let figure = match self {
            // round to whole percent, so that all units that show 0% tie
            Order::Cpu => (u64::from(figures.cpu_millicores) + 5) / 10,
            Order::Memory => 0,
            Order::Pressure => figures.pressure.unwrap_or_default().highest().into(),
        };
        (figure, figures.memory_bytes)
    }
}

fn pressure(figures: Figures) -> String {
    let pressure = figures.pressure;
    pressure.map_or_else(String::new, |pressure| pressure.to_string())
}

fn warnings(load: &Load, name: impl Fn(&str) -> String) -> Vec<String> {
    let disks = load.nearly_full_disks().map(|(machine, disk)| {
        let (machine, room) = (name(machine), disk.room_text());
        format!("{} on {machine} is nearly full: {room}", disk.path)
    });
    let units = load.units().filter(|(_, unit)| unit.is_at_memory_limit());
    let units = units.map(|(machine, unit)| {
        let (machine, memory) = (name(machine), unit.memory_text());
        format!(
            "{} on {machine} is at its memory limit: {memory}",
            unit.unit
        )
    });
    let errors = load.errors.iter();
    let errors = errors.map(|(id, error)| format!("No figures from {}: {error}", name(id)));
    disks.chain(units).chain(errors).collect()
}
