//! `fleetctl reload UNIT...`: has the cluster run the `ExecReload=` of units, one after the other.

use std::process::ExitCode;

use anyhow::bail;
use application::Target;
use clap::Args;
use client::Client;
use model::Verb;

use super::{exit_code, suggest_instances, units_to_change};
use crate::args::Blocking;
use crate::orders::give_order;
use crate::unit_argument::{UnitArgument, is_template, wider};

/// Reload the configuration of running units, one after the other
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Unit names or patterns, such as 'web@*'
    #[arg(required = true)]
    units: Vec<String>,
    /// How long to wait.
    #[command(flatten)]
    blocking: Blocking,
}

const HELP: &str = "\
Runs ExecReload= where the units run. Each unit must stay healthy for UpdateSettleSec=
before the next one follows. The first failure ends the reload.

Example:
  fleetctl reload 'proxy@*'                    all instances of proxy@.service";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let arguments = units_to_change(
        client,
        &options.units,
        &options.blocking,
        super::is_scheduled,
    )
    .await?;
    let select = async |_: &UnitArgument, target: &Target| super::restart::running_units(target);
    let names: Vec<String> = wider::widen(client, arguments, select)
        .await?
        .into_iter()
        .map(|argument| argument.name)
        .collect();
    if let Some(template) = names.iter().find(|name| is_template(name)) {
        suggest_instances("reload", template);
        bail!("Unable to reload unit {template}: a template does not run");
    }
    let failed = give_order(client, Verb::Reload, names, &options.blocking).await?;
    Ok(exit_code(failed.is_empty()))
}
