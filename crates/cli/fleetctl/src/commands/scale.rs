//! `fleetctl scale TEMPLATE COUNT`: starts and removes instances of a template.

use std::process::ExitCode;

use anyhow::{Context, ensure};
use clap::Args;
use client::{Client, unit_file};
use model::{DesiredState, requirements};
use unit_directory::{Scaling, scale};
use unitfile::{UnitFile, UnitName};

use super::exit_code;
use crate::args::Blocking;
use crate::output;
use crate::planned_changes::{Change, PlannedUnit, PutChange, make_changes};
use crate::unit_argument::find_argument;

/// Set the number of instances of a template
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Template, such as web@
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
the number that the template has in Instances=.

Example:
  fleetctl scale web@ 5";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let template = parse_template(client, &options.template).await?;
    let service = [
        template.to_string(),
        template.as_str().replacen('@', "@*", 1),
    ];
    let service = crate::unit_argument::parse_arguments(&service);
    crate::wait::after_deployments(client, &service, &options.blocking).await;
    let existing = client
        .unit_summaries()
        .await
        .context("Error retrieving list of units")?;
    let scaling = scale(&template, options.count, &existing)?;
    let unit = client.unit(template.as_str()).await?;
    let file = unit
        .and_then(|unit| unit_file(&unit).ok())
        .with_context(|| format!("the cluster has no unit file for {template}"))?;
    let changes = changes(&scaling, &file);
    if changes.is_empty() {
        output::eprint(&format!(
            "{template} has {} instances already",
            options.count
        ));
    }
    let succeeded = make_changes(client, &scaling.set, &changes, &options.blocking).await?;
    if let Some(count) = requirements::instances(&file).filter(|count| *count != options.count) {
        output::eprint(&format!(
            "{template} has Instances={count}: the next \"fleetctl apply\" returns to this number"
        ));
    }
    Ok(exit_code(succeeded))
}

async fn parse_template(client: &Client, argument: &str) -> anyhow::Result<UnitName> {
    let name = find_argument(client, argument).await.name;
    let template =
        UnitName::parse(&name).with_context(|| format!("{name:?} is not a valid unit name"))?;
    ensure!(
        template.is_template(),
        "{template} is not a template; name one such as web@"
    );
    Ok(template)
}

fn changes(scaling: &Scaling, file: &UnitFile) -> Vec<PlannedUnit> {
    let starts = scaling.start.iter().map(|(name, is_new)| PlannedUnit {
        name: name.clone(),
        change: Change::Put(PutChange {
            file: is_new.then(|| requirements::instance_file(file)),
            state: DesiredState::Launched,
            is_retry: false,
            in_set: !scaling.set.is_empty(),
            started_by: None,
        }),
    });
    let removals = scaling.remove.iter().map(|name| PlannedUnit {
        name: name.clone(),
        change: Change::Remove,
    });
    starts.chain(removals).collect()
}
