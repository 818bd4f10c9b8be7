//! `fleetctl apply DIR`: makes the cluster run what a directory describes.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, anyhow, bail, ensure};
use api_types::v2::{ApplyRequest, Plan};
use clap::Args;
use client::Client;
use local_units::check::check;
use local_units::files::DirectoryFiles;
use local_units::quadlets::{Pulls, Quadlets};
use local_units::source_files::read_source_files;
use local_units::variables::{UsedVariables, VariableOptions, remembered_variables};
use model::deployment::BackupPolicy;
use model::limits;
use terminal::{output, warnings};
use unit_directory::{Refusal, SourceFile};

use super::exit_code;
use crate::args::{Blocking, OutputFormat};
use crate::deployment;
use crate::json_result::JsonResult;
use crate::namespace::GivenName;
use crate::submission::Submission;

/// Deploy a directory of unit files; its units form a set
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
    /// Look for newer images behind the tags of Quadlets
    #[arg(long)]
    pull: bool,
    /// Name under which the cluster remembers the units [default: name of the directory]
    #[arg(long, value_name = "NAME")]
    set: Option<GivenName>,
    /// Also change units that belong to another set, and move them to this one
    #[arg(long)]
    take_over: bool,
    /// Keep the values that "fleetctl credential set" has stored, although the directory has others
    #[arg(long)]
    keep_credentials: bool,
    /// Accept paths and names that a copy in another namespace uses, too
    #[arg(long)]
    allow_shared: bool,
    /// Roll back all changes if one service fails
    #[arg(long)]
    atomic: bool,
    /// Pause when one instance of each changed template runs the new version
    #[arg(long)]
    canary: bool,
    /// Skip the backups of VolumeBackup=deployment
    #[arg(long)]
    no_backup: bool,
    /// Describe the deployment for "fleetctl history"
    #[arg(short, long, value_name = "TEXT")]
    message: Option<String>,
    /// The values for `{{NAME}}`.
    #[command(flatten)]
    variables: VariableOptions,
    /// Accept an empty variable, although it had a value in the last apply
    #[arg(long)]
    allow_empty: bool,
    /// Output format: text or json
    #[arg(short = 'o', long, value_enum, default_value = "text")]
    #[arg(hide_possible_values = true)]
    output: OutputFormat,
    /// How long to wait.
    #[command(flatten)]
    blocking: Blocking,
}

const HELP: &str = "\
Sends the directory to the cluster as the next deployment of its set, shows what changes, and waits
for the outcome. The cluster finishes a deployment even if fleetctl is interrupted; the same command
then waits for it again. Units that have not changed keep running.

The directory and its sub-directories contain unit files (web@.service), and drop-ins in directories
such as web@.service.d. The files in credentials/ are set as with \"fleetctl credential set\". Hidden
files are left out. Of a template with Instances=3 in its [X-Fleet] section, the instances 1 to 3
are started, and others with a number removed. A service that has a timer, socket or path unit is
loaded beside it, and not started.

Podman's Quadlets (web.container) are units too. A tag keeps its image until --pull.

The files are checked first, as with \"fleetctl check\". Warnings are printed; an error keeps
everything as it is.

Services change in the order of After= and Before=, and their running units one after the other. If
one crashes within UpdateSettleSec= (10 seconds), the previous version of its service returns, and
later services keep theirs.

With --canary, the other instances and later services wait for \"fleetctl promote SET\";
\"fleetctl undo --set SET\" goes back.

The exit code is 0 if the cluster is as the directory describes or the canaries run, and 1 if
something failed. With --dry-run it is 2 if something would change. With --no-block, the last line
has the number of the deployment. With --output json, stdout has one object, even after a failure.

Examples:
  fleetctl apply --dry-run shop
  fleetctl apply --namespace staging --var-file staging.env shop
  fleetctl apply --prune -m \"Raise the memory limit\" shop";

pub(crate) async fn run(
    client: anyhow::Result<Client>,
    options: &Options,
) -> anyhow::Result<ExitCode> {
    let (json, mut plan) = (JsonResult::begin(options.output), None);
    let outcome = async { apply(&client?, options, &mut plan).await }.await;
    if let Some(json) = json {
        json.print(outcome.as_ref(), plan)?;
    }
    outcome
}

/// Checks the directory, uploads the files that its units name, and sends it. Stores the plan for
/// `--output json` in `reported`, where it remains if a later step fails.
async fn apply(
    client: &Client,
    options: &Options,
    reported: &mut Option<Plan>,
) -> anyhow::Result<ExitCode> {
    let path = options.directory.as_path();
    let Some((files, named, variables)) = checked_files(client, options).await else {
        // Record the refusal, or `apply || undo` would undo the previous, good deployment. An error
        // of this request is ignored, because the error below matters more.
        if !options.dry_run
            && let Ok(set) = set_name(client, options)
        {
            let _ = client.note_refusal(&set).await;
        }
        return Err(not_applied(path));
    };
    let set = set_name(client, options)?;
    if !options.dry_run
        && !warnings::is_refused()
        && let Err(error) = named.upload(client).await
    {
        let _ = client.note_refusal(&set).await;
        output::eprint(&format!("{error:#}"));
        return Err(not_applied(path));
    }
    let request = ApplyRequest {
        files: files.into_iter().map(Into::into).collect(),
        namespace: client.namespace().get().cloned(),
        allow_shared: options.allow_shared,
        prune: options.prune,
        take_over: options.take_over,
        keep_credentials: options.keep_credentials,
        atomic: options.atomic,
        canary: options.canary,
        backups: Some(if options.no_backup {
            BackupPolicy::Skip
        } else {
            BackupPolicy::Require
        }),
        default_name: options.set.is_none(),
        message: options.message.clone().unwrap_or_default(),
        commit: deployment::commit(path),
        directory: full_path(path).unwrap_or_default(),
        variables: variables.names,
    };
    let result = send(client, &set, request, options, reported).await;
    result.map_err(|error| match error.downcast::<Refusal>() {
        Ok(refusal) => {
            output::eprint(&refusal.to_string());
            not_applied(path)
        }
        Err(error) => error,
    })
}

/// Reads and checks the directory, and pins the images of Quadlets. Returns its source files, the
/// files that its units ship (`Files=`), and the variables that it uses.
///
/// Prints the problems, and returns `None` if one of them is an error.
async fn checked_files(
    client: &Client,
    options: &Options,
) -> Option<(Vec<SourceFile>, DirectoryFiles, UsedVariables)> {
    let path = options.directory.as_path();
    let (mut files, variables) = read_source_files(path, &options.variables)
        .inspect_err(|error| output::eprint(&format!("{error:#}")))
        .ok()?;
    check_variables(client, options, &variables)
        .await
        .inspect_err(|error| output::eprint(&format!("{error:#}")))
        .ok()?;
    variables.warn_of_unset(path, options.allow_empty);
    let mut quadlets = Quadlets::translate(client, path, &mut files).await;
    let named = DirectoryFiles::pin(client, path, &mut files).await;
    let mut check = check(client, path, &files, &named).await;
    check.add(path, quadlets.problems(client, &files).await);
    check.apply_warning_policy();
    output::eprint(&check.to_text());
    quadlets.print_advice(path);
    super::convert::written::warn_if_outdated(path);
    named.print_warnings(&options.variables.variable_files);
    warnings::apply_cluster_policy(client).await;
    if check.has_errors() {
        return None;
    }
    check.warn_if_unchecked();
    let pulls = Pulls::new(options.pull, options.dry_run);
    let pinned = quadlets
        .pin_images(client, &mut files, pulls, options.dry_run)
        .await;
    pinned
        .inspect_err(|error| output::eprint(&format!("{error:#}")))
        .ok()?;
    quadlets.print_notes();
    Some((files, named, variables))
}

/// Refuses the directory if a variable would lose the value that it had in the last apply, for
/// example because `--var-file` was forgotten.
async fn check_variables(
    client: &Client,
    options: &Options,
    used: &UsedVariables,
) -> anyhow::Result<()> {
    if !used.has_gaps() {
        return Ok(());
    }
    let name = set_name(client, options)?;
    // with `--take-over`, the units may come from any set, so the variables of all sets count
    let known = remembered_variables(client, |set| set == name || options.take_over).await?;
    if !options.allow_empty {
        used.warn_of_emptied(&known, &options.directory);
    }
    let mut errors = used.forgotten(&known, &options.directory, options.allow_empty);
    errors.extend(used.comments.errors(client, &name, &known).await?);
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}

/// Sends the request as a dry run or as a deployment, and prints the outcome.
async fn send(
    client: &Client,
    set: &str,
    request: ApplyRequest,
    options: &Options,
    reported: &mut Option<Plan>,
) -> anyhow::Result<ExitCode> {
    let has_domains = request
        .files
        .iter()
        .any(|file| file.text.iter().any(|text| text.contains("Domain")));
    let submission = Submission::new(client, request);
    if options.dry_run {
        let plan = submission.preview(set).await?;
        return deployment::report_dry_run(client, reported.insert(plan)).await;
    }
    if warnings::policy().strict || warnings::is_refused() {
        // check the warnings of a dry run first, so that they count together with those of fleetctl
        let plan = submission.preview(set).await;
        if let Err(error) = plan.and_then(|plan| Ok(warnings::check(&plan.warnings)?)) {
            let _ = client.note_refusal(set).await;
            return Err(error);
        }
    }
    let visits = if has_domains && !options.blocking.no_block {
        Some(crate::domains::visit(client, set).await)
    } else {
        None
    };
    let applied = submission.apply(set, &options.blocking).await;
    if options.output == OutputFormat::Json {
        *reported = submission.into_outcome().await;
    }
    let succeeded = applied?;
    if succeeded && !options.blocking.no_block {
        crate::domains::announce(client, set, visits.as_ref()).await;
    }
    Ok(exit_code(succeeded))
}

fn not_applied(directory: &Path) -> anyhow::Error {
    anyhow!(
        "Nothing was changed: {} cannot be applied",
        directory.display()
    )
}

fn set_name(client: &Client, options: &Options) -> anyhow::Result<String> {
    match &options.set {
        Some(set) => Ok(set.qualified(client)),
        None => default_set(&options.directory).map(|set| client.namespace().qualify(&set)),
    }
}

/// The absolute path of the directory. `None` if it is too long for the record of a deployment.
fn full_path(directory: &Path) -> Option<String> {
    let path = std::fs::canonicalize(directory).ok()?.display().to_string();
    limits::MESSAGE.check(path.len()).ok().map(|()| path)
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
