//! `fleetctl credential ...`: sets, lists and deletes the credentials that units read.

mod variables;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, ensure};
use api_types::v2;
use api_types::warning::WarningKind;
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

/// Manage the secrets, variables and configuration files that units read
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
    /// Set a credential or variables of a set, and update the units that read them
    #[command(after_help = SET_HELP)]
    #[command(
        override_usage = "fleetctl credential set [OPTIONS] <NAME> [FILE]\n       \
                                fleetctl credential set [OPTIONS] --set <SET> [NAME=VALUE]..."
    )]
    Set(CredentialSet),
    /// List the credentials or the variables of a set, without their values
    List {
        /// List the variables of this set
        #[arg(long, value_name = "SET")]
        set: Option<GivenName>,
        /// Output format
        #[arg(short = 'o', long, value_enum, default_value = "text")]
        output: OutputFormat,
    },
    /// Delete credentials that no unit names, or variables of a set
    #[command(aliases = ["remove", "unset"])]
    Delete {
        /// Names of the credentials, or of the variables
        #[arg(required = true, value_name = "NAME")]
        names: Vec<GivenName>,
        /// The set whose variables are meant.
        #[command(flatten)]
        variables: variables::Options,
        /// How long to wait.
        #[command(flatten)]
        blocking: Blocking,
    },
}

/// Options of `credential set`.
#[derive(Debug, Args)]
pub(crate) struct CredentialSet {
    /// Name of the credential, as in `LoadCredential=NAME`
    #[arg(required_unless_present = "set")]
    name: Option<GivenName>,
    /// File with the value [default: standard input]
    file: Option<PathBuf>,
    /// With `--set`, all arguments are assignments.
    #[arg(hide = true, requires = "set", value_name = "NAME=VALUE")]
    further: Vec<OsString>,
    /// The set whose variables are meant.
    #[command(flatten)]
    variables: variables::Options,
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

With --set, the arguments are variables of that set. The change is its next deployment, which
\"fleetctl undo --set\" takes back and a later \"fleetctl apply\" keeps. A single NAME gets its value
from standard input. Without arguments, standard input has NAME=VALUE lines, as in a .env file.

Examples:
  fleetctl credential set nginx.conf nginx.conf
  pwgen 32 1 | fleetctl credential set db-password
  fleetctl credential set --set shop PAGE_SIZE=50 THEME=dark
  pwgen 32 1 | fleetctl credential set --set shop SECRET_KEY";

const HELP: &str = "\
A unit reads a credential with `LoadCredential=NAME` in its `[Service]` section, from the file
${CREDENTIALS_DIRECTORY}/NAME, in its unit file as well. Values are encrypted in the cluster's
records, and no command prints them. With --set, the commands work on single variables in the
credentials that the units of a set read with `EnvironmentFile=%d/NAME`.

Examples:
  fleetctl credential set nginx.conf < nginx.conf
  fleetctl credential list
  fleetctl credential set --set shop PAGE_SIZE=50
  fleetctl credential list --set shop
  fleetctl credential delete --set shop PAGE_SIZE";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    match &options.command {
        Some(CredentialCommand::Set(options)) => match (&options.variables.set, &options.name) {
            (Some(set), _) => variables::set(client, set, options).await,
            (None, name) => set(client, name.as_ref().context("NAME is missing")?, options).await,
        },
        Some(CredentialCommand::Delete {
            names,
            variables,
            blocking,
        }) => match &variables.set {
            Some(set) => variables::delete(client, set, names, variables, blocking).await,
            None => delete(client, names).await,
        },
        Some(CredentialCommand::List { set, output }) => match set {
            Some(set) => variables::list(client, set, *output).await,
            None => list(client, *output).await,
        },
        None => list(client, OutputFormat::Text).await,
    }
}

async fn set(
    client: &Client,
    name: &GivenName,
    options: &CredentialSet,
) -> anyhow::Result<ExitCode> {
    let missing_file = options.file.iter().filter(|path| !path.exists());
    let mut words = missing_file
        .filter_map(|it| it.to_str())
        .chain([name.as_typed()]);
    if let Some((variable, _)) = words.find_map(|word| word.split_once('=')) {
        anyhow::bail!("Unable to set {variable}: add --set with the name of the variable's set");
    }
    let name = &name.qualified(client);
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
    warn_if_mistyped(client, name).await;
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

/// Warns if no unit uses a credential, while units use one with a similar name.
async fn warn_if_mistyped(client: &Client, name: &str) {
    // the next request reports a server that fails
    let mut used = client.credentials().await.unwrap_or_default();
    used.retain(|it| !it.units.is_empty() && client.namespace().contains(&it.name));
    if used.iter().any(|credential| credential.name == name) {
        return;
    }
    let plain = |name| client.namespace().get().map_or(name, |it| it.plain(name));
    let names = used.iter().map(|credential| plain(&credential.name));
    if let Some(similar) = unit_directory::similar_name(plain(name), names) {
        terminal::warnings::warn(&WarningKind::UnusedCredential.says(format!(
            "no unit uses {name}, and {similar} keeps its value; check the spelling"
        )));
    } else if std::io::stderr().is_terminal() {
        output::eprint(&format!("No unit uses {name} yet"));
    }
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
