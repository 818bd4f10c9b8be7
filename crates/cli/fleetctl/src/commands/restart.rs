//! `fleetctl restart UNIT...`: has the cluster restart units, one after the other.

use std::io::{IsTerminal, stderr};
use std::process::ExitCode;

use anyhow::ensure;
use application::Target;
use clap::Args;
use client::Client;
use model::{DesiredState, Kind, Verb};
use terminal::output;

use super::{exit_code, is_scheduled, no_units, suggest_instances, units_to_change};
use crate::args::Blocking;
use crate::namespace::GivenName;
use crate::orders::give_order;
use crate::resolve::{FileAction, ResolvedUnit, UnknownUnit, resolve_or_widen};
use crate::similar_units::{unit_not_found, with_similar_units};
use crate::unit_argument::{UnitArgument, wider};
use crate::unit_changes::{UnitChange, send_changes};
use crate::wait::Goal;

/// Restart units, one after the other
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Units, processes, sets, domains, or patterns such as 'web@*'
    units: Vec<String>,
    /// Restart the services of this set, even if a unit has the same name
    #[arg(long, value_name = "NAME", conflicts_with = "units")]
    set: Option<GivenName>,
    /// How long to wait.
    #[command(flatten)]
    blocking: Blocking,
    /// Accepted for scripts; the command uses only the API.
    #[arg(long, hide = true)]
    ssh_port: Option<u16>,
}

const HELP: &str = "\
Each unit must stay healthy for UpdateSettleSec= before the next one follows. The
first failure ends the restart. The cluster continues if the command is interrupted.

Examples:
  fleetctl restart web                         all instances of web@ or shop-web@
  fleetctl restart shop                        all services of the set, but no jobs";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let texts = match &options.set {
        Some(set) => running_units(&wider::find_set(client, set).await?.1)?,
        None if options.units.is_empty() => return Ok(no_units()),
        None => options.units.clone(),
    };
    let arguments = units_to_change(client, &texts, &options.blocking, is_scheduled).await?;
    let select = async |_: &UnitArgument, target: &Target| running_units(target);
    let units = match resolve_or_widen(client, arguments, None, select).await? {
        Ok((units, _)) => units,
        Err(error) => return Err(unresolved(client, error).await),
    };
    let (new, mut existing): (Vec<ResolvedUnit>, Vec<ResolvedUnit>) = units
        .into_iter()
        .partition(|unit| matches!(unit.file, FileAction::Submit(_)));
    // as in fleet 1.0, a new unit is submitted and not started
    let submissions: Vec<UnitChange> = new.into_iter().filter_map(UnitChange::submit).collect();
    let sent = send_changes(client, Goal::Submitted, &submissions).await?;
    existing.retain(may_restart);
    let names = existing.iter().map(|unit| unit.name.to_string()).collect();
    let failed = give_order(client, Verb::Restart, names, &options.blocking).await?;
    Ok(exit_code(failed.is_empty() && sent.refused.is_empty()))
}

/// The launched units of a target. Those of a set are its services: a restart would run its jobs.
pub(super) fn running_units(target: &Target) -> anyhow::Result<Vec<String>> {
    let units = target.copies().filter(|unit| {
        let fits = target.set().is_none() || matches!(unit.kind, Kind::Service { .. });
        fits && (unit.desired == DesiredState::Launched || unit.is_running)
    });
    let names = Vec::from_iter(units.map(|unit| unit.name.to_string()));
    let (name, full_name) = (target.meaning.name(), wider::full_name(target));
    ensure!(
        !names.is_empty(),
        "No service of {name} is started; run \"fleetctl start {full_name}\""
    );
    Ok(names)
}

/// Words the error for an argument that cannot be resolved. For an unknown unit, scripts get the
/// message of fleet 1.0, which would have tried to submit it.
async fn unresolved(client: &Client, error: anyhow::Error) -> anyhow::Error {
    let prefix = Goal::Submitted.error_prefix();
    match error.downcast::<UnknownUnit>() {
        Ok(unit) if stderr().is_terminal() => unit_not_found(client, unit.name.as_str()).await,
        Ok(unit) => {
            with_similar_units(client, unit.name.as_str(), &format!("{prefix}: {unit}")).await
        }
        Err(error) => error.context(prefix),
    }
}

/// Whether a unit is loaded or launched. Reports an inactive one; as in fleet 1.0, that does not
/// fail the command.
fn may_restart(ResolvedUnit { name, status, .. }: &ResolvedUnit) -> bool {
    let is_scheduled = status.desired_state.known() > Some(DesiredState::Inactive);
    if !is_scheduled {
        output::eprint(&format!("Unable to restart unit {name} in state inactive"));
        suggest_instances("restart", name.as_str());
    }
    is_scheduled
}
