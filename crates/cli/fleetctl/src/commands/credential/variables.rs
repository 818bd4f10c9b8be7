//! `fleetctl credential ... --set SET`: sets, lists and deletes single variables of a set.
//!
//! No message repeats an argument or a line that may be a value.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use api_types::v2::{Deployment, Plan, VariablesRequest};
use api_types::warning::WarningKind;
use clap::Args;
use client::{Client, ClientError};
use local_units::local_file::{self, stdin_name};
use model::limits::CREDENTIAL;
use procfile::{Dotenv, is_name};
use terminal::{output, table, warnings};
use unit_directory::Unset;

use super::CredentialSet;
use crate::args::{Blocking, OutputFormat};
use crate::commands::exit_code;
use crate::deployment;
use crate::namespace::GivenName;

/// The options of a change of variables.
#[derive(Debug, Args)]
#[group(skip)]
pub(crate) struct Options {
    /// Change variables of this set
    #[arg(long, value_name = "SET")]
    pub(super) set: Option<GivenName>,
    /// Credential with the variables, if the set has several
    #[arg(long, value_name = "NAME", requires = "set")]
    credential: Option<String>,
    /// Describe the deployment for "fleetctl history"
    #[arg(short, long, value_name = "TEXT", requires = "set")]
    message: Option<String>,
    /// Show what would change in the set, and change nothing
    #[arg(long, requires = "set")]
    dry_run: bool,
}

impl Options {
    fn request(&self) -> VariablesRequest {
        VariablesRequest {
            credential: self.credential.clone().unwrap_or_default(),
            message: self.message.clone().unwrap_or_default(),
            dry_run: self.dry_run,
            ..VariablesRequest::default()
        }
    }
}

pub(super) async fn list(
    client: &Client,
    set: &GivenName,
    format: OutputFormat,
) -> Result<ExitCode> {
    let set = set.qualified(client);
    let variables = client.variables(&set).await;
    let variables = variables.with_context(|| format!("Unable to list the variables of {set}"))?;
    let header = ["VARIABLE", "CREDENTIAL", "SOURCE", "UNITS"];
    let rows = variables.iter().map(|it| {
        let source = if it.overridden {
            "command"
        } else {
            "directory"
        };
        [
            it.name.clone(),
            it.credential.clone(),
            source.to_owned(),
            it.units.join(","),
        ]
    });
    match format {
        OutputFormat::Json => output::print_json(&variables)?,
        OutputFormat::Text => output::print(&table::with_header(header, rows)),
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn set(
    client: &Client,
    set: &GivenName,
    options: &CredentialSet,
) -> Result<ExitCode> {
    let values = read_values(options)?;
    for (name, value) in &values {
        let assignment = format!("{name}={}", value.replace('\n', " "));
        for (_, unset) in Unset::in_credential(assignment.as_bytes()) {
            let warning = unset.warning(name, options.allow_empty);
            warning.iter().for_each(warnings::warn);
        }
    }
    let request = VariablesRequest {
        values,
        ..options.variables.request()
    };
    change(client, &set.qualified(client), &request, &options.blocking).await
}

pub(super) async fn delete(
    client: &Client,
    set: &GivenName,
    names: &[GivenName],
    options: &Options,
    blocking: &Blocking,
) -> Result<ExitCode> {
    let names = names.iter().map(GivenName::as_typed);
    if let Some((name, _)) = names.clone().find_map(|name| name.split_once('=')) {
        bail!("Unable to delete {name}: give only the name, without a value");
    }
    let request = VariablesRequest {
        remove: names.map(str::to_owned).collect(),
        ..options.request()
    };
    change(client, &set.qualified(client), &request, blocking).await
}

/// Returns the values by name, from the arguments or from standard input.
fn read_values(options: &CredentialSet) -> Result<BTreeMap<String, String>> {
    let first = options.name.iter().map(|name| OsStr::new(name.as_typed()));
    let second = options.file.iter().map(|file| file.as_os_str());
    let words = first
        .chain(second)
        .chain(options.further.iter().map(|it| &**it));
    let words: Option<Vec<&str>> = words.map(OsStr::to_str).collect();
    match words.context("An argument is not UTF-8; encode the value, for example in Base64")?[..] {
        [] => read_assignments(),
        [name] if is_name(name) => {
            let value = read_value(name, options.allow_empty)?;
            Ok(BTreeMap::from([(name.to_owned(), value)]))
        }
        ref words => {
            let assignments =
                (1..).zip(words).map(|(number, word)| {
                    // Base64 ends in "=", and is a value without a name
                    let is_base64 =
                        word.len() > 20 && word.trim_end_matches('=').contains(char::is_lowercase);
                    let is_assignment = |(name, value): &(&str, &str)| {
                        is_name(name) && !(is_base64 && value.trim_matches('=').is_empty())
                    };
                    let (name, value) = word.split_once('=').filter(is_assignment).with_context(|| {
                    format!(
                        "Argument {number} is not NAME=VALUE; put a value with spaces in quotes"
                    )
                })?;
                    Ok((name.to_owned(), value.to_owned()))
                });
            assignments.collect()
        }
    }
}

/// Reads one value, without the end of its last line.
fn read_value(name: &str, allow_empty: bool) -> Result<String> {
    let text = read_stdin(&format!("the value of {name}"))?;
    let value = text.strip_suffix("\r\n").or(text.strip_suffix('\n'));
    let value = value.unwrap_or(&text);
    // `cat missing | fleetctl credential set` must not replace a secret
    ensure!(
        allow_empty || !value.trim().is_empty(),
        "Unable to set {name}: {} is empty; add --allow-empty if the variable is to have no value",
        stdin_name()
    );
    Ok(value.to_owned())
}

fn read_assignments() -> Result<BTreeMap<String, String>> {
    let dotenv = Dotenv::parse(read_stdin("NAME=VALUE lines")?.trim_start_matches('\u{feff}'));
    if let Some(line) = dotenv.invalid_lines.first() {
        bail!("{}:{line}: {}", stdin_name(), Dotenv::EXPECTED);
    }
    let values = dotenv.into_values();
    ensure!(
        !values.is_empty(),
        "No variable is given: {} has no line NAME=VALUE",
        stdin_name()
    );
    for (name, _) in values.iter().filter(|(_, value)| value.contains("${")) {
        warnings::warn(&WarningKind::VariableSyntax.says(format!(
            "the ${{...}} in {name} stays as it is; only earlier lines of the input are put in"
        )));
    }
    Ok(values)
}

fn read_stdin(what: &str) -> Result<String> {
    if std::io::stdin().is_terminal() {
        output::eprint(&format!(
            "Reading {what} from the terminal; end with Ctrl-D"
        ));
    }
    let failed = || format!("cannot read {}", stdin_name());
    let bytes = local_file::read_stdin(CREDENTIAL.max).with_context(failed)?;
    Ok(unitfile::decode(&bytes).with_context(failed)?.into_owned())
}

async fn change(
    client: &Client,
    set: &str,
    request: &VariablesRequest,
    blocking: &Blocking,
) -> Result<ExitCode> {
    let limit = crate::wait::wait_limit(blocking.block_attempts).unwrap_or(Duration::MAX);
    let sent = tokio::time::timeout(limit, send_in_turn(client, set, request)).await;
    let plan = sent
        .map_err(|_| anyhow!("stopped waiting; see \"fleetctl history --set {set}\""))
        .and_then(|plan| Ok(plan?))
        .with_context(|| format!("Unable to change the variables of {set}"))?;
    if request.dry_run {
        return deployment::report_dry_run(client, &plan).await;
    }
    if !plan.changes {
        output::print("The variables have these values already");
        return Ok(ExitCode::SUCCESS);
    }
    Ok(exit_code(
        deployment::follow(client, &plan, blocking).await?,
    ))
}

/// Sends the request when the set has no deployment in progress. Repeats it if another client has
/// been faster.
async fn send_in_turn(
    client: &Client,
    set: &str,
    request: &VariablesRequest,
) -> Result<Plan, ClientError> {
    loop {
        let before = latest_deployment(client, set).await?;
        // the server refuses the request while canaries wait for a person
        if let Some(active) = before.as_ref().filter(|it| !it.has_ended() && !it.canary) {
            let number = active.number;
            output::eprint(&format!("Waiting for deployment {number} of set {set}"));
            let mut watch = client.watch_deployment(set, number).await?;
            while !watch.next().await?.iter().any(Deployment::has_ended) {}
            continue;
        }
        let result = send(client, set, request).await;
        if result
            .as_ref()
            .is_err_and(|error| error.code() == Some(409))
        {
            let after = latest_deployment(client, set).await?;
            if after.map(|it| it.number) != before.map(|it| it.number) {
                continue;
            }
        }
        return result;
    }
}

async fn send(client: &Client, set: &str, request: &VariablesRequest) -> Result<Plan, ClientError> {
    if warnings::policy().strict && !request.dry_run {
        // a dry run lets fleetctl print the warnings with their names
        let dry_run = VariablesRequest {
            dry_run: true,
            ..request.clone()
        };
        warnings::check(&client.change_variables(set, &dry_run).await?.warnings)?;
    }
    client.change_variables(set, request).await
}

async fn latest_deployment(client: &Client, set: &str) -> Result<Option<Deployment>, ClientError> {
    let mut sets = client.brief_sets().await?.into_iter();
    Ok(sets.find(|it| it.name == set).and_then(|it| it.deployment))
}
