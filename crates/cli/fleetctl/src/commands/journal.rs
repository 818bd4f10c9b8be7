//! `fleetctl journal UNIT...`: prints the journals of units from all machines.

mod over_ssh;
mod printer;

use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail};
use api_types::v1;
use api_types::v2::JournalRequest;
use clap::Args;
use client::{Client, JournalItem, Watch};
use terminal::{format, output};
use unitfile::UnitName;

use crate::args::{SshPort, values};
use crate::connect::Connection;
use crate::journal_format::JournalMode;
use crate::machines;
use crate::namespace::GivenName;
use crate::similar_units::unit_not_found;
use crate::unit_argument::{UnitArgument, find_arguments, wider};
use printer::Printer;

/// Show the journal of applications or units, from all machines
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Sets, processes, domains, units, or patterns such as 'web@*'
    units: Vec<String>,
    /// The same as an argument, as in journalctl; can be repeated
    #[arg(short = 'u', long, value_name = "NAME", conflicts_with = "domain")]
    unit: Vec<String>,
    /// Show this set, even if a unit has the same name
    #[arg(long, value_name = "NAME", conflicts_with = "domain")]
    set: Option<GivenName>,
    /// Show the access log of a host name, by default of the last hour, in place of units
    #[arg(long, value_name = "HOST", conflicts_with = "units")]
    domain: Option<String>,
    /// Number of past entries to show, or "all" [default: 10; all with --since, --until or --grep]
    #[arg(short = 'n', long, value_name = "N", value_parser = values::line_count)]
    lines: Option<String>,
    /// Continue to print new entries
    #[arg(short = 'f', long, alias = "f", conflicts_with = "until")]
    follow: bool,
    /// Show the newest entries first
    #[arg(short = 'r', long, conflicts_with = "follow")]
    reverse: bool,
    /// Show the last 1000 entries
    #[arg(short = 'e', long)]
    pager_end: bool,
    /// Show times in UTC
    #[arg(long)]
    utc: bool,
    /// Show only entries since a time: 2h, '1 hour ago', yesterday, 10:00, or a date
    #[arg(short = 'S', long, value_name = "TIME|DATE", allow_hyphen_values = true, value_parser = values::local_time)]
    since: Option<u64>,
    /// Show only entries until a time or date
    #[arg(short = 'U', long, value_name = "TIME|DATE", allow_hyphen_values = true, value_parser = values::local_time)]
    until: Option<u64>,
    /// Show only entries whose message matches this regular expression
    #[arg(short = 'g', long, value_name = "PATTERN")]
    grep: Option<String>,
    /// Show only entries of this priority or a higher one, e.g. err, or in a range, e.g. 3..5
    #[arg(short = 'p', long, value_name = "PRIORITY", value_parser = JournalRequest::parse_priority)]
    priority: Option<String>,
    /// Show only the journal of this machine; can be repeated
    #[arg(short = 'm', long, value_name = "MACHINE")]
    machine: Vec<String>,
    /// Output mode, as in journalctl
    #[arg(
        short = 'o',
        long,
        value_name = "MODE",
        default_value = "short",
        value_enum
    )]
    output: JournalMode,
    /// Run journalctl with sudo, if the server is so old that SSH is needed
    #[arg(long)]
    sudo: bool,
    /// The machine's SSH port.
    #[command(flatten)]
    port: SshPort,
    /// Accepted for the users of journalctl.
    #[command(flatten)]
    habits: Habits,
}

/// Options of journalctl that make no difference here.
#[derive(Debug, Args)]
struct Habits {
    #[arg(short = 'x', long, hide = true)]
    catalog: bool,
    #[arg(short = 'l', long, short_alias = 'a', alias = "all", hide = true)]
    full: bool,
    #[arg(long, short = 'q', alias = "quiet", hide = true)]
    no_pager: bool,
}

const HELP: &str = "\
Shows the entries of all machines, ordered by time. Dates are in local time. A pattern in lower case
also matches upper case; if no entry matches it, the exit code is 1.

Examples:
  fleetctl journal hello.service
  fleetctl journal shop --since yesterday      all units of an application
  fleetctl journal --follow 'web@*' db         follow several units
  fleetctl journal -g timeout web@             lines of all instances that mention a timeout
  fleetctl journal --since 1h -o json web@1    the last hour as JSON
  fleetctl journal -f --domain example.com     requests at all fronts";

/// Number of past entries without `--lines`, `--since`, `--until` and `--grep`.
const DEFAULT_LINES: u64 = 10;

/// Number of past entries with `--pager-end`, as in journalctl.
const END_LINES: u64 = 1000;

/// How far back an access log is read by default. Each machine must search all requests of that time.
const ACCESS_LOG_TIME: Duration = Duration::from_secs(3600);

pub(crate) async fn run(cluster: &Connection, options: &Options) -> anyhow::Result<ExitCode> {
    let client = &cluster.client;
    let mut texts = [&options.units[..], &options.unit[..]].concat();
    if let Some(set) = &options.set {
        texts.extend(wider::patterns(&wider::find_set(client, set).await?.1));
    }
    let arguments = find_arguments(client, &texts).await;
    let arguments = wider::widen_to_patterns(client, arguments).await?;
    let several_units = arguments.len() > 1 || arguments.iter().any(UnitArgument::is_pattern);
    let names: Vec<String> = arguments
        .into_iter()
        .map(|argument| argument.name)
        .collect();
    if names.is_empty() && options.domain.is_none() {
        bail!("One unit file must be provided.");
    }
    let stopped_unit = check_units(client, &names).await?;
    let request = request(client, options, names.clone()).await?;
    let (machine_ids, has_filter) = (request.machines.clone(), request.has_filter());
    let mut stream = match client.journal(request).await {
        Ok(stream) => stream,
        Err(error) if error.is_unsupported() => {
            return over_ssh::run(cluster, options, &names, &machine_ids).await;
        }
        Err(error) => return Err(error).context("Unable to read the journal"),
    };
    let stopped_unit = stopped_unit.filter(|_| !has_filter);
    let mut printer = Printer::new(options, last_lines(options), several_units);
    let is_complete = print(&mut stream, &mut printer, stopped_unit.as_deref()).await?;
    if let Some(host) = options.domain.as_ref().filter(|_| !printer.has_entries()) {
        output::eprint(&format!(
            "No requests logged for {host}; \"fleetctl cluster front set {host} --access-log yes\" turns its log on"
        ));
    }
    let may_be_empty = is_complete && options.grep.is_none();
    Ok(super::exit_code(may_be_empty || printer.has_entries()))
}

/// Checks that all units exist. Patterns are not checked. If the only unit is not scheduled,
/// returns its name.
async fn check_units(client: &Client, names: &[String]) -> anyhow::Result<Option<String>> {
    let mut stopped = None;
    let is_unit = |name: &&String| UnitName::parse(name).is_ok_and(|name| !name.is_template());
    for name in names.iter().filter(is_unit) {
        let unit = find_unit(client, name).await?;
        if names.len() == 1 && unit.desired_state == "inactive" {
            stopped = Some(name.clone());
        }
    }
    Ok(stopped)
}

async fn find_unit(client: &Client, name: &str) -> anyhow::Result<v1::Unit> {
    let found = client.unit(name).await;
    match found.with_context(|| format!("Error retrieving unit {name}"))? {
        Some(unit) => Ok(unit),
        None => Err(unit_not_found(client, name).await),
    }
}

async fn request(
    client: &Client,
    options: &Options,
    units: Vec<String>,
) -> anyhow::Result<JournalRequest> {
    let mut machines = Vec::with_capacity(options.machine.len());
    for machine in &options.machine {
        machines.push(machines::find_known(client, machine).await?.id);
    }
    Ok(JournalRequest {
        units,
        machines,
        domain: options.domain.as_deref().unwrap_or_default().to_lowercase(),
        since: options.since.or_else(|| {
            let is_open_ended = options.domain.is_some() && options.until.is_none();
            is_open_ended.then(|| os::time::unix_millis(SystemTime::now() - ACCESS_LOG_TIME))
        }),
        until: options.until,
        // The API cannot combine `lines` with `until`, `grep` or `domain`, and needs at least one
        // line. `Printer` drops the surplus entries.
        lines: last_lines(options)
            .filter(|_| {
                options.until.is_none() && options.grep.is_none() && options.domain.is_none()
            })
            .map(|lines| lines.max(1)),
        grep: options.grep.clone().unwrap_or_default(),
        priority: options.priority.clone().unwrap_or_default(),
        follow: options.follow,
        fields: options.output.fields(),
        ..JournalRequest::default()
    })
}

/// The number of past entries to print; all if `None`.
fn last_lines(options: &Options) -> Option<u64> {
    match options.lines.as_deref() {
        Some(lines) => lines.parse().ok(),
        None if options.pager_end => Some(END_LINES),
        None if options.since.is_some() || options.until.is_some() => None,
        None if options.grep.is_some() && !options.follow => None,
        None => Some(DEFAULT_LINES),
    }
}

/// Prints a journal until it ends or stdout is closed. Returns whether every machine answered.
///
/// `stopped_unit` is the only requested unit, if it is not scheduled. An empty journal is then an
/// error.
async fn print(
    stream: &mut Watch<JournalItem>,
    printer: &mut Printer,
    stopped_unit: Option<&str>,
) -> anyhow::Result<bool> {
    let mut is_complete = true;
    let failed = "Unable to read the journal";
    while let Some(item) = stream.next_item().await.context(failed)? {
        let is_open = match item {
            JournalItem::Entry(line) => printer.add(line),
            JournalItem::Missing { machine_id, error } => {
                let machine = format::short_machine(&machine_id);
                output::eprint(&format!("No journal from machine {machine}: {error}"));
                is_complete = false;
                true
            }
            JournalItem::Idle => match stopped_unit {
                // the message of fleet 1.0
                Some(name) if !printer.has_entries() => {
                    bail!("Unit {name} does not appear to be running.")
                }
                _ => printer.finish_past(),
            },
        };
        if !is_open {
            return Ok(is_complete);
        }
    }
    printer.finish();
    Ok(is_complete)
}
