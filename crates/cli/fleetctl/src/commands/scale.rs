//! `fleetctl scale TEMPLATE COUNT`: starts and removes instances of a template.

use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, ensure};
use api_types::v2::{ScaleRequest, Scaled};
use clap::Args;
use client::{Client, ClientError};
use model::Progress;
use model::operation::Action;
use terminal::output;
use unitfile::UnitName;

use super::exit_code;
use crate::args::Blocking;
use crate::unit_argument::wider::find_service;
use crate::wait::{Goal, request_refused, until_operation_ends, wait_limit};

/// How long the command waits for the removal of instances in spite of `--no-block`.
const REMOVAL_LIMIT: Duration = Duration::from_secs(10);

/// Set the number of instances of a template
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Template or process, such as web@ or web
    template: String,
    /// Number of instances
    #[arg(value_parser = clap::value_parser!(u32).range(0..=i64::from(model::requirements::MAX_INSTANCES)))]
    count: u32,
    /// How long to wait.
    #[command(flatten)]
    blocking: Blocking,
}

const HELP: &str = "\
Starts the instances 1 to COUNT, and removes those with higher numbers. \"fleetctl apply\" returns to
the number that the template has in Instances=. The cluster continues if the command is interrupted.

Example:
  fleetctl scale web@ 5";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let template = parse_template(client, &options.template).await?;
    if crate::unit_argument::find_argument(client, &options.template)
        .await
        .name
        != template.as_str()
    {
        let scaling =
            unit_directory::scale(&template, options.count, &client.unit_summaries().await?);
        ensure!(
            scaling.is_ok_and(|it| it.remove.is_empty()),
            "Removing instances needs the full name: \"fleetctl scale {template} {}\"",
            options.count
        );
    }
    let patterns = [
        template.to_string(),
        template.as_str().replacen('@', "@*", 1),
    ];
    let service = crate::unit_argument::parse_arguments(client.namespace(), &patterns);
    crate::wait::after_deployments(client, &service, &options.blocking).await;
    let Options {
        count, blocking, ..
    } = options;
    let request = ScaleRequest {
        count: *count,
        no_wait: blocking.no_block,
        pending_seconds: wait_limit(blocking.block_attempts).map_or(0, |limit| limit.as_secs()),
    };
    let scaled = client.scale(template.as_str(), &request).await;
    // a user who may change nothing still succeeds if the count is right already
    if let Err(ClientError::Api { code: 403, .. }) = scaled
        && has_count(client, &template, *count).await
    {
        output::eprint(&format!("{template} has {count} instances already"));
        return Ok(ExitCode::SUCCESS);
    }
    let scaled = scaled.map_err(|error| match error {
        // a conflict needs no context: its message already names the template or an instance
        ClientError::Api { code: 409, .. } => anyhow::Error::new(error),
        error => anyhow::Error::new(error).context(format!("Unable to scale {template}")),
    })?;
    let succeeded = follow(client, &scaled, options).await?;
    if let Some(instances) = scaled.instances.filter(|instances| instances != count) {
        output::eprint(&format!(
            "{template} has Instances={instances}: the next \"fleetctl apply\" returns to this number"
        ));
    }
    Ok(exit_code(succeeded))
}

/// Whether scaling to `count` is known to change nothing.
async fn has_count(client: &Client, template: &UnitName, count: u32) -> bool {
    let Ok(units) = client.unit_summaries().await else {
        return false;
    };
    unit_directory::scale(template, count, &units)
        .is_ok_and(|scaling| scaling.start.is_empty() && scaling.remove.is_empty())
}

/// Prints the same lines as `fleetctl start`, because scripts read them.
fn report_starts(scaled: &Scaled, options: &Options) {
    let (operation, no_block) = (&scaled.operation, options.blocking.no_block);
    let template = &operation.subject;
    if operation.steps.is_empty() {
        output::eprint(&format!(
            "{template} has {} instances already",
            options.count
        ));
    }
    let mut launched = Vec::new();
    for step in operation
        .steps
        .iter()
        .filter(|step| step.action != Action::Remove)
    {
        let (unit, is_new) = (&step.unit, step.action == Action::Add);
        if step.progress == Progress::Refused {
            output::eprint(&request_refused(Goal::Started, unit, is_new, &step.reason));
            continue;
        }
        launched.push(unit);
        if is_new && !std::io::stdout().is_terminal() {
            output::print(&format!("Unit {unit} inactive"));
        }
    }
    let kind = if scaled.global { "global unit" } else { "unit" };
    if no_block || scaled.global {
        for unit in launched {
            output::print(&format!("Triggered {kind} {unit} start"));
        }
    }
}

/// Waits for the scaling, and returns whether it has succeeded. With `--no-block`, it waits only if
/// an instance is removed or was refused, and for at most [`REMOVAL_LIMIT`].
async fn follow(client: &Client, scaled: &Scaled, options: &Options) -> anyhow::Result<bool> {
    report_starts(scaled, options);
    let (operation, no_block) = (&scaled.operation, options.blocking.no_block);
    let template = &operation.subject;
    let only_starts_units = operation
        .steps
        .iter()
        .all(|step| step.action != Action::Remove && step.progress != Progress::Refused);
    if no_block && only_starts_units {
        return Ok(true);
    }
    let limit = if no_block {
        Some(REMOVAL_LIMIT)
    } else {
        wait_limit(options.blocking.block_attempts)
    };
    let continues = || format!("Stopped waiting for {template}; the cluster continues to scale it");
    let outcome = until_operation_ends(client, operation.clone(), limit, output::print).await;
    let latest = outcome.with_context(continues)?;
    if !latest.has_ended() {
        output::eprint(&continues());
        return Ok(no_block);
    }
    Ok(latest.has_succeeded())
}

async fn parse_template(client: &Client, argument: &str) -> anyhow::Result<UnitName> {
    let name = find_service(client, argument, |unit| unit.service.is_template())
        .await?
        .name;
    let template =
        UnitName::parse(&name).with_context(|| format!("{name:?} is not a valid unit name"))?;
    ensure!(
        template.is_template(),
        "{template} is not a template; name one such as web@"
    );
    Ok(template)
}
