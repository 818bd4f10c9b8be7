//! `fleetctl apply DIR`: makes the cluster run what a directory describes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use client::{CONCURRENT_REQUESTS, Client, ClientError, unit_file};
use directory::{
    Change, Plan, PlanOptions, UnitDirectory, desired_units, outdated_instances, plan,
    separated_units,
};
use fleet::v2::UnitSummary;
use futures_util::{StreamExt, TryStreamExt, stream};
use unitfile::{UnitFile, UnitName};

use super::exit_code;
use crate::args::Blocking;
use crate::check::check;
use crate::format::MachineAddresses;
use crate::plan_table::{format_plan, summarize};
use crate::planned_changes::make_changes;
use crate::source_files::read_source_files;
use crate::variables::VariableOptions;
use crate::{credentials, output, overrides};

/// Make the cluster run what a directory of unit files describes
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Directory with unit files and drop-ins
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Show what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Remove units that an earlier apply created and the directory does not have any more
    #[arg(long)]
    prune: bool,
    /// Name under which the cluster remembers the units [default: name of the directory]
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    set: Option<String>,
    /// Also change units that belong to another set, and move them to this one
    #[arg(long)]
    take_over: bool,
    /// The values for `{{NAME}}`.
    #[command(flatten)]
    variables: VariableOptions,
    /// How long to wait.
    #[command(flatten)]
    blocking: Blocking,
}

const HELP: &str = "\
Shows what will change, then creates, changes and starts units, and waits for them. Units that are
as the directory has them are not touched.

The directory and its sub-directories contain unit files (web@.service), and drop-ins in directories
such as web@.service.d. The files in credentials/ are set as with \"fleetctl credential set\". Hidden
files are left out. Of a template with Instances=3 in its [X-Fleet]
section, the instances 1 to 3 are started, and others with a number removed. A service that has a
timer, socket or path unit is loaded beside it, and not started.

The files are checked first, as with \"fleetctl check\". Warnings are printed; an error keeps
everything as it is.

Running units are updated one after the other. If one crashes within UpdateSettleSec= (10 seconds),
the previous version of its service returns.

The exit code is 0 if the cluster is as the directory describes, and 1 if something failed. With
--dry-run it is 2 if something would change.

Examples:
  fleetctl apply --dry-run shop
  fleetctl apply --prune shop";

/// The exit code of a dry run that found changes.
const WOULD_CHANGE: u8 = 2;
/// The number of ignored files that are named.
const MAX_IGNORED: usize = 20;

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let path = options.directory.as_path();
    let files = read_source_files(path, &options.variables).map_err(|error| {
        output::eprint(&format!("{error:#}"));
        not_applied(path)
    })?;
    let check = check(client, path, &files).await;
    output::eprint(&check.to_text());
    if check.has_errors() {
        return Err(not_applied(path));
    }
    check.warn_if_unchecked();
    let mut directory = report_all(path, UnitDirectory::new(&files))?;
    let set = match &options.set {
        Some(set) => set.clone(),
        None => default_set(path)?,
    };
    let existing = client
        .unit_summaries()
        .await
        .context("Error retrieving list of units")?;
    let plan_options = PlanOptions {
        set: &set,
        is_set_given: options.set.is_some(),
        prune: options.prune,
        take_over: options.take_over,
        stored_files: &BTreeMap::new(),
    };
    let credentials = credentials::compare(client, &mut directory, plan_options).await?;
    let make_plan = |directory: &UnitDirectory, plan_options| {
        let desired = report_all(path, desired_units(directory))?;
        let plan = plan(directory, &desired, existing.clone(), plan_options);
        anyhow::Ok((report_all(path, plan)?, desired))
    };
    let (first_plan, desired) = make_plan(&directory, plan_options)?;
    let stored_files = replaced_files(client, &first_plan).await?;
    let plan_options = PlanOptions {
        stored_files: &stored_files,
        ..plan_options
    };
    let mut plan = make_plan(&directory, plan_options)?.0;
    warn_of_unused_files(&directory, |name| {
        let mut existing = existing.iter();
        desired.contains_key(name) || existing.any(|unit| unit.name == name.as_str())
    });
    for warning in [
        separated_units(&desired),
        outdated_instances(&desired, &plan),
    ]
    .concat()
    {
        output::eprint(&warning);
    }
    print_plan(client, &set, &plan, &stored_files).await?;
    let has_changes = plan.units.iter().any(|unit| unit.change != Change::Keep);
    if options.dry_run {
        for name in &credentials.new {
            output::print(&format!("Credential {name} would be set"));
        }
        for name in &credentials.surplus {
            output::print(&format!("Credential {name} would be deleted"));
        }
        return Ok(if has_changes || !credentials.is_empty() {
            ExitCode::from(WOULD_CHANGE)
        } else {
            ExitCode::SUCCESS
        });
    }
    if !credentials.new.is_empty() {
        credentials::set(client, &mut directory, &credentials.new, &set).await?;
        plan = make_plan(&directory, plan_options)?.0;
    }
    let succeeded = make_changes(client, &set, &plan.units, &options.blocking).await?
        && (options.blocking.no_block || others_have_survived(client, &set, &plan).await?);
    let changed = plan.units.iter().map(|it| it.name.as_str());
    overrides::warn(client, &changed.collect()).await;
    if succeeded {
        credentials::delete_surplus(client, &credentials.surplus).await?;
    }
    Ok(exit_code(succeeded))
}

/// Whether the units of the set that stay as they are have survived the changes: they restart with
/// the units that they depend on. Failures are reported.
async fn others_have_survived(client: &Client, set: &str, plan: &Plan) -> anyhow::Result<bool> {
    if plan.unchanged == 0 || plan.units.iter().all(|unit| unit.current.is_none()) {
        return Ok(true);
    }
    let units = client
        .unit_summaries()
        .await
        .context("Error retrieving list of units")?;
    let has_failed = |unit: &&UnitSummary| {
        let is_planned = || plan.units.iter().any(|it| it.name.as_str() == unit.name);
        unit.set == set && unit.down && unit.failed && !is_planned()
    };
    let failed: Vec<&UnitSummary> = units.iter().filter(has_failed).collect();
    for UnitSummary { name, .. } in &failed {
        output::eprint(&format!(
            "Unit {name} has failed during the update; see \"fleetctl why {name}\""
        ));
    }
    Ok(failed.is_empty())
}

/// Prints all errors, and summarizes them in one.
fn report_all<T, E: std::error::Error + 'static>(
    directory: &Path,
    result: Result<T, Vec<E>>,
) -> anyhow::Result<T> {
    let errors = match result {
        Ok(value) => return Ok(value),
        Err(errors) => errors,
    };
    for error in &errors {
        output::eprint(&output::error_chain(error));
    }
    Err(not_applied(directory))
}

fn not_applied(directory: &Path) -> anyhow::Error {
    anyhow!(
        "Nothing was changed: {} cannot be applied",
        directory.display()
    )
}

/// The name of the directory.
fn default_set(directory: &Path) -> anyhow::Result<String> {
    let canonical = std::fs::canonicalize(directory)
        .with_context(|| format!("cannot read {}", directory.display()))?;
    match canonical.file_name() {
        Some(name) => Ok(name.to_string_lossy().into_owned()),
        None => bail!(
            "{} has no name: name the set with --set",
            directory.display()
        ),
    }
}

/// Names the files that have no effect. `exists` tells which units exist or will exist.
fn warn_of_unused_files(directory: &UnitDirectory, exists: impl Fn(&UnitName) -> bool) {
    for drop_ins in directory.unused_drop_ins(exists) {
        output::eprint(&format!(
            "WARNING: {drop_ins} has no effect: there is no such instance"
        ));
    }
    let ignored = &directory.ignored;
    if ignored.is_empty() {
        return;
    }
    let listed = ignored.iter().take(MAX_IGNORED);
    let mut names: Vec<String> = listed.map(|path| path.display().to_string()).collect();
    if ignored.len() > MAX_IGNORED {
        names.push(format!("and {} more", ignored.len() - MAX_IGNORED));
    }
    output::eprint(&format!(
        "Ignored files that are not unit files: {}",
        names.join(", ")
    ));
}

async fn print_plan(
    client: &Client,
    set: &str,
    plan: &Plan,
    stored_files: &BTreeMap<String, UnitFile>,
) -> anyhow::Result<()> {
    if !plan.units.is_empty() {
        let machines = client.machines().await;
        let machines =
            MachineAddresses::new(machines.context("Error retrieving list of machines")?);
        output::print(&format_plan(plan, &machines, stored_files));
    }
    output::eprint(&format!("Set {set}: {}", summarize(plan)));
    Ok(())
}

/// The present files of the units that get another one, by hash.
async fn replaced_files(
    client: &Client,
    plan: &Plan,
) -> anyhow::Result<BTreeMap<String, UnitFile>> {
    let mut examples: BTreeMap<&str, &UnitSummary> = BTreeMap::new();
    for unit in &plan.units {
        if let (Change::Put(change), Some(current)) = (&unit.change, &unit.current)
            && change.file.is_some()
        {
            examples.insert(&current.hash, current);
        }
    }
    let requests = examples.into_values().map(async |example| {
        let unit = client.unit(&example.name).await?;
        let file = unit.and_then(|unit| unit_file(&unit).ok());
        Ok::<_, ClientError>(file.map(|file| (file.hash().to_string(), file)))
    });
    let files: Vec<Option<(String, UnitFile)>> = stream::iter(requests)
        .buffered(CONCURRENT_REQUESTS)
        .try_collect()
        .await
        .context("Error retrieving unit files")?;
    Ok(files.into_iter().flatten().collect())
}
