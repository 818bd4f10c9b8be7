//! `fleetctl check DIR|FILE...`: finds mistakes in unit files, and changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{anyhow, bail};
use api_types::v2::{ApplyRequest, DirectoryFile, FileProblem, Plan};
use api_types::warning::WarningKind;
use clap::Args;
use client::Client;
use local_units::check::check;
use local_units::files::DirectoryFiles;
use local_units::quadlets::{Quadlets, read_siblings};
use local_units::source_files::{read_named_files, read_source_files};
use local_units::variables::VariableOptions;
use model::text::shell_word;
use serde::Serialize;
use terminal::{output, warnings};
use unit_directory::{
    CREDENTIALS, FileKind, Refusal, SourceFile, UnitDirectory, is_quadlet_source,
    missing_credential,
};

use super::exit_code;
use crate::args::OutputFormat;
use crate::json_result::JsonResult;
use crate::namespace::GivenName;
use crate::submission::Submission;

/// Find mistakes in unit files, and change nothing
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Directories for `fleetctl apply`, or single unit files
    #[arg(value_name = "DIR|FILE", required = true)]
    paths: Vec<PathBuf>,
    /// Also check that the units and credentials may belong to this set
    #[arg(long, value_name = "NAME")]
    set: Option<GivenName>,
    /// The values for `{{NAME}}`.
    #[command(flatten)]
    variables: VariableOptions,
    /// Output format: text or json
    #[arg(short = 'o', long, value_enum, default_value = "text")]
    #[arg(hide_possible_values = true)]
    output: OutputFormat,
}

const HELP: &str = "\
Prints a line for each problem, with the file and the line: options and sections that have no
effect, values that systemd does not understand, and what the cluster would refuse. A member of the
cluster asks its systemd (systemd-analyze verify). A directory also gets the refusals and warnings
of \"fleetctl apply\". Nothing is stored or started.

Programs and units that a file names may be missing: they may exist on other machines. A template is
checked as its instances. A problem is only a warning if a drop-in on a machine, or the name of an
instance, could still correct it.

The exit code is 1 if there is a problem, and otherwise 0. Advice about a Quadlet does not count as
a problem. An invalid [X-Fleet] value in a template counts only with --strict. With
--output json, stdout has one object that lists the problems.

Examples:
  fleetctl check shop
  fleetctl check web.service backup.timer";

/// Stands for the set if its name is not given.
const ANY_SET: &str = "check";

/// What the command has found, for `--output json`.
#[derive(Default, Serialize)]
struct Report {
    problems: Vec<FileProblem>,
}

pub(crate) async fn run(
    client: anyhow::Result<Client>,
    options: &Options,
) -> anyhow::Result<ExitCode> {
    let (json, mut report) = (JsonResult::begin(options.output), Report::default());
    let outcome = async { check_paths(&client?, options, &mut report).await }.await;
    if let Some(json) = json {
        let problems = anyhow!("The files have problems");
        let judged = match &outcome {
            Ok(code) if *code == ExitCode::FAILURE => Err(&problems),
            outcome => outcome.as_ref(),
        };
        json.print(judged, Some(report))?;
    }
    outcome
}

async fn check_paths(
    client: &Client,
    options: &Options,
    report: &mut Report,
) -> anyhow::Result<ExitCode> {
    let set = options.set.as_ref().map(|set| set.qualified(client));
    let mut is_clean = true;
    let mut unchecked = None;
    for (directory, mut files) in read_paths(options)? {
        let mut quadlets = Quadlets::translate(client, directory, &mut files).await;
        let is_whole_directory = options.paths.iter().any(|path| path == directory);
        if !is_whole_directory {
            // single Quadlets were read with those beside them
            let is_named = |path: &Path| options.paths.contains(&directory.join(path));
            files.retain(|file| is_named(&file.path));
            quadlets.keep_problems(is_named);
        }
        let named = DirectoryFiles::pin(client, directory, &mut files).await;
        let mut result = check(client, directory, &files, &named).await;
        result.add(directory, quadlets.problems(client, &files).await);
        result.apply_warning_policy();
        is_clean &= result.is_clean();
        result.add(directory, quadlets.advice().to_vec());
        output::print(&result.to_text());
        report.problems.extend(result.problems.iter().cloned());
        named.print_warnings(&options.variables.variable_files);
        if !result.has_errors() && is_whole_directory {
            is_clean &= is_accepted(client, directory, files, set.as_deref(), report).await;
        }
        if result.unchecked.is_some() {
            unchecked = Some(result);
        }
    }
    if let Some(result) = unchecked {
        result.warn_if_unchecked();
    }
    warnings::apply_cluster_policy(client).await;
    Ok(exit_code(is_clean))
}

/// Returns whether `apply` would accept a directory, and prints the reasons if not. Warnings are
/// printed too, but do not affect the result.
async fn is_accepted(
    client: &Client,
    directory: &Path,
    files: Vec<SourceFile>,
    set: Option<&str>,
    report: &mut Report,
) -> bool {
    let missing = missing_credentials(client, &files).await;
    // A missing credential is only a warning, because secrets are often stored just before the
    // deployment. An empty value takes its place in the dry run.
    let empty_credentials = missing.iter().map(|name| {
        warnings::warn(
            &WarningKind::MissingCredential
                .says(missing_credential(&client.namespace().qualify(name))),
        );
        DirectoryFile {
            path: format!("{CREDENTIALS}/{name}"),
            text: Some(String::new()),
            ..DirectoryFile::default()
        }
    });
    let request = ApplyRequest {
        files: files
            .into_iter()
            .map(Into::into)
            .chain(empty_credentials)
            .collect(),
        namespace: client.namespace().get().cloned(),
        // without `--set`, it is no error that the units belong to some other set
        take_over: set.is_none(),
        ..ApplyRequest::default()
    };
    let plan = preview(client, set.unwrap_or(ANY_SET), &request).await;
    match plan.map_err(anyhow::Error::downcast::<Refusal>) {
        Ok(plan) => plan.warnings.iter().for_each(warnings::warn),
        Err(Ok(Refusal(reasons))) => {
            if let Some(set) = set_to_prune(client, request, set).await {
                let (set, reasons) = (shell_word(&set), reasons.join("; "));
                warnings::warn(
                    &WarningKind::NeedsPrune
                        .says(format!("apply needs --prune --set {set}: {reasons}")),
                );
                return true;
            }
            for reason in reasons {
                output::print(&format!("{}: error: {reason}", directory.display()));
                report.problems.push(FileProblem {
                    path: directory.display().to_string(),
                    line: 0,
                    error: true,
                    message: reason,
                });
            }
            return false;
        }
        Err(Err(error)) => warnings::warn(
            &WarningKind::Unchecked.with_line(format!("Not compared with the cluster: {error:#}")),
        ),
    }
    true
}

async fn preview(client: &Client, set: &str, request: &ApplyRequest) -> anyhow::Result<Plan> {
    Submission::new(client, request.clone()).preview(set).await
}

/// The credentials that units name, and that neither their directory nor the cluster has.
async fn missing_credentials(client: &Client, files: &[SourceFile]) -> BTreeSet<String> {
    let directory = UnitDirectory::new(files).unwrap_or_default();
    let mut names = directory.used_credentials();
    names.retain(|name| !directory.credentials.contains_key(name));
    if !names.is_empty() {
        let stored = client.credentials().await.unwrap_or_default();
        names.retain(|name| {
            stored
                .iter()
                .all(|credential| credential.name != client.namespace().qualify(name))
        });
    }
    names
}

/// Returns a set that accepts a refused directory with `--prune`, as after a rename.
async fn set_to_prune(
    client: &Client,
    mut request: ApplyRequest,
    given: Option<&str>,
) -> Option<String> {
    request.prune = true;
    let sets = client.sets().await.ok()?.into_iter().map(|set| set.name);
    let own = sets.filter(|set| client.namespace().contains(set));
    for set in own.filter(|set| given.is_none_or(|given| given == set)) {
        if preview(client, &set, &request).await.is_ok() {
            return Some(set);
        }
    }
    None
}

/// Reads the files by their directories. Single files of one directory are checked together.
fn read_paths(options: &Options) -> anyhow::Result<BTreeMap<&Path, Vec<SourceFile>>> {
    let (mut directories, variables) = (BTreeMap::new(), &options.variables);
    let mut named: BTreeMap<&Path, Vec<&Path>> = BTreeMap::new();
    for path in BTreeSet::from_iter(options.paths.iter().map(PathBuf::as_path)) {
        if path.is_dir() {
            let (files, used) = read_source_files(path, variables)?;
            // a check often runs without the secrets
            let allow_empty = true;
            used.warn_of_unset(path, allow_empty);
            directories.insert(path, files);
        } else {
            let parent = path.parent().unwrap_or(Path::new(""));
            named.entry(parent).or_default().push(path);
        }
    }
    for (directory, paths) in named {
        let mut files = read_named_files(directory, &paths, variables)?;
        if let Some(file) = files
            .iter()
            .find(|file| !matches!(file.kind, FileKind::Unit(_)) && !is_quadlet_source(file))
        {
            let path = directory.join(&file.path);
            bail!("{}: not the name of a unit file", path.display());
        }
        if files.iter().any(is_quadlet_source) {
            let mut siblings = read_siblings(directory);
            siblings.retain(|sibling| files.iter().all(|file| file.path != sibling.path));
            files.extend(siblings);
        }
        directories.entry(directory).or_insert(files);
    }
    Ok(directories)
}
