//! `fleetctl credential ...`: sets, lists and deletes the credentials that units read.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, ensure};
use api_types::v2;
use clap::{Args, Subcommand};
use client::Client;
use local_units::local_file;
use model::credentials::{used_credentials, with_credential_versions};
use model::limits::CREDENTIAL;
use terminal::format::or_dash;
use terminal::{output, table};
use unitfile::UnitFile;

use super::exit_code;
use crate::args::{Blocking, OutputFormat};
use crate::namespace::GivenName;
use crate::timestamp;
use crate::unit_changes::replace_files;

/// Manage the configuration files and secrets that units read
#[derive(Debug, Args)]
#[command(infer_subcommands = true, after_help = HELP)]
pub(crate) struct Options {
    /// Without a command, fleetctl lists the credentials.
    #[command(subcommand)]
    command: Option<CredentialCommand>,
}

/// The commands below `credential`.
#[derive(Debug, Subcommand)]
pub(crate) enum CredentialCommand {
    /// Set the value of a credential, and update the units that name it
    #[command(after_help = SET_HELP)]
    Set(CredentialSet),
    /// List the credentials, without their values
    List {
        /// Output format
        #[arg(short = 'o', long, value_enum, default_value = "text")]
        output: OutputFormat,
    },
    /// Delete credentials that no unit names
    Delete {
        /// Names of the credentials
        #[arg(required = true, value_name = "NAME")]
        names: Vec<GivenName>,
    },
}

/// Options of `credential set`.
#[derive(Debug, Args)]
pub(crate) struct CredentialSet {
    /// Name of the credential, as in `LoadCredential=NAME`
    name: GivenName,
    /// File with the value [default: standard input]
    file: Option<PathBuf>,
    /// Accept an empty value in place of an existing one
    #[arg(long)]
    allow_empty: bool,
    /// How long to wait.
    #[command(flatten)]
    blocking: Blocking,
}

const SET_HELP: &str = "\
Running units that name the credential are restarted one after the other, as with `fleetctl start
--replace`. If one of them fails, they return to the previous value.

Examples:
  fleetctl credential set nginx.conf nginx.conf
  pwgen 32 1 | fleetctl credential set db-password";

const HELP: &str = "\
A unit reads a credential with `LoadCredential=NAME` in its `[Service]` section, from the file
${CREDENTIALS_DIRECTORY}/NAME, in its unit file as well. Values are encrypted in the cluster's
records, and no command prints them.

Examples:
  fleetctl credential set nginx.conf < nginx.conf
  fleetctl credential list";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    match &options.command {
        Some(CredentialCommand::Set(options)) => set(client, options).await,
        Some(CredentialCommand::Delete { names }) => delete(client, names).await,
        Some(CredentialCommand::List { output }) => list(client, *output).await,
        None => list(client, OutputFormat::Text).await,
    }
}

async fn set(client: &Client, options: &CredentialSet) -> anyhow::Result<ExitCode> {
    let name = &options.name.qualified(client);
    let value = read_value(options)?;
    crate::wait::after_deployments_of_credential(client, name, &options.blocking).await;
    // `cat missing | fleetctl credential set` must not replace a secret
    ensure!(
        options.allow_empty || !erases_value(client, name, &value).await?,
        "Unable to set {name}: {} is empty; add --allow-empty if the credential is to have no value",
        match &options.file {
            Some(path) => path.display().to_string(),
            None => local_file::stdin_name(),
        }
    );
    for (line, unset) in unit_directory::Unset::in_credential(&value) {
        unset
            .warning(format!("{name}:{line}"), options.allow_empty)
            .iter()
            .for_each(terminal::warnings::warn);
    }
    let dry_run = false;
    let change = client
        .set_credential(name, &value, dry_run)
        .await
        .with_context(|| format!("Unable to set {name}"))?;
    change.warnings.iter().for_each(terminal::warnings::warn);
    output::print(&if change.changed {
        format!("Credential {name} set")
    } else {
        format!("Credential {name} has this value already")
    });
    // update the units even if the value is the same: an earlier command may have been interrupted
    let files = outdated_files(client, name, &change.version).await?;
    let is_complete = replace_files(client, files, &options.blocking).await?;
    Ok(exit_code(is_complete))
}

/// Whether `value` is blank, and would replace a different value that is not empty.
async fn erases_value(client: &Client, name: &str, value: &[u8]) -> anyhow::Result<bool> {
    if !value.trim_ascii().is_empty() {
        return Ok(false);
    }
    let failed = || format!("Unable to set {name}");
    let existing = client.credentials().await.with_context(failed)?;
    if !existing
        .iter()
        .any(|credential| credential.name == name && credential.size > 0)
    {
        return Ok(false);
    }
    let dry_run = true;
    let compared = client.set_credential(name, value, dry_run).await;
    Ok(compared.with_context(failed)?.changed)
}

fn read_value(options: &CredentialSet) -> anyhow::Result<Vec<u8>> {
    let Some(path) = &options.file else {
        if std::io::stdin().is_terminal() {
            output::eprint("Reading the value from the terminal; end it with Ctrl-D");
        }
        return local_file::read_stdin(CREDENTIAL.max)
            .with_context(|| format!("cannot read {}", local_file::stdin_name()));
    };
    local_file::read(path, CREDENTIAL.max)
        .with_context(|| format!("cannot read {}", path.display()))
}

/// Finds the units that name another version of a credential, and returns their files with
/// `version` in its place.
async fn outdated_files(
    client: &Client,
    name: &str,
    version: &str,
) -> anyhow::Result<Vec<(String, UnitFile)>> {
    let units = client
        .unit_files()
        .await
        .context("Error retrieving units")?;
    let mut files = Vec::new();
    for (unit, file) in units {
        let mut versions = BTreeMap::new();
        let mut is_outdated = false;
        for credential in used_credentials(&file) {
            let is_current = credential.version.as_deref() == Some(version);
            if credential.name == name {
                is_outdated = !is_current;
                versions.insert(credential.name, version.to_owned());
            } else if let Some(version) = credential.version {
                versions.insert(credential.name, version);
            }
        }
        if is_outdated {
            files.push((unit.to_string(), with_credential_versions(&file, &versions)));
        }
    }
    Ok(files)
}

async fn delete(client: &Client, names: &[GivenName]) -> anyhow::Result<ExitCode> {
    for name in names {
        let name = &name.qualified(client);
        client
            .delete_credential(name)
            .await
            .with_context(|| format!("Unable to delete {name}"))?;
        output::print(&format!("Credential {name} deleted"));
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(client: &Client, format: OutputFormat) -> anyhow::Result<ExitCode> {
    let mut credentials = client
        .credentials()
        .await
        .context("Unable to list the credentials")?;
    credentials.retain(|credential| client.namespace().contains(&credential.name));
    // The column with the time keeps the header `SET` for scripts. People get `CHANGED`, because
    // they would take `SET` for a set of units.
    let is_terminal = std::io::stdout().is_terminal();
    let time = if is_terminal { "CHANGED" } else { "SET" };
    let header = ["CREDENTIAL", "SIZE", time, "AUTHOR", "UNITS"];
    let rows = credentials.iter().map(row);
    match format {
        OutputFormat::Json => output::print_json(&credentials)?,
        OutputFormat::Text => output::print(&table::with_header(header, rows)),
    }
    Ok(ExitCode::SUCCESS)
}

fn row(credential: &v2::Credential) -> [String; 5] {
    [
        credential.name.clone(),
        credential.size.to_string(),
        timestamp::format_seconds(credential.time),
        or_dash(&credential.author),
        or_dash(&credential.units.join(",")),
    ]
}
