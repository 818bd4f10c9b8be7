//! The load of machines and units, as a part of their views.

use std::cmp::Reverse;

use api_types::v2::{Figures, Load, MachineLoad, Pressure, Sample, UnitLoad};
use maud::{Markup, html};
use model::EventKind;
use model::resources::format_size;

use crate::Visit;
use crate::error::Result;
use crate::graph::{self, Graph, Line, Mark};
use crate::links::unit_link;
use crate::machine_index::MachineIndex;
use crate::paging::more;
use crate::widgets::{Health, excerpt, table};

/// How many of the busiest units are listed.
const LISTED: usize = 10;
/// The pressure from which a machine's summary shows it. Pressure is the percentage of time in
/// which tasks wait for a processor, memory or disks.
const NOTABLE_PRESSURE: u8 = 10;
/// The use, in percent, from which the summary highlights a figure.
const HIGH_USE: u64 = 90;
/// How many of the latest events the graphs mark.
const MARKS: usize = 50;

/// One percent of a processor.
const MILLICORES_PER_PERCENT: u64 = 10;

/// Marks for the losses of machines, which shift the load, and for events of `other` kinds.
pub(crate) async fn marks(
    visit: &Visit,
    machines: &MachineIndex,
    other: &[EventKind],
) -> Result<Vec<Mark>> {
    let kinds = other.iter().chain(&[EventKind::MachineLost]);
    let mut query = Vec::from_iter(kinds.map(|kind| ("kind", kind.as_str().to_owned())));
    query.push(("lines", MARKS.to_string()));
    let events = visit.client.events(&query).await?;
    Ok(Vec::from_iter(events.into_iter().map(|event| Mark {
        time: event.time / 1000,
        text: match event.kind.known() {
            Some(EventKind::MachineLost) if event.count > 1 => {
                format!("{} machines lost", event.count)
            }
            Some(EventKind::MachineLost) => {
                format!("Machine {} lost", machines.name(&event.machine_id))
            }
            _ => event.reason,
        },
    })))
}

/// The graphs of a machine, and its busiest units.
pub(crate) fn of_machine(load: &Load, marks: &[Mark], machines: &MachineIndex, now: u64) -> Markup {
    let graphs = Vec::from_iter(load.machines.iter().flat_map(machine_graphs));
    let units = load.units().map(|(_, unit)| ("", unit));
    section(load, &graph::draw(&graphs, marks, now), units, machines)
}

/// Graphs with a line for each unit, and the busiest of these units.
pub(crate) fn of_units(load: &Load, marks: &[Mark], machines: &MachineIndex, now: u64) -> Markup {
    if load.units().next().is_none() && load.errors.is_empty() {
        return html! {};
    }
    let graphs = graph::draw(&unit_graphs(load, machines), marks, now);
    let has_several = load.units().nth(1).is_some();
    section(
        load,
        &graphs,
        load.units().filter(|_| has_several),
        machines,
    )
}

fn section<'a>(
    load: &Load,
    graphs: &Markup,
    units: impl Iterator<Item = (&'a str, &'a UnitLoad)>,
    machines: &MachineIndex,
) -> Markup {
    let mut units = Vec::from_iter(units);
    // busiest first: by whole percents of a processor, and then by memory
    units.sort_by_key(|(_, unit)| {
        Reverse((unit.current.cpu_millicores / 10, unit.current.memory_bytes))
    });
    let rows = units.iter().take(LISTED).map(|(machine, unit)| {
        let pressure = unit.current.pressure.filter(|it| it.highest() > 0);
        [
            unit_link(&unit.unit),
            machines.link(machine),
            html! { span data-label="processor" { (unit.cpu_text()) } },
            html! { span data-label="memory" { (unit.memory_text()) } @if unit.is_at_memory_limit() { " " (Health::Warning.badge("at its limit")) } },
            html! { @if let Some(pressure) = pressure { "waits: " (pressure) } },
        ]
    });
    html! {
        section #load {
            h2 { "Load" }
            @for (machine, error) in &load.errors { p.muted { "No figures from " (machines.link(machine)) ": " (excerpt(error)) } }
            (graphs)
            (table(["Unit", "Machine", "Processor", "Memory", "Pressure"], rows, ""))
            (more(units.len(), LISTED, None))
        }
    }
}

/// The figures of a machine in one line.
pub(crate) fn summary(machine: &MachineLoad) -> Markup {
    let pressure = machine.current.pressure;
    let figure = |name, percent| {
        let text = format!("{name} {percent}%");
        html! { @if percent >= HIGH_USE { (Health::Warning.badge(&text)) } @else { (text) } }
    };
    html! {
        (figure("processor", machine.cpu_percent())) " · " (figure("memory", machine.memory_percent()))
        @if let Some(disk) = machine.fullest_disk() { " · " (figure("disk", disk.current.used_percent())) }
        @if let Some(it) = pressure.filter(|it| it.highest() >= NOTABLE_PRESSURE) { br; "pressure: " (it) }
    }
}

fn machine_graphs(machine: &MachineLoad) -> Vec<Graph> {
    let sources = [Source {
        name: String::new(),
        current: machine.current,
        history: &machine.history,
    }];
    let processors = u64::from(machine.processors.max(1));
    let cpu =
        |it: Figures| Some(u64::from(it.cpu_millicores) / MILLICORES_PER_PERCENT / processors);
    let mut graphs = vec![
        Graph {
            current: machine.cpu_text(),
            ..percentages("Processor", &sources, cpu)
        },
        memory(&sources, machine.memory_text(), machine.memory_total_bytes),
    ];
    graphs.extend(machine.disks.iter().map(|disk| Graph {
        title: format!("{} ({})", disk.title(), disk.room_text()),
        current: format!("{}% full", disk.current.used_percent()),
        lines: vec![line("", &disk.history, disk.current, |usage| {
            Some(usage.used_percent())
        })],
        top: 100,
        format: |percent| format!("{percent}%"),
    }));
    graphs.extend(pressure_graphs(&sources));
    graphs
}

fn unit_graphs(load: &Load, machines: &MachineIndex) -> Vec<Graph> {
    let units = || load.units().map(|(_, unit)| unit);
    let Some(largest) = units().max_by_key(|unit| unit.current.memory_bytes) else {
        return Vec::new();
    };
    let sources = Vec::from_iter(load.units().map(|(machine, unit)| Source {
        name: format!("{} on {}", unit.unit, machines.name(machine)),
        current: unit.current,
        history: &unit.history,
    }));
    let cpu = |it: Figures| {
        Some((u64::from(it.cpu_millicores) + MILLICORES_PER_PERCENT / 2) / MILLICORES_PER_PERCENT)
    };
    let limit = largest.memory_limit.map(|limit| limit.bytes);
    // without a limit, scale the graph to one and a half times the present use
    let top = limit.unwrap_or(largest.current.memory_bytes.saturating_mul(3) / 2);
    let mut graphs = vec![
        percentages("Processor", &sources, cpu),
        memory(&sources, largest.memory_text(), top),
    ];
    graphs.extend(pressure_graphs(&sources));
    if sources.len() > 1 {
        for graph in &mut graphs {
            graph.current.insert_str(0, "now up to ");
        }
    }
    graphs
}

/// A machine or a unit.
struct Source<'a> {
    name: String,
    current: Figures,
    history: &'a [Sample<Figures>],
}

fn pressure_graphs(sources: &[Source<'_>]) -> [Graph; 3] {
    let graph = |title, wait: fn(Pressure) -> u8| {
        percentages(title, sources, |it| Some(wait(it.pressure?).into()))
    };
    [
        graph("Waiting for a processor", |it| it.cpu),
        graph("Waiting for memory", |it| it.memory),
        graph("Waiting for disks", |it| it.io),
    ]
}

fn percentages(
    title: &str,
    sources: &[Source<'_>],
    figure: impl Fn(Figures) -> Option<u64>,
) -> Graph {
    let format = |percent| format!("{percent}%");
    let highest = sources.iter().filter_map(|it| figure(it.current)).max();
    Graph {
        title: title.to_owned(),
        current: format(highest.unwrap_or(0)),
        lines: lines(sources, figure),
        top: 100,
        format,
    }
}

fn memory(sources: &[Source<'_>], current: String, top: u64) -> Graph {
    Graph {
        title: "Memory".to_owned(),
        current,
        lines: lines(sources, |it| Some(it.memory_bytes)),
        top,
        format: format_size,
    }
}

fn lines(sources: &[Source<'_>], figure: impl Fn(Figures) -> Option<u64>) -> Vec<Line> {
    let line = |it: &Source<'_>| line(&it.name, it.history, it.current, &figure);
    sources.iter().map(line).collect()
}

fn line<T: Copy>(
    name: &str,
    history: &[Sample<T>],
    current: T,
    figure: impl Fn(T) -> Option<u64>,
) -> Line {
    let sample = |sample: &Sample<T>| {
        let (time, value) = (sample.time, figure(sample.value)?);
        Some(Sample { time, value })
    };
    Line {
        name: name.to_owned(),
        samples: history.iter().filter_map(sample).collect(),
        current: figure(current),
    }
}
