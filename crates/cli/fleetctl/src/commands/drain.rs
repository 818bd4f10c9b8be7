//! `fleetctl drain MACHINE...`: moves the units of machines to other machines.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use api_types::v2::{Cordon, StopWait};
use clap::Args;
use client::{Client, UnitWatch};
use outcome::drain_outcome;
use terminal::output;
use tokio::time::{Instant, interval};

use super::cordon::Reason;
use super::exit_code;
use crate::USAGE_ERROR;
use crate::args::values;
use crate::earlier_release::operations::cordon_for_deadline;
use crate::handover::still_running_note;
use crate::machines::{MachineArguments, MachineRef, Machines, report_failure, select_all};
use crate::wait::name;

/// Cordon machines and move their units to other machines
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    #[command(flatten)]
    given: MachineArguments,
    #[command(flatten)]
    reason: Reason,
    /// Number of units per machine to move concurrently
    #[arg(long, value_name = "N", default_value = "1", value_parser = clap::value_parser!(u32).range(1..))]
    max: u32,
    /// Also move units with Sticky=yes; their data stays behind
    #[arg(long)]
    sticky: bool,
    /// Move all remaining units at once after this time, e.g. 10min
    #[arg(long, value_name = "TIME", value_parser = values::time_span)]
    deadline: Option<Duration>,
    /// Return immediately
    #[arg(long)]
    no_block: bool,
}

const HELP: &str = "\
The leader moves the next unit when the previous one has started on its new machine. The drain and
its deadline continue if this command is interrupted; \"fleetctl uncordon\" ends them.

These units are not moved: global units, units that no other machine can run, and units with
Sticky=yes, unless --sticky is given.

The last ready instance of a service moves when another one is ready, or at the deadline. Without
--deadline, the command gives up if the others stay down for a minute.

With several machines, --max applies to each machine and --deadline to all.

Examples:
  fleetctl drain 113f16a7 8d8c2b1f
  fleetctl drain 113f16a7 --max 10 --deadline 10min";

/// How often the deadline and the units that cannot be moved are checked.
const TICK: Duration = Duration::from_millis(500);

/// How long a unit waits for another instance until that is printed.
const NOTABLE_WAIT: Duration = Duration::from_secs(3);

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    if options.no_block && options.deadline.is_some() {
        let capabilities = client.capabilities().await.context("Unable to drain")?;
        if !capabilities.has(model::protocol::OPERATIONS) {
            output::eprint(
                "Error: --deadline needs the command to keep running until all machines run fleetd \
                 1.3.0; drop --no-block",
            );
            return Ok(ExitCode::from(USAGE_ERROR));
        }
    }
    let selection = select_all(client, &options.given.machines, "drain", Machines::live).await?;
    let mut succeeded = selection.complete;
    let mut drains = Vec::new();
    let is_drained = |_: &str, id: &str| selection.machines.iter().any(|it| it.id == id);
    crate::volumes::warn_of_local_data(client, is_drained).await;
    // start all drains before waiting: units must not move from one of the machines to another
    for machine in selection.machines {
        match report_failure(Drain::start(client, machine, options).await)? {
            Some(drain) => drains.push(drain),
            None => succeeded = false,
        }
    }
    if options.no_block {
        for Drain { machine, .. } in &drains {
            output::print(&format!("Triggered machine {machine} drain"));
        }
        return Ok(exit_code(succeeded));
    }
    let remaining = wait(client, options.deadline, &drains)
        .await
        .context("Error waiting for units")?;
    remaining.report();
    let only_copies = crate::volumes::only_copies(client).await;
    for drain in &drains {
        let kept = only_copies
            .iter()
            .filter(|it| it.machine_id == drain.machine.id);
        let kept = Vec::from_iter(kept.map(|it| format!("{} ({})", it.name, it.units.join(", "))));
        if remaining.affects(drain) {
            succeeded = false
        } else if kept.is_empty() {
            output::eprint(&format!("Machine {} drained", drain.machine))
        } else {
            crate::volumes::warn(&format!(
                "the units have left machine {}, but it has the only copy of {}. Data moves only with a \
                 loaded unit that has VolumeMode=; see \"fleetctl volume list\"",
                drain.machine,
                kept.join(", ")
            ));
        }
    }
    Ok(exit_code(succeeded))
}

/// A machine that is being drained.
struct Drain {
    machine: MachineRef,
    /// The units of the machine when the drain started.
    units: Vec<String>,
}

impl Drain {
    async fn start(
        client: &Client,
        machine: MachineRef,
        options: &Options,
    ) -> anyhow::Result<Self> {
        let failed = || format!("Unable to drain {machine}");
        // list the units first: some may move as soon as the drain starts
        let before = client.machine(&machine.id).await.with_context(failed)?;
        let cordon = Cordon {
            reason: options.reason.or_previous(before.cordon.as_ref()),
            drain: Some(options.max),
            sticky: options.sticky,
            deadline: before.cordon.as_ref().and_then(|cordon| cordon.deadline),
            deadline_seconds: options.deadline.map(|deadline| deadline.as_secs()),
            grace: before.cordon.map_or(0, |cordon| cordon.grace),
        };
        client
            .cordon(&machine.id, &cordon)
            .await
            .with_context(failed)?;
        Ok(Drain {
            machine,
            units: before.units,
        })
    }
}

/// A unit that a drain cannot move.
struct BlockedUnit {
    machine_id: String,
    reason: String,
}

/// Units that drains have not moved successfully, by name.
#[derive(Default)]
struct RemainingUnits {
    blocked: BTreeMap<String, BlockedUnit>,
    /// Units that failed on their new machines, with the error.
    failed: BTreeMap<String, String>,
}

impl RemainingUnits {
    fn report(&self) {
        for (unit, BlockedUnit { reason, .. }) in &self.blocked {
            output::eprint(&format!("Unit {unit} was not moved: {reason}"));
        }
        for (unit, error) in &self.failed {
            output::eprint(&format!("Unit {unit} failed after the move: {error}"));
        }
    }

    /// Whether any of the units belongs to this drain.
    fn affects(&self, drain: &Drain) -> bool {
        let mut blocked = self.blocked.values();
        let mut units = drain.units.iter();
        blocked.any(|unit| unit.machine_id == drain.machine.id)
            || units.any(|unit| self.failed.contains_key(unit))
    }
}

/// Since when units have been waiting for other instances, and whether that was printed.
#[derive(Default)]
struct Waits(BTreeMap<String, (Instant, bool)>);

impl Waits {
    /// Prints the waits that last. Returns the units whose waits have reached their limits, with the
    /// reason.
    fn update(&mut self, waits: BTreeMap<String, StopWait>) -> Vec<(String, String)> {
        self.0.retain(|unit, _| waits.contains_key(unit));
        let mut expired = Vec::new();
        for (unit, wait) in waits {
            let (since, is_printed) = self
                .0
                .entry(unit.clone())
                .or_insert((Instant::now(), false));
            if since.elapsed() >= NOTABLE_WAIT && !std::mem::replace(is_printed, true) {
                output::eprint(&format!("Waiting for {}", wait.awaited));
            }
            if since.elapsed().as_secs() >= wait.limit_seconds {
                let reason = format!(
                    "the drain waits for {}; --deadline ends the wait",
                    wait.awaited
                );
                expired.push((unit, reason));
            }
        }
        expired
    }
}

/// Requests the units that cannot leave the machines. `is_patient`: a deadline ends all waits.
async fn blocked_units(
    client: &Client,
    drains: &[Drain],
    waits: &mut BTreeMap<String, Waits>,
    is_patient: bool,
) -> anyhow::Result<BTreeMap<String, BlockedUnit>> {
    let is_drain = |cordon: Option<&Cordon>| cordon.is_some_and(|it| it.drain.is_some());
    let mut blocked = BTreeMap::new();
    for Drain { machine, .. } in drains {
        let mut status = client.machine(&machine.id).await?;
        // the status may be older than the drain; the list of cordons is not
        if !is_drain(status.cordon.as_ref()) && !is_drain(client.cordons().await?.get(&machine.id))
        {
            let ended = |unit| (unit, "another client has ended the drain".to_owned());
            status.drain_blocked = status.units.into_iter().map(ended).collect();
        }
        let expired = waits
            .entry(machine.id.clone())
            .or_default()
            .update(status.drain_waits);
        status
            .drain_blocked
            .extend(expired.into_iter().filter(|_| !is_patient));
        for (unit, reason) in status.drain_blocked {
            let machine_id = machine.id.clone();
            blocked.insert(unit, BlockedUnit { machine_id, reason });
        }
    }
    Ok(blocked)
}

/// Waits until all units that can leave have reached their desired state on other machines, and
/// reports each of them. Returns the others.
async fn wait(
    client: &Client,
    time_limit: Option<Duration>,
    drains: &[Drain],
) -> anyhow::Result<RemainingUnits> {
    let units = drains.iter().flat_map(|drain| drain.units.iter().cloned());
    let mut waiting: BTreeSet<String> = units.collect();
    if waiting.is_empty() {
        return Ok(RemainingUnits::default());
    }
    let total = waiting.len();
    let drained: BTreeSet<&str> = drains
        .iter()
        .map(|drain| drain.machine.id.as_str())
        .collect();
    let (mut failed, mut waits) = (BTreeMap::new(), BTreeMap::new());
    let mut watch = UnitWatch::open(client.clone(), waiting.iter().cloned().collect()).await?;
    let mut deadline = time_limit.and_then(|limit| Instant::now().checked_add(limit));
    let mut ticks = interval(TICK);
    loop {
        tokio::select! {
            received = watch.next() => {
                let status = received?;
                match drain_outcome(&status, &drained).filter(|_| waiting.remove(&status.name)) {
                    Some(Err(problem)) => {
                        let error = problem.describe(name) + &still_running_note(&status);
                        failed.insert(status.name, error);
                    }
                    Some(Ok(success)) => output::print(&success.describe(&status.name, name)),
                    None => {}
                }
            }
            _ = ticks.tick() => {
                if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                    output::eprint("Deadline reached: moving all remaining units now");
                    for Drain { machine, .. } in drains {
                        if let Some(cordon) = cordon_for_deadline(client, &machine.id).await? {
                            client.cordon(&machine.id, &cordon).await?;
                        }
                    }
                    deadline = None;
                }
                let mut blocked = blocked_units(client, drains, &mut waits, time_limit.is_some()).await?;
                if waiting.iter().all(|unit| blocked.contains_key(unit)) {
                    output::set_status_line("");
                    blocked.retain(|unit, _| waiting.contains(unit));
                    return Ok(RemainingUnits { blocked, failed });
                }
            }
        }
        output::set_status_line(&format!(
            "drain: {} of {total} moved",
            total - waiting.len()
        ));
    }
}
