//! `fleetctl import`: imports the units of another cluster, of an export, or of the machines.

use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, bail};
use api_types::v1;
use api_types::v2::Proposal;
use api_types::v2::PutUnits;
use api_types::warning::WarningKind;
use clap::{Args, ValueEnum};
use client::Client;
use local_units::files::LocalTrees;
use model::DesiredState;
use terminal::{output, table, warnings};

use super::exit_code;
use crate::args::GlobalOptions;
use crate::connect::{self, Connection};
use crate::orphans;
use crate::server_selection::Servers;
use crate::transfer::{Effect, ImportCandidate, PlannedImport, export_dir, export_files, plan};
use crate::unit_argument::{is_selected, parse_arguments};

/// Import the units of another cluster or of an export
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// API endpoint of the cluster to import from
    #[arg(long, value_name = "URL")]
    from: Option<String>,
    /// Restore units that machines run but the cluster's store has lost
    #[arg(long, conflicts_with = "from")]
    from_machines: bool,
    /// Export directory (without --from and --from-machines), then units [default: all]
    #[arg(value_name = "DIR] [UNIT")]
    arguments: Vec<String>,
    /// Show what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Replace the unit files and desired states of existing units
    #[arg(long)]
    replace: bool,
    /// Desired state of new units
    #[arg(long, value_name = "STATE", value_enum, default_value = "keep")]
    state: NewState,
}

/// Desired state of units that an import creates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum NewState {
    /// The state at the source.
    Keep,
    /// Not scheduled.
    Inactive,
    /// Scheduled, not started.
    Loaded,
    /// Started.
    Launched,
}

const HELP: &str = "\
Existing units keep their unit files and desired states unless --replace is given, so importing the
same units again changes nothing. The exit code is 1 if a unit is skipped.

Examples:
  fleetctl import --from http://10.0.0.1:49153 --dry-run
  fleetctl import --from http://10.0.0.1:49153 --state inactive 'web@*.service'
  fleetctl import backup";

pub(crate) async fn run(global: &GlobalOptions, options: &Options) -> anyhow::Result<ExitCode> {
    let cluster = connect::connect(global).await?;
    let (candidates, files) = candidates(global, &cluster, options).await?;
    if options.from_machines && candidates.is_empty() {
        output::print("No orphaned units");
        return Ok(ExitCode::SUCCESS);
    }
    let existing = cluster
        .client
        .units()
        .await
        .context("Error retrieving list of units from repository")?;
    let new_state = match options.state {
        NewState::Keep => None,
        NewState::Inactive => Some(DesiredState::Inactive),
        NewState::Loaded => Some(DesiredState::Loaded),
        NewState::Launched => Some(DesiredState::Launched),
    };
    let planned = plan(&candidates, &existing, options.replace, new_state);
    let row = |import: &PlannedImport| [import.name.clone(), import.action.clone()];
    output::print(&table::with_header(
        ["UNIT", "ACTION"],
        planned.iter().map(row),
    ));
    warn_of_misread_options(&candidates);
    let (all, mut units, mut skipped) = (planned.len(), Vec::new(), 0);
    for unit in planned {
        match unit.effect {
            Effect::Change(request) => units.push(request),
            Effect::Skip => skipped += 1,
            Effect::None => {}
        }
    }
    let unchanged = all - skipped - units.len();
    let report = |skipped: usize, imported: &str| {
        let changed = (all - unchanged).saturating_sub(skipped);
        output::eprint(&format!(
            "{changed} of {all} units {imported}, {unchanged} unchanged, {skipped} skipped"
        ));
        exit_code(skipped == 0)
    };
    if options.dry_run {
        crate::proposal::warn(
            &cluster.client,
            &Proposal {
                units,
                ..Proposal::default()
            },
        )
        .await?;
        return Ok(report(skipped, "would be imported"));
    }
    let new_files = Vec::from_iter(units.iter().flat_map(client::unit_file));
    match files {
        FileSource::ThisCluster => {}
        FileSource::OtherCluster(source) => {
            export_files::copy(&source, &cluster.client, &new_files).await?;
        }
        FileSource::Export(trees) => trees.upload(&cluster.client, &new_files).await?,
    }
    let refused = send(&cluster.client, units).await?;
    Ok(report(skipped + refused, "imported"))
}

/// Where the files of the imported units are (`Files=`).
enum FileSource {
    ThisCluster,
    OtherCluster(Client),
    Export(LocalTrees),
}

/// The units of the source that the arguments select.
async fn candidates(
    global: &GlobalOptions,
    cluster: &Connection,
    options: &Options,
) -> anyhow::Result<(Vec<ImportCandidate>, FileSource)> {
    match (&options.from, options.arguments.as_slice()) {
        (_, selected) if options.from_machines => {
            let orphans = cluster
                .client
                .orphans()
                .await
                .context("Error retrieving orphaned units")?;
            let units = select(
                &cluster.client,
                orphans::import_candidates(orphans),
                selected,
            )?;
            Ok((units, FileSource::ThisCluster))
        }
        (Some(endpoint), selected) => {
            let (source, units) = units_of_other_cluster(global, cluster, endpoint).await?;
            Ok((
                select(&cluster.client, units, selected)?,
                FileSource::OtherCluster(source),
            ))
        }
        (None, [directory, selected @ ..]) => {
            let directory = Path::new(directory);
            let mut units = select(&cluster.client, export_dir::read(directory)?, selected)?;
            let trees = export_files::read(directory, &mut units);
            Ok((units, FileSource::Export(trees)))
        }
        (None, []) => bail!(
            "Nothing to import: use --from, --from-machines or a directory written by \"fleetctl export\""
        ),
    }
}

fn select(
    client: &Client,
    mut all: Vec<ImportCandidate>,
    selected: &[String],
) -> anyhow::Result<Vec<ImportCandidate>> {
    all.retain(|candidate| client.namespace().contains(&candidate.name));
    if selected.is_empty() {
        return Ok(all);
    }
    let selection = parse_arguments(client.namespace(), selected);
    let is_candidate =
        |candidate: &ImportCandidate| is_selected(client.namespace(), &selection, &candidate.name);
    let matching: Vec<ImportCandidate> = all.into_iter().filter(is_candidate).collect();
    if matching.is_empty() {
        let names: Vec<String> = selection
            .into_iter()
            .map(|argument| argument.name)
            .collect();
        bail!("the source has no unit {}", names.join(", "));
    }
    Ok(matching)
}

async fn units_of_other_cluster(
    global: &GlobalOptions,
    cluster: &Connection,
    endpoint: &str,
) -> anyhow::Result<(Client, Vec<ImportCandidate>)> {
    let source = Servers::at(global, endpoint)
        .and_then(|servers| Ok(connect::new_client(global, servers, cluster.ssh.clone())?))
        .context("Unable to initialize client of --from")?;
    let units = source
        .units()
        .await
        .context("Error retrieving list of units of --from")?;
    let candidates = units.iter().map(ImportCandidate::from_other_cluster);
    Ok((source, candidates.collect()))
}

/// Warns of each unit whose file systemd reads differently from its list of options. Such a unit is
/// imported unchanged, so it behaves as it did at the source.
fn warn_of_misread_options(candidates: &[ImportCandidate]) {
    for unit in candidates
        .iter()
        .filter_map(|candidate| candidate.unit.as_ref().ok())
    {
        if let Err(error) = unit.file.check_read_options() {
            warnings::warn(&WarningKind::UnitFile.says(format!("{}: {error}", unit.name)));
        }
    }
}

/// Sends the changes, prints an error for each refused unit, and returns how many were refused.
async fn send(client: &Client, units: Vec<v1::Unit>) -> anyhow::Result<usize> {
    let request = PutUnits {
        units,
        ..PutUnits::default()
    };
    let response = client.put_units(&request).await;
    let mut refused = 0;
    for result in response.context("Error importing units")? {
        if let Some(error) = client.put_error(&result) {
            output::eprint(&format!("Error importing unit {}: {error}", result.name));
            refused += 1;
        }
    }
    Ok(refused)
}
