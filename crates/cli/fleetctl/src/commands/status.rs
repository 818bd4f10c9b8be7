//! `fleetctl status NAME...`: shows whether applications work, or what `systemctl status` prints on the
//! machines of units.

use std::io::{IsTerminal, stdout};
use std::process::ExitCode;

use anyhow::{Context, bail};
use api_types::v1;
use api_types::v2::UnitReport;
use application::Meaning;
use clap::Args;
use client::{Client, ClientError, unit_file};
use model::escape;
use model::glob;
use model::requirements::ADDRESS;
use terminal::color::{self, Color};
use terminal::output;

use super::why;
use crate::args::{IgnoredBlocking, OutputFormat, SshPort};
use crate::connect::Connection;
use crate::machines::{self, MachineRef, machines_of_unit};
use crate::namespace::GivenName;
use crate::similar_units::unit_not_found;
use crate::unit_argument::{
    UnitArgument, find_arguments, instances_pattern, note_on_terminal, wider,
};
use crate::{application_status, remote, wait};

/// Show whether an application or a unit works
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Sets, processes, domains, units, or patterns such as 'web@*'
    units: Vec<String>,
    /// Show this set, even if a unit has the same name
    #[arg(long, value_name = "NAME", conflicts_with = "units")]
    set: Option<GivenName>,
    /// Output format; JSON describes a unit's whole service
    #[arg(short = 'o', long, value_enum, default_value = "text")]
    output: OutputFormat,
    /// The machine's SSH port.
    #[command(flatten)]
    port: SshPort,
    /// Show a unit only on this machine (name or ID prefix)
    #[arg(short = 'm', long, value_name = "MACHINE")]
    machine: Option<String>,
    /// Accepted for scripts; there is nothing to wait for.
    #[command(flatten)]
    blocking: IgnoredBlocking,
}

const HELP: &str = "\
For a set, a process or a domain, shows whether it works: what visitors get, its processes, its last
deployment and its data. For a fault, it names the first cause and the remedy. The exit code is 0 if
the state is \"working\", and otherwise 3. Without a name, a terminal gets a list of all sets.

For a unit, shows what `systemctl status` prints on its machines. The exit code is that of
systemctl: 0 for an active unit, 3 for an inactive one. Ends at the first unit that is not active,
unless a pattern is given.

Examples:
  fleetctl status
  fleetctl status shop.example.com
  fleetctl status --output json shop
  fleetctl status hello.service
  fleetctl status 'web@*'";

pub(crate) async fn run(cluster: &Connection, options: &Options) -> anyhow::Result<ExitCode> {
    let (client, format) = (&cluster.client, options.output);
    if let Some(set) = &options.set {
        let (catalog, target) = wider::find_set(client, set).await?;
        return Ok(application_status::show(client, catalog, target, format)
            .await?
            .into());
    }
    // as in fleet 1.0, a script whose list of units is empty gets nothing
    if options.units.is_empty() && (format == OutputFormat::Json || stdout().is_terminal()) {
        return application_status::list(client, format).await;
    }
    show_units(cluster, options).await
}

/// Shows the application that an argument stands for, and returns the exit code. `None` if the argument
/// names a unit, or nothing. With JSON, a unit stands for its service.
async fn show_application(
    client: &Client,
    argument: &UnitArgument,
    format: OutputFormat,
) -> anyhow::Result<Option<u8>> {
    let mut found = wider::find_target(client, argument).await;
    if !matches!(found, Ok(None)) {
        // a deployment may be about to create a unit with this name
        wait::until_deployed(client, std::slice::from_ref(argument)).await;
        if argument.has_valid_name() && client.unit(&argument.name).await?.is_some() {
            found = Ok(None);
        }
    }
    let (catalog, target) = match found? {
        Some(found) => found,
        None if format == OutputFormat::Text => return Ok(None),
        None => {
            let catalog = client.catalog().await.context("Error retrieving units")?;
            let Some(unit) = catalog
                .units()
                .find(|unit| unit.name.as_str() == argument.name)
            else {
                return Err(unit_not_found(client, &argument.name).await);
            };
            let target = catalog.target(Meaning::Service(unit.service.clone()));
            (catalog, target)
        }
    };
    application_status::show(client, catalog, target, format)
        .await
        .map(Some)
}

/// Shows units. As in fleet 1.0, ends at the first one that is not active, with the exit code of
/// systemctl. All applications, and all units that match a pattern, are shown.
async fn show_units(cluster: &Connection, options: &Options) -> anyhow::Result<ExitCode> {
    let client = &cluster.client;
    let machine_ids = match &options.machine {
        Some(machine) => vec![machines::find_live(client, machine).await?.id],
        None => Vec::new(),
    };
    let mut first_failure = 0;
    let mut is_first = true;
    let arguments = find_arguments(client, &options.units).await;
    note_on_terminal(client, &arguments).await;
    for argument in arguments {
        if let Some(exit_code) = show_application(client, &argument, options.output).await? {
            if first_failure == 0 {
                first_failure = exit_code;
            }
            continue;
        }
        // a template stands for its instances
        let instances = instances_pattern(&argument.name);
        let is_pattern = argument.is_pattern() || instances.is_some();
        let name = instances.unwrap_or(argument.name);
        for unit in find_units(client, &name, is_pattern).await? {
            let shown = show(cluster, options, &unit, &machine_ids, is_first).await;
            let exit_code = match shown {
                Err(error) if is_pattern => {
                    output::eprint(&format!("{error:#}"));
                    1
                }
                shown => shown?,
            };
            is_first = false;
            if exit_code != 0 && !is_pattern {
                return Ok(ExitCode::from(exit_code));
            }
            if first_failure == 0 {
                first_failure = exit_code;
            }
        }
    }
    Ok(ExitCode::from(first_failure))
}

/// Requests the loaded units that a name or a pattern stands for. If there are none, it asks again
/// after any deployment that is about to create them.
async fn find_units(
    client: &Client,
    name: &str,
    is_pattern: bool,
) -> anyhow::Result<Vec<v1::Unit>> {
    let find = async || {
        if is_pattern {
            matching_units(client, name).await
        } else {
            Ok(vec![loaded_unit(client, name).await?])
        }
    };
    let units = find().await;
    // every error but a failed request means that the unit is missing or not loaded
    let is_missing = units
        .as_ref()
        .is_err_and(|error| !error.is::<ClientError>());
    if !is_missing {
        return units;
    }
    wait::until_deployed(client, &[UnitArgument::new(client.namespace(), name)]).await;
    find().await
}

/// Shows a unit on all its machines. Returns the first exit code of systemctl that is not 0.
async fn show(
    cluster: &Connection,
    options: &Options,
    unit: &v1::Unit,
    machine_ids: &[String],
    is_first: bool,
) -> anyhow::Result<u8> {
    let machines = machines_of_unit(&cluster.client, unit, machine_ids).await?;
    if machines.is_empty() {
        return report_no_machine(unit);
    }
    let mut first_failure = 0;
    for (index, machine) in machines.iter().enumerate() {
        if !is_first || index > 0 {
            output::print("\n");
        }
        if machines.len() > 1 {
            output::eprint(&format!("{} on {machine}:", unit.name));
        }
        let exit_code = show_on(cluster, options, &unit.name, machine).await?;
        // fleet 1.0 does not connect to the machines of a global unit, and exits with 0
        let is_unreachable = exit_code == remote::SSH_FAILED && is_global(unit);
        if first_failure == 0 && !is_unreachable {
            first_failure = exit_code;
        }
    }
    show_addresses(&cluster.client, unit).await;
    Ok(first_failure)
}

/// Says which machine has the addresses of a unit, which systemctl does not know.
async fn show_addresses(client: &Client, unit: &v1::Unit) {
    if unit.options.iter().any(|option| option.name == ADDRESS)
        && let Ok(Some(explanation)) = client.explain(&unit.name).await
    {
        for address in &explanation.status.addresses {
            output::eprint(&why::describe_address(address, &explanation.status, false));
        }
    }
}

/// Shows a unit on one machine: with the API, or over SSH if the server cannot ask the machine.
async fn show_on(
    cluster: &Connection,
    options: &Options,
    unit: &str,
    machine: &MachineRef,
) -> anyhow::Result<u8> {
    let Connection { client, ssh } = cluster;
    // The report has no colors, and `print` adds them: the escape sequences of systemctl could not
    // be told from those in a unit's own texts.
    match client.unit_report(unit, &machine.id).await {
        Ok(report) => {
            print(&report);
            Ok(report.exit_code)
        }
        Err(error) if error.is_unsupported() => {
            let command_line = ["systemctl", "status", "-l", "--", unit];
            let (port, terminal) = (options.port.ssh_port, remote::has_terminal());
            remote::run(ssh, machine, port, &command_line, terminal).await
        }
        Err(error) => {
            // the machine may be lost
            if let Ok(Some(explanation)) = client.explain(unit).await {
                let placement = why::placement(&explanation.status, false);
                output::eprint(&format!("Last known state: {placement}"));
            }
            Err(error).with_context(|| format!("Unable to show {unit}"))
        }
    }
}

fn print(report: &UnitReport) {
    let text = escape::text(&report.stdout);
    if color::is_enabled() {
        output::write_bytes(with_colors(&text).as_bytes());
    } else {
        output::write_bytes(text.as_bytes());
    }
    output::eprint(&report.stderr);
}

/// Colors the state of the unit as systemctl does: the mark before its name, and `active (running)`.
fn with_colors(text: &str) -> String {
    const ACTIVE: &str = "Active: ";
    let state = text
        .lines()
        .find_map(|line| line.trim_start().strip_prefix(ACTIVE));
    let state = state.map(|state| state.split_inclusive(')').next().unwrap_or(state));
    let color = match state.and_then(|state| state.split(' ').next()) {
        Some("active" | "reloading") => Color::Green,
        Some("failed") => Color::Red,
        _ => return text.to_owned(),
    };
    let state = state.unwrap_or_default();
    let (mark, rest) = text.split_at(text.find(' ').unwrap_or(0));
    let colored = format!("{ACTIVE}{}", color.paint(state));
    color.paint(mark) + &rest.replacen(&format!("{ACTIVE}{state}"), &colored, 1)
}

/// Reports a unit without a machine. A global unit may have none, which is not an error: scripts
/// for fleet 1.0 expect exit code 0.
fn report_no_machine(unit: &v1::Unit) -> anyhow::Result<u8> {
    if !is_global(unit) {
        bail!("Unit {} does not appear to be loaded.", unit.name);
    }
    output::eprint(&format!("No machine reports global unit {}", unit.name));
    Ok(0)
}

/// Requests a unit, which must be loaded.
async fn loaded_unit(client: &Client, name: &str) -> anyhow::Result<v1::Unit> {
    let Some(unit) = client.unit(name).await.context("Error retrieving unit")? else {
        return Err(unit_not_found(client, name).await);
    };
    if unit.desired_state == "inactive" && !is_global(&unit) {
        bail!("Unit {name} does not appear to be loaded.");
    }
    Ok(unit)
}

/// Requests the loaded units that match a pattern.
async fn matching_units(client: &Client, pattern: &str) -> anyhow::Result<Vec<v1::Unit>> {
    let mut units = client.units().await.context("Error retrieving units")?;
    units.retain(|unit| unit.desired_state != "inactive" && glob::matches(pattern, &unit.name));
    if units.is_empty() {
        bail!("No loaded unit matches {pattern}")
    } else {
        Ok(units)
    }
}

fn is_global(unit: &v1::Unit) -> bool {
    unit_file(unit).is_ok_and(|file| client::is_global(&unit.name, &file))
}

#[cfg(test)]
mod tests {
    use super::with_colors;

    #[test]
    fn only_the_state_is_colored() {
        let text = "● a.service - Active: failed (x)\n     Active: active (running) since\n";
        let colored = "\x1b[1;32m●\x1b[0m a.service - Active: failed (x)\n     \
                       Active: \x1b[1;32mactive (running)\x1b[0m since\n";
        assert_eq!(with_colors(text), colored);
        assert_eq!(with_colors("○ a.service\n"), "○ a.service\n");
    }
}
