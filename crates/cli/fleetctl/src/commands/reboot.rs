//! `fleetctl reboot`: asks the leader to reboot machines one at a time, and shows its progress.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use api_types::v2::{Proposal, Reboot, RebootRequest};
use clap::{ArgGroup, Args};
use client::{Client, ClientError};
use model::maintenance::REBOOT_JOB;
use terminal::format::MachineAddresses;
use terminal::output;
use tokio::time::{Instant, sleep};

use crate::args::values;
use crate::machines::{Machines, select_all};

/// Reboot machines one at a time, and move their units away and back
#[derive(Debug, Args)]
#[command(after_help = HELP)]
#[command(group = ArgGroup::new("subject").required(true).args(["machines", "all", "status", "cancel"]))]
// the options of a command line
#[allow(clippy::struct_excessive_bools)]
pub(crate) struct Options {
    /// Machines: name, ID prefix, address, or metadata such as zone=a
    #[arg(value_name = "MACHINE")]
    machines: Vec<String>,
    /// Reboot all machines that are online
    #[arg(long)]
    all: bool,
    /// Shell command that each machine runs as root before its reboot; needs the role admin
    #[arg(long, value_name = "COMMAND", conflicts_with_all = ["status", "cancel"])]
    run: Option<String>,
    /// Time for each step of a machine
    #[arg(long, value_name = "TIME", default_value = "30min", value_parser = values::time_span)]
    timeout: Duration,
    /// Reboot a machine even if it has the last ready instance of a service
    #[arg(long, conflicts_with_all = ["status", "cancel"])]
    force: bool,
    /// Show the latest reboot, and follow it if it is in progress
    #[arg(long)]
    status: bool,
    /// End the reboot that is in progress, and stop the command of --run
    #[arg(long)]
    cancel: bool,
    /// Do not wait for the machines
    #[arg(long)]
    no_block: bool,
}

const HELP: &str = "\
Each machine is drained, runs the command, reboots, and gets its units back. Units that cannot move,
such as sticky ones, stop and wait for it. The next machine follows when all its units run again.
The last ready instance of a service stops only when another one is ready.

The leader carries this out, also when fleetctl ends or its own machine reboots. It stops at the
first failure, and when the cluster could not lose the next machine. The exit code is then 1.

Examples:
  fleetctl reboot --all --run 'apt-get update && apt-get -y upgrade'
  fleetctl reboot n1 zone=b
  fleetctl reboot --status";

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long the cluster may give no answer: the machine that serves this command reboots, too.
const OUTAGE_LIMIT: Duration = Duration::from_secs(600);

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let online = client
        .machines()
        .await
        .context("Error retrieving list of machines")?;
    let all = Vec::from_iter(online.iter().map(|machine| machine.id.clone()));
    let reboot = if options.status {
        client.reboot().await.context("Unable to show the reboot")?
    } else if options.cancel {
        client
            .cancel_reboot()
            .await
            .context("Unable to cancel the reboot")?
    } else {
        let request = RebootRequest {
            machine_ids: if options.all {
                all
            } else {
                named_machines(client, options).await?
            },
            command: options.run.clone().unwrap_or_default(),
            timeout_seconds: options.timeout.as_secs(),
            force: options.force,
        };
        let changes = Proposal {
            reboot: request.machine_ids.clone(),
            ..Proposal::default()
        };
        crate::proposal::warn(client, &changes).await?;
        client
            .begin_reboot(&request)
            .await
            .context("Unable to reboot")?
    };
    let addresses = MachineAddresses::new(online);
    let name = |id: &str| addresses.machine(id, false);
    let reboot = follow(client, reboot, options.no_block, name).await?;
    let has_stopped_early = !reboot.failure.is_empty();
    let current_machine = reboot.machine_ids.get(reboot.done);
    let Some(machine) = current_machine.filter(|_| has_stopped_early) else {
        return Ok(ExitCode::SUCCESS);
    };
    output::eprint(&format!(
        "Reboot stopped at {}: {}",
        name(machine),
        reboot.failure
    ));
    if client
        .cordons()
        .await
        .unwrap_or_default()
        .contains_key(machine)
    {
        output::eprint(&format!(
            "The machine is cordoned until \"fleetctl uncordon {machine:.8}\". \"fleetctl journal \
             {REBOOT_JOB}\" has the output of a failed command."
        ));
    }
    // a reboot that has stopped early is a success only for `--cancel`
    Ok(super::exit_code(options.cancel))
}

/// Returns the IDs of the machines in the arguments. Fails if any argument matches no machine.
async fn named_machines(client: &Client, options: &Options) -> anyhow::Result<Vec<String>> {
    let selection = select_all(client, &options.machines, "reboot", Machines::known).await?;
    if !selection.complete {
        bail!("No machine was rebooted");
    }
    Ok(selection
        .machines
        .into_iter()
        .map(|machine| machine.id)
        .collect())
}

/// Prints each step, and returns the reboot after its end. With `no_block`, prints the present
/// state and returns at once.
async fn follow(
    client: &Client,
    mut reboot: Reboot,
    no_block: bool,
    name: impl Fn(&str) -> String,
) -> anyhow::Result<Reboot> {
    let (mut done, mut last_line) = (0, String::new());
    loop {
        let all = reboot.machine_ids.len();
        for machine in reboot.machine_ids.iter().take(reboot.done).skip(done) {
            done += 1;
            output::print(&format!(
                "Machine {} rebooted ({done} of {all})",
                name(machine)
            ));
        }
        let is_in_progress = !reboot.step.is_empty();
        let Some(machine) = reboot.machine_ids.get(done).filter(|_| is_in_progress) else {
            return Ok(reboot);
        };
        let line = match (name(machine), &reboot.step, reboot.awaited.as_str()) {
            (machine, step, "") => format!("Machine {machine}: {step}"),
            (machine, step, awaited) => format!("Machine {machine}: {step}, waiting for {awaited}"),
        };
        if line != last_line && (no_block || !reboot.awaited.is_empty()) {
            output::eprint(&line);
            last_line = line;
        }
        if no_block {
            return Ok(reboot);
        }
        let next = poll(client)
            .await
            .context("The reboot continues; see \"fleetctl reboot --status\"")?;
        if next.id != reboot.id {
            bail!(
                "The reboot has ended, and {} has begun another one",
                next.author
            );
        }
        reboot = next;
    }
}

async fn poll(client: &Client) -> Result<Reboot, ClientError> {
    let deadline = Instant::now() + OUTAGE_LIMIT;
    loop {
        sleep(POLL_INTERVAL).await;
        match client.reboot().await {
            Err(error) if Instant::now() < deadline => tracing::debug!(%error, "no answer"),
            result => return result,
        }
    }
}
