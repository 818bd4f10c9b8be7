//! `fleetctl history UNIT|--set SET`: lists the versions of a unit, or the deployments of a set.

use std::process::ExitCode;

use anyhow::Context;
use api_types::v2::{Deployment, Rollout, UnitVersion};
use application::Unclear;
use clap::Args;
use client::{Client, ClientError};
use model::Progress;
use terminal::format::or_dash;
use terminal::{output, table};
use unitfile::UnitName;

use crate::args::OutputFormat;
use crate::namespace::GivenName;
use crate::similar_units::unit_not_found;
use crate::timestamp;
use crate::unit_argument::{find_argument, wider};

/// Show the deployments of a set, or the versions of a unit
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// The unit or the set.
    #[command(flatten)]
    subject: Subject,
    /// Output format
    #[arg(short = 'o', long, value_enum, default_value = "text")]
    output: OutputFormat,
}

/// A unit or a set.
#[derive(Debug, Args)]
pub(super) struct Subject {
    /// Unit, template, process, set or domain
    #[arg(required_unless_present = "set")]
    unit: Option<String>,
    /// Name of a set, in place of a unit
    #[arg(long, value_name = "NAME", conflicts_with = "unit")]
    set: Option<GivenName>,
}

/// What a [`Subject`] stands for.
pub(super) enum Found {
    Set(String),
    /// A unit or a template.
    Unit(String),
}

impl Subject {
    /// Looks the subject up. A domain stands for its set.
    pub(super) async fn find(&self, client: &Client) -> anyhow::Result<Found> {
        if let Some(set) = &self.set {
            return Ok(Found::Set(set.qualified(client)));
        }
        let text = self.unit.as_deref().unwrap_or_default();
        let argument = find_argument(client, text).await;
        let Some((_, target)) = wider::find_target(client, &argument).await? else {
            return Ok(Found::Unit(argument.name));
        };
        if let Some(set) = target.set() {
            return Ok(Found::Set(set.to_owned()));
        }
        let service = Unclear::choose(text, target.services(), ToString::to_string)?;
        Ok(Found::Unit(
            service.map_or(argument.name, ToString::to_string),
        ))
    }
}

const HELP: &str = "\
The cluster keeps the last 20 deployments of a set, and five earlier versions of a unit. \"fleetctl
undo\" returns to one of them; \"fleetctl diff\" compares two deployments.

Examples:
  fleetctl history shop
  fleetctl history web@1";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    match options.subject.find(client).await? {
        Found::Set(set) => list_deployments(client, &set, options.output).await?,
        Found::Unit(unit) => list_versions(client, unit, options.output).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn list_deployments(client: &Client, set: &str, format: OutputFormat) -> anyhow::Result<()> {
    let deployments = client.deployments(set).await;
    let deployments = deployments.context("Error retrieving deployments")?;
    let header = [
        "DEPLOYMENT",
        "TIME",
        "AUTHOR",
        "COMMIT",
        "MESSAGE",
        "OUTCOME",
    ];
    let rows = deployments.iter().map(deployment_row);
    match format {
        OutputFormat::Json => output::print_json(&deployments)?,
        OutputFormat::Text => output::print(&table::with_header(header, rows)),
    }
    Ok(())
}

fn deployment_row(deployment: &Deployment) -> [String; 6] {
    let outcome = match deployment.failures.first() {
        Some(failure) => format!("{}: {}: {}", deployment.state, failure.unit, failure.reason),
        None => deployment.state.to_string(),
    };
    [
        deployment.number.to_string(),
        timestamp::format_seconds(deployment.time),
        or_dash(&deployment.author),
        or_dash(&deployment.short_commit()),
        or_dash(&deployment.description()),
        outcome,
    ]
}

async fn list_versions(client: &Client, name: String, format: OutputFormat) -> anyhow::Result<()> {
    let response = client.unit_versions(&name).await;
    if let Err(ClientError::Api { code: 404, .. }) = response {
        return Err(unit_not_found(client, &name).await);
    }
    let versions = response.with_context(|| format!("Error retrieving the versions of {name}"))?;
    if format == OutputFormat::Json {
        return Ok(output::print_json(&versions)?);
    }
    let service = model::Rollout::service(&UnitName::parse(&name)?);
    let rollouts = client.rollouts(Some(service.as_str())).await?;
    let withdrawn = rollouts
        .iter()
        .find_map(|rollout| withdrawn_row(rollout, &name, &versions));
    let outcome = table::title_if(withdrawn.is_some(), "OUTCOME");
    let header = ["VERSION", "SUBMITTED", "AUTHOR", outcome];
    let kept = versions
        .iter()
        .map(|version| row(&version.hash, version.time, &version.author, "-"));
    output::print(&table::with_header(
        header,
        withdrawn.into_iter().chain(kept),
    ));
    Ok(())
}

/// The row for a version that failed and was rolled back. It comes from the rollout, because the
/// unit's `versions` do not include it. `None` if the unit has got a later version since.
fn withdrawn_row(rollout: &Rollout, unit: &str, versions: &[UnitVersion]) -> Option<[String; 4]> {
    let (failure, present) = (rollout.failure.as_ref()?, versions.first()?);
    let target = rollout.units.iter().find(|target| {
        let has_returned =
            target.state == Progress::RollingBack || target.state == Progress::RolledBack;
        target.name == unit
            && has_returned
            && target.from == present.hash
            && target.to != target.from
    })?;
    let outcome = format!("withdrawn: {}: {}", failure.unit, failure.reason);
    (rollout.time >= present.time).then(|| row(&target.to, rollout.time, &rollout.author, &outcome))
}

fn row(hash: &str, time: u64, author: &str, outcome: &str) -> [String; 4] {
    let hash = format!("{hash:.7}");
    [hash, submitted(time), or_dash(author), outcome.to_owned()]
}

/// When a version was submitted.
pub(super) fn submitted(time: u64) -> String {
    match time {
        0 => "-".to_owned(),
        time => timestamp::format_seconds(time),
    }
}
