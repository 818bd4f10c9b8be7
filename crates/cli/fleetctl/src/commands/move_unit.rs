//! `fleetctl move UNIT MACHINE`: moves a unit to another machine.

use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use api_types::v2::{MoveRequest, Proposal};
use clap::Args;
use client::Client;
use model::Progress;
use outcome::Success;
use terminal::{output, warnings};
use tokio::time::sleep;

use crate::machines;
use crate::similar_units::unit_not_found;
use crate::unit_argument::wider::find_only_copy;
use crate::wait::{name, until_operation_ends};

/// Move a unit to another machine, together with the units tied to it
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Unit name
    unit: String,
    /// Target machine: name, ID prefix or address
    machine: String,
    /// Move units with Sticky=yes without a pause; their data stays behind
    #[arg(long)]
    sticky: bool,
    /// Move the unit even if it is the last ready instance of its service
    #[arg(long)]
    force: bool,
    /// Return immediately
    #[arg(long)]
    no_block: bool,
}

const HELP: &str = "\
The machine must meet the unit's requirements. Units that follow this one with MachineOf= move, too.

If one of them has Sticky=yes, the command names the data that stays behind. On a terminal it then
waits for 5 seconds, so that you can cancel with Ctrl-C.

The last ready instance of a service moves only when another one is ready, or with --force.

Example:
  fleetctl move db.service 113f16a7";

/// How long a person has to cancel the move of a sticky unit.
const STICKY_PAUSE: Duration = Duration::from_secs(5);

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let unit = find_only_copy(client, &options.unit).await?.name;
    let machine = machines::find_live(client, &options.machine)
        .await
        .context("Unable to move")?;
    let failed = || format!("Unable to move {unit}");
    let Some(before) = client.explain(&unit).await.with_context(failed)? else {
        return Err(unit_not_found(client, &unit).await);
    };
    let changes = Proposal {
        moves: [(unit.clone(), machine.id.clone())].into(),
        sticky: options.sticky,
        ..Proposal::default()
    };
    crate::proposal::warn(client, &changes).await?;
    let leaves_data_behind =
        before.status.machine_id != machine.id && !before.sticky_units.is_empty();
    if leaves_data_behind && !options.sticky && std::io::stderr().is_terminal() {
        offer_to_cancel().await?;
    }
    let wanted = MoveRequest {
        force: options.force,
        sticky: options.sticky,
        ..MoveRequest::to(&machine.id)
    };
    let request = async || client.move_unit(&unit, &wanted).await.with_context(failed);
    if options.no_block {
        request().await?;
        output::print(&format!("Triggered unit {unit} move"));
        return Ok(ExitCode::SUCCESS);
    }
    // a unit that is already on the machine has its outcome without a request
    if let Some(Ok(present)) = outcome::move_outcome(&before.status, &before.status, &machine.id) {
        return report(&unit, &present);
    }
    let operation = request().await?;
    let ended = until_operation_ends(client, operation, None, output::print).await?;
    crate::problems::check_endpoints(client, std::slice::from_ref(&unit)).await;
    let has_succeeded = ended
        .steps
        .iter()
        .all(|step| step.progress == Progress::Done);
    Ok(super::exit_code(has_succeeded))
}

/// Pauses for Ctrl-C. Fails at once if `--strict` refuses the move because of an earlier warning.
async fn offer_to_cancel() -> anyhow::Result<()> {
    warnings::check(&[])?;
    output::eprint(&format!(
        "Moving in {}s; press Ctrl-C to cancel, or use --sticky to move at once",
        STICKY_PAUSE.as_secs()
    ));
    sleep(STICKY_PAUSE).await;
    Ok(())
}

/// Prints how the unit runs on the target machine. Fails if that machine has skipped it.
fn report(unit: &str, moved: &Success) -> anyhow::Result<ExitCode> {
    let message = moved.describe(unit, name);
    if moved.is_skipped() {
        bail!("{message}; see \"fleetctl why {unit}\"");
    }
    output::print(&message);
    Ok(ExitCode::SUCCESS)
}
