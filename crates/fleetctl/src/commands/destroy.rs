//! `fleetctl destroy UNIT...`: deletes units. Does not wait until they have stopped, as scripts
//! expect.

use std::process::ExitCode;

use clap::Args;
use client::{Client, ClientError};
use unitfile::UnitName;

use super::stop_unload::Options;
use super::{exit_code, unit_arguments};
use crate::unit_argument::{UnitArgument, expand_patterns, instances_argument};
use crate::unit_changes::destroy_units;
use crate::{format, output};

/// Stop and delete units
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Destroy {
    #[command(flatten)]
    pub(super) options: Options,
}

const HELP: &str = "\
Example:
  fleetctl destroy hello.service";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let Some(arguments) = unit_arguments(&options.units) else {
        return Ok(ExitCode::SUCCESS);
    };
    let arguments = expand_patterns(client, arguments, |_| true).await?;
    let arguments = crate::quadlets::with_members(client, arguments, false).await?;
    let names = arguments
        .iter()
        .filter(|argument| argument.has_valid_name())
        .map(|argument| argument.name.as_str());
    let (any_found, all_succeeded) = destroy_units(client, names).await?;
    if !any_found {
        output::eprint("Units not found in registry");
    }
    for UnitArgument { name, .. } in &arguments {
        if let Some(instances) = instances_argument(name) {
            report_instances(client, name, &instances).await?;
        }
    }
    Ok(exit_code(all_succeeded))
}

/// Names the instances of a deleted template: they remain, as in fleet 1.0.
async fn report_instances(
    client: &Client,
    template: &str,
    argument: &str,
) -> Result<(), ClientError> {
    let is_instance = |unit: &String| {
        let template_of = UnitName::parse(unit).ok().and_then(|name| name.template());
        template_of.is_some_and(|name| name.as_str() == template)
    };
    let units = client.units().await?.into_iter().map(|unit| unit.name);
    let instances: Vec<String> = units.filter(is_instance).collect();
    if !instances.is_empty() {
        let names: Vec<&str> = instances.iter().map(String::as_str).collect();
        output::eprint(&format!(
            "The instances of {template} remain: {}; delete them with \"fleetctl destroy {argument}\"",
            format::names(&names)
        ));
    }
    Ok(())
}
