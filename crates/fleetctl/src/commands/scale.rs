//! `fleetctl scale TEMPLATE COUNT`: starts and removes instances of a template.

use std::collections::HashMap;
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use clap::Args;
use client::{Client, unit_file};
use directory::{instance, instance_number};
use fleet::v2::UnitSummary;
use fleet::{DesiredState, requirements};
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
    #[arg(value_parser = clap::value_parser!(u32).range(0..=i64::from(fleet::requirements::MAX_INSTANCES)))]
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
    let existing = client
        .unit_summaries()
        .await
        .context("Error retrieving list of units")?;
    let Some(stored) = existing.iter().find(|unit| unit.name == template.as_str()) else {
        bail!(
            "the cluster has no template {template}; submit it with \"fleetctl submit {template}\""
        );
    };
    let unit = client.unit(template.as_str()).await?;
    let file = unit
        .and_then(|unit| unit_file(&unit).ok())
        .with_context(|| format!("the cluster has no unit file for {template}"))?;
    let set = stored.set.clone();
    let changes = plan(&template, &file, options.count, &set, existing)?;
    if changes.is_empty() {
        output::eprint(&format!(
            "{template} has {} instances already",
            options.count
        ));
    }
    let succeeded = make_changes(client, &set, &changes, &options.blocking).await?;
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

/// Starts the instances 1 to `count`, and removes those with higher numbers.
fn plan(
    template: &UnitName,
    file: &UnitFile,
    count: u32,
    set: &str,
    existing: Vec<UnitSummary>,
) -> anyhow::Result<Vec<PlannedUnit>> {
    let mut numbered: HashMap<UnitName, UnitSummary> = HashMap::new();
    for unit in existing {
        if let Ok(name) = UnitName::parse(&unit.name)
            && name.template().as_ref() == Some(template)
            && instance_number(&name).is_some()
        {
            ensure!(
                unit.set.is_empty() || unit.set == set,
                "{name} belongs to the set {:?}, and its template does not",
                unit.set
            );
            numbered.insert(name, unit);
        }
    }
    let mut changes = Vec::new();
    for number in 1..=count {
        let name = instance(template, number).context("the name of the template is too long")?;
        let current = numbered.remove(&name);
        if current
            .as_ref()
            .is_some_and(|unit| unit.desired_state == DesiredState::Launched)
        {
            continue;
        }
        let file = current.is_none().then(|| requirements::instance_file(file));
        changes.push(PlannedUnit {
            name,
            change: Change::Put(PutChange {
                file,
                state: DesiredState::Launched,
                is_retry: false,
                in_set: !set.is_empty(),
                started_by: None,
            }),
        });
    }
    let surplus = numbered.into_keys().map(|name| PlannedUnit {
        name,
        change: Change::Remove,
    });
    changes.extend(surplus);
    changes.sort_by_key(|unit| instance_number(&unit.name));
    Ok(changes)
}
