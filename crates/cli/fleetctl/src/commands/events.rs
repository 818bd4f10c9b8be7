//! `fleetctl events [UNIT|MACHINE...]`: shows what happened to units and machines.

use std::process::ExitCode;

use anyhow::Context as _;
use api_types::v2::{Event, MachineSummary};
use application::Target;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use client::Client;
use model::event::EventKind;
use terminal::format::{machine_id, or_dash, unit_count, with_names};
use terminal::output;

use crate::args::{OutputFormat, TableOptions, values};
use crate::listing::{Column, Listing};
use crate::machines::has_name;
use crate::timestamp;
use crate::unit_argument::{UnitArgument, parse_arguments, possible_names, wider};

/// Show events of units and machines
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Show only events of these units (names or patterns) and machines (names or ID prefixes)
    #[arg(value_name = "UNIT|MACHINE")]
    units_or_machines: Vec<String>,
    /// Number of past events to show, or "all"
    #[arg(short = 'n', long, value_name = "N", default_value = "50", value_parser = values::line_count)]
    lines: String,
    /// Show only events of the last 10min, 2h, 1d, or since a date (UTC)
    #[arg(long, value_name = "TIME|DATE", value_parser = values::utc_time)]
    since: Option<u64>,
    /// Show only events of these kinds (comma-separated)
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = kinds(), hide_possible_values = true)]
    kind: Vec<EventKind>,
    /// Continue to print new events
    #[arg(short = 'f', long, alias = "f")]
    follow: bool,
    /// Comma-separated columns
    #[arg(long, default_value = "time,kind,unit,machine,reason")]
    fields: String,
    /// Table format.
    #[command(flatten)]
    table: TableOptions,
}

/// Parses the kind of an event. Shell completions offer all kinds.
fn kinds() -> impl TypedValueParser<Value = EventKind> {
    let names = EventKind::ALL.map(EventKind::as_str);
    PossibleValuesParser::new(names).try_map(|name| name.parse::<EventKind>())
}

const HELP: &str = "\
The cluster keeps the last 2,000 events, also of deleted units and forgotten machines.

Fields: time, kind, unit, machine, reason
Kinds: scheduled, updated, moved, unscheduled, machine-joined, machine-lost, machine-leaving,
machine-returned, machine-forgotten, machine-unstable, machine-stable, mass-failure,
mass-failure-over, drained, returning, reboot-started, reboot-finished, reboot-failed,
leader-elected, rollout-started, rollout-finished, rollout-failed, rollout-restored,
deployment-started, deployment-paused, deployment-finished, deployment-failed, started, exited,
stopped, restarted, unhealthy, ready, paused, resumed, skipped, failed, pending, address-added,
address-lost, data-left-behind, volume-changed, volume-copy-failed, other-writers, backed-up,
backup-failed, adopted, machine-fenced, fence-failed, requested, cordoned, draining, uncordoned,
ca-replacing, ca-replaced, records-restored
Dates: 2026-11-28, '2026-11-28 10:00', 2026-11-28T10:00:00Z (UTC by default)

Examples:
  fleetctl events                              the last 50 events
  fleetctl events --since 1h 'web@*' 113f16a7  events of some units and a machine
  fleetctl events --kind failed,moved --since 2026-11-28
  fleetctl events -f hello.service             follow the events of a unit";

const COLUMNS: [Column<Event>; 5] = [
    ("time", |event, full| timestamp::format(event.time, full)),
    ("kind", |event, _| or_dash(&event.kind.to_string())),
    ("unit", |event, _| unit(event)),
    ("machine", machine),
    ("reason", reason),
];

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let failed = "Error retrieving events";
    let mut listing = Listing::new(&COLUMNS, &options.table).select(&options.fields)?;
    let mut print = |events: &[Event]| match options.table.output {
        OutputFormat::Json => output::write_stdout(&json_lines(events)),
        OutputFormat::Text => listing.print(events),
    };
    // names are optional: events of forgotten machines have only IDs
    let machines = if options.units_or_machines.is_empty() {
        Vec::new()
    } else {
        client.machine_summaries().await.unwrap_or_default()
    };
    let mut query = query(client, options, &machines);
    query.extend(
        wider_names(client, options, &machines)
            .await?
            .into_iter()
            .map(|it| ("unit", it)),
    );
    if options.follow {
        let mut stream = client.follow_events(query).await.context(failed)?;
        while print(&stream.next().await.context(failed)?) {}
        return Ok(ExitCode::SUCCESS);
    }
    let events = client.events(&query).await.context(failed)?;
    if events.is_empty() && options.lines != "0" {
        output::eprint(&no_events(options));
    }
    print(&events);
    Ok(ExitCode::SUCCESS)
}

/// Returns the units of the sets, processes and domains among the arguments. A machine keeps its name,
/// and so does a destroyed unit that has events.
async fn wider_names(
    client: &Client,
    options: &Options,
    machines: &[MachineSummary],
) -> anyhow::Result<Vec<String>> {
    let mut typed = parse_arguments(client.namespace(), &options.units_or_machines);
    let is_machine = |it: &UnitArgument| machines.iter().any(|other| has_name(other, &it.text));
    typed.retain(|argument| wider::may_widen_list() && !is_machine(argument));
    let select = async |argument: &UnitArgument, target: &Target| {
        let query = [("unit", argument.name.clone()), ("lines", "1".to_owned())];
        let has_events = argument.has_valid_name() && !client.events(&query).await?.is_empty();
        Ok(if has_events {
            Vec::new()
        } else {
            wider::patterns(target)
        })
    };
    let mut widened = wider::widen(client, typed.clone(), select).await?;
    widened.retain(|argument| !typed.contains(argument));
    Ok(widened.into_iter().map(|argument| argument.name).collect())
}

fn json_lines(events: &[Event]) -> String {
    let lines = events
        .iter()
        .filter_map(|event| serde_json::to_string(event).ok());
    lines.map(|line| line + "\n").collect()
}

/// The query parameters of the API. An argument may be the name of a unit or a machine, or a prefix
/// of a machine ID. The cluster may no longer have either, so all are queried.
fn query(
    client: &Client,
    options: &Options,
    machines: &[MachineSummary],
) -> Vec<(&'static str, String)> {
    let mut query = Vec::new();
    if options.lines != "all" {
        query.push(("lines", options.lines.clone()));
    }
    if let Some(since) = options.since {
        query.push(("since", since.to_string()));
    }
    for kind in &options.kind {
        query.push(("kind", kind.to_string()));
    }
    query.extend(
        client
            .namespace()
            .get()
            .map(|namespace| ("namespace", namespace.to_string())),
    );
    for argument in &options.units_or_machines {
        // machine IDs may be given as lists show them: `1f8dd964...`
        let shortened_id = argument.strip_suffix("...");
        if shortened_id.is_none() {
            let names = possible_names(client, argument).into_iter();
            query.extend(names.map(|name| ("unit", name)));
        }
        let id = shortened_id.unwrap_or(argument);
        let named = machines
            .iter()
            .filter(|machine| has_name(machine, argument));
        query.extend(named.map(|machine| ("machine", machine.machine_id.clone())));
        if !id.is_empty() && !id.contains(['.', '@', '/', '*', '?', '[']) {
            query.push(("machine", id.to_owned()));
        }
    }
    query
}

fn no_events(options: &Options) -> String {
    let mut message = "No events".to_owned();
    if !options.units_or_machines.is_empty() {
        message += &format!(" for {}", options.units_or_machines.join(" or "));
    }
    if !options.kind.is_empty() {
        let kinds: Vec<&str> = options.kind.iter().map(|kind| kind.as_str()).collect();
        message += &format!(" of kind {}", kinds.join(" or "));
    }
    if options.since.is_some() {
        message += " in that period";
    }
    message
}

fn unit(event: &Event) -> String {
    let is_summary = event.unit.is_empty() && !event.is_about_machines();
    match event.count {
        1 if event.kind == EventKind::Adopted => unit_count(1),
        count if count > 1 && is_summary => unit_count(count),
        _ => or_dash(&event.unit),
    }
}

fn machine(event: &Event, full: bool) -> String {
    match event.machine_id.as_str() {
        "" if event.is_about_machines() => format!("{} machines", event.count),

        id => machine_id(id, full),
    }
}

fn reason(event: &Event, full: bool) -> String {
    let reason = with_names(&event.reason, full);
    match event.from_machine_id.as_str() {
        "" => or_dash(&reason),
        from => format!("from {}: {reason}", machine_id(from, full)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_lists_all_kinds_of_events() {
        let (_, rest) = HELP.split_once("Kinds: ").unwrap_or_default();
        let (kinds, _) = rest.split_once("\nDates").unwrap_or_default();
        let listed: Vec<&str> = kinds
            .split([',', '\n', ' '])
            .filter(|word| !word.is_empty())
            .collect();
        assert_eq!(listed, EventKind::ALL.map(EventKind::as_str));
    }
}
