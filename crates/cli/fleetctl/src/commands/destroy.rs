//! `fleetctl destroy UNIT...`: deletes units. Does not wait until they have stopped, as scripts
//! expect.
//!
//! `fleetctl destroy --set NAME`: takes a whole application down.

use std::process::ExitCode;

use anyhow::{Context, ensure};
use api_types::v2::{ApplyRequest, Proposal};
use clap::Args;
use client::{Client, ClientError};
use terminal::{format, output, warnings};

use super::stop_unload::Options;
use super::{exit_code, no_units, units_to_end};
use crate::args::Blocking;
use crate::namespace::GivenName;
use crate::submission::Submission;
use crate::unit_argument::{
    PodMembers, UnitArgument, instances_argument, service_of, with_members,
};
use crate::unit_changes::destroy_units;

/// Stop and delete units
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Destroy {
    #[command(flatten)]
    options: Options,
    /// Delete a set with its units, credentials and history
    #[arg(long, value_name = "NAME", conflicts_with = "units")]
    set: Option<GivenName>,
}

const HELP: &str = "\
With --set, a last deployment removes the units, after their running jobs have ended. The history is
deleted after that, so --no-block leaves it. The data of the units stays on the machines.

Examples:
  fleetctl destroy hello.service
  fleetctl destroy --set shop";

pub(crate) async fn run(client: &Client, destroy: &Destroy) -> anyhow::Result<ExitCode> {
    let options = &destroy.options;
    if let Some(set) = &destroy.set {
        let set = &set.qualified(client);
        return destroy_set(client, set, &options.blocking).await;
    }
    if options.units.is_empty() {
        return Ok(no_units());
    }
    let arguments = units_to_end(client, "destroy", &options.units, &options.blocking, |_| {
        true
    })
    .await?;
    let arguments = with_members(client, arguments, PodMembers::All).await?;
    let names = arguments
        .iter()
        .filter(|argument| argument.has_valid_name())
        .map(|argument| argument.name.as_str());
    let changes = Proposal {
        destroy: names.clone().map(str::to_owned).collect(),
        ..Proposal::default()
    };
    crate::proposal::warn(client, &changes).await?;
    warnings::check(&[])?;
    let destroyed = destroy_units(client, names).await?;
    if !destroyed.any_found {
        output::eprint("Units not found in registry");
    }
    for UnitArgument { name, .. } in &arguments {
        if let Some(instances) = instances_argument(name) {
            report_instances(client, name, &instances).await?;
        }
    }
    Ok(exit_code(destroyed.all_succeeded))
}

async fn destroy_set(client: &Client, set: &str, blocking: &Blocking) -> anyhow::Result<ExitCode> {
    let failed = || format!("Unable to destroy set {set}");
    let sets = client.sets().await.with_context(failed)?;
    ensure!(
        sets.iter().any(|existing| existing.name == set),
        "Set {set} does not exist; \"fleetctl list-sets\" lists the sets"
    );
    let nothing = ApplyRequest {
        prune: true,
        message: "destroy".to_owned(),
        ..ApplyRequest::default()
    };
    let submission = Submission::new(client, nothing);
    let succeeded = submission.apply(set, blocking).await?;
    if succeeded && !blocking.no_block {
        client.delete_set(set).await.with_context(failed)?;
        output::eprint(&format!(
            "The history of set {set} is deleted; \"fleetctl apply\" deploys its directory again"
        ));
        output::print(&format!("Set {set} destroyed"));
    }
    Ok(exit_code(succeeded))
}

/// Names the instances of a deleted template: they remain, as in fleet 1.0.
async fn report_instances(
    client: &Client,
    template: &str,
    argument: &str,
) -> Result<(), ClientError> {
    let is_instance = |unit: &String| unit != template && service_of(unit) == template;
    let units = client.units().await?.into_iter().map(|unit| unit.name);
    let instances: Vec<String> = units.filter(is_instance).collect();
    if !instances.is_empty() {
        output::eprint(&format!(
            "The instances of {template} remain: {}; delete them with \"fleetctl destroy {argument}\"",
            format::names(&instances)
        ));
    }
    Ok(())
}
