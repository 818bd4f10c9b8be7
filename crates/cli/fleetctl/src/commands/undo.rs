//! `fleetctl undo UNIT|--set SET`: returns a unit, a service or a whole set to an earlier state.

use std::process::ExitCode;

use anyhow::Context;
use api_types::v2::{Plan, UndoRequest, UnitUndo, UnitUndoRequest};
use clap::Args;
use client::{Client, ClientError};
use model::text::shell_word;
use serde::Serialize;
use terminal::{output, warnings};
use unitfile::UnitName;

use super::exit_code;
use super::history::{Found, Subject, submitted};
use crate::args::{Blocking, OutputFormat};
use crate::deployment;
use crate::json_result::JsonResult;
use crate::problems;
use crate::similar_units::unit_not_found;
use crate::submission::with_latest_state;
use crate::unit_changes::follow_replacements;

/// Return a set to an earlier deployment, or units to an earlier version
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// The unit or the set.
    #[command(flatten)]
    subject: Subject,
    /// Number of a deployment, or version of the unit [default: the previous one]
    #[arg(long, value_name = "N|VERSION")]
    to: Option<String>,
    /// Describe the deployment for "fleetctl history"
    #[arg(short, long, value_name = "TEXT")]
    message: Option<String>,
    /// Show what would change in the set, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Stop the set, and also return its volumes to the backups from before the undone deployment
    #[arg(long)]
    with_data: bool,
    /// Keep the present values of all credentials, such as a password that was changed since
    #[arg(long)]
    keep_credentials: bool,
    /// Output format: text or json
    #[arg(short = 'o', long, value_enum, default_value = "text")]
    #[arg(hide_possible_values = true)]
    output: OutputFormat,
    /// How long to wait.
    #[command(flatten)]
    blocking: Blocking,
}

const HELP: &str = "\
For a set, the unit files, credentials and numbers of instances return together, as the next
deployment. By default, that is the last deployment that succeeded before the present one.

--with-data takes back a migration. All units of the set stop, the backups of
VolumeBackup=deployment are restored, and the earlier programs start. The replaced data is set
aside. Nothing changes if such a backup is missing. To reverse that undo, run it again with --to and
the number of the undone deployment.

With a unit, or a template for all its instances, running units are updated one after the other, as
with `fleetctl start --replace`. A second `undo` returns to the state before the first one.

After an apply that has failed, `undo` never goes back further than to the state before that apply,
unless --to says so. \"fleetctl history\" lists the numbers and versions.

With --output json, stdout has one object, even after a failure.

Examples:
  fleetctl undo shop
  fleetctl undo shop --to 9
  fleetctl undo shop --with-data
  fleetctl undo hello.service --to 3fa2b1c
  fleetctl undo web@                           all instances of web@.service";

/// The server's answer, for `--output json`.
#[derive(Serialize)]
#[serde(untagged)]
enum Answer {
    Set(Box<Plan>),
    Unit(Box<UnitUndo>),
}

pub(crate) async fn run(
    client: anyhow::Result<Client>,
    options: &Options,
) -> anyhow::Result<ExitCode> {
    let (json, mut answer) = (JsonResult::begin(options.output), None);
    let outcome = async {
        let client = &client?;
        match options.subject.find(client).await? {
            Found::Set(set) => undo_set(client, &set, options, &mut answer).await,
            Found::Unit(unit)
                if options.dry_run || options.with_data || options.message.is_some() =>
            {
                output::eprint(&format!(
                    "Error: --dry-run, --with-data and --message need a set, and {unit} is none. Run 'fleetctl help undo' for usage."
                ));
                Ok(ExitCode::from(crate::USAGE_ERROR))
            }
            Found::Unit(unit) => undo_unit(client, unit, options, &mut answer).await,
        }
    }
    .await;
    if let Some(json) = json {
        json.print(outcome.as_ref(), answer)?;
    }
    outcome
}

async fn undo_set(
    client: &Client,
    set: &str,
    options: &Options,
    answer: &mut Option<Answer>,
) -> anyhow::Result<ExitCode> {
    let parse = |to: &String| {
        let number = to.parse().ok();
        number.with_context(|| format!("{to:?} is not the number of a deployment"))
    };
    let request = UndoRequest {
        to: options.to.as_ref().map(parse).transpose()?,
        message: options.message.clone().unwrap_or_default(),
        keep_credentials: options.keep_credentials,
        dry_run: options.dry_run,
        with_data: options.with_data,
    };
    let failed = || format!("Unable to undo {set}");
    if warnings::policy().strict && !options.dry_run {
        // check the warnings of a dry run first, so that they count together with those of fleetctl
        let dry_run = UndoRequest {
            dry_run: true,
            ..request.clone()
        };
        if let Ok(plan) = client.undo_set(set, &dry_run).await {
            warnings::check(&plan.warnings)?;
        }
    }
    let plan = client.undo_set(set, &request).await.with_context(failed)?;
    if let Some(number) = plan.deployment.returns_to
        && !plan.deployment.has_ended()
    {
        output::eprint(&format!("Returning set {set} to deployment {number}"));
    }
    if options.dry_run {
        *answer = Some(Answer::Set(plan.clone().into()));
        return deployment::report_dry_run(client, &plan).await;
    }
    let followed = deployment::follow(client, &plan, &options.blocking).await;
    if options.output == OutputFormat::Json {
        *answer = Some(Answer::Set(with_latest_state(client, plan).await.into()));
    }
    let succeeded = followed?;
    if succeeded && !options.blocking.no_block {
        output::eprint(&problems::remarks(
            &problems::of_set(client, set, &[]).await,
        ));
    }
    Ok(exit_code(succeeded))
}

async fn undo_unit(
    client: &Client,
    argument: String,
    options: &Options,
    answer: &mut Option<Answer>,
) -> anyhow::Result<ExitCode> {
    let name = UnitName::parse(&argument)
        .with_context(|| format!("{argument:?} is not a valid unit name"))?;
    let request = UnitUndoRequest {
        to: options.to.clone().unwrap_or_default(),
        keep_credentials: options.keep_credentials,
        ..UnitUndoRequest::default()
    };
    if warnings::policy().strict {
        let dry_run = UnitUndoRequest {
            dry_run: true,
            ..request.clone()
        };
        if let Ok(undo) = client.undo_unit(name.as_str(), &dry_run).await
            && !undo.withdrawn
        {
            warnings::check(&undo.warnings)?;
        }
    }
    let undo = match client.undo_unit(name.as_str(), &request).await {
        Ok(undo) => undo,
        Err(ClientError::Api { code: 404, .. }) => {
            return Err(unit_not_found(client, &argument).await);
        }
        // the message names the unit
        Err(error @ ClientError::Api { code: 409, .. }) => return Err(error.into()),
        Err(error) => return Err(error).context(format!("Unable to undo {name}")),
    };
    announce(&name, &undo);
    *answer = Some(Answer::Unit(undo.clone().into()));
    // after a change that has failed and was rolled back, there is nothing to undo
    let is_complete =
        undo.withdrawn || follow_replacements(client, undo.units, &options.blocking).await?;
    Ok(exit_code(is_complete))
}

fn announce(name: &UnitName, undo: &UnitUndo) {
    let previous = &undo.previous;
    if undo.withdrawn {
        return output::eprint(&format!(
            "Nothing to undo: the last change of {name} has failed, and it keeps version {:.7}; \
             \"fleetctl undo {} --to {:.7}\" goes back further",
            undo.present.hash,
            shell_word(name.as_str()),
            previous.hash
        ));
    }
    let author = match previous.author.as_str() {
        "" => String::new(),
        author => format!(" by {author}"),
    };
    output::eprint(&format!(
        "Returning {name} to version {:.7} ({}{author})",
        previous.hash,
        submitted(previous.time)
    ));
    undo.warnings.iter().for_each(warnings::warn);
}
