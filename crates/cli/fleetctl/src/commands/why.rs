//! `fleetctl why UNIT`: explains the placement of a unit.

use std::collections::BTreeMap;
use std::process::ExitCode;

use anyhow::Context;
use api_types::v2::{
    Explanation, FenceClaim, MachineFit, MachineUnitState, ProblemKind, Recheck, Severity,
    UnitAddress, UnitStatus,
};
use api_types::warning::WarningKind;
use clap::Args;
use client::Client;
use model::{DesiredState, HealthStatus, format_time_span};
use terminal::{format, output, table, warnings};

use crate::args::OutputFormat;
use crate::handover::{how_to_keep, previous_machine};
use crate::similar_units::unit_not_found;
use crate::unit_argument::{find_argument, wider};
use crate::{application_status, orphans, overrides};

/// Explain why a unit runs on its machine, or why it is pending
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Unit, process, set or domain
    unit: String,
    /// Output format
    #[arg(short = 'o', long, value_enum, default_value = "text")]
    output: OutputFormat,
    /// Do not shorten machine IDs
    #[arg(short = 'l', long, alias = "l")]
    full: bool,
}

const HELP: &str = "\
For a pending unit, lists why each machine cannot run it, and what would have to change. For a
name that stands for several units, shows the same as \"fleetctl status\".

Examples:
  fleetctl why web@3
  fleetctl why --output json web@3";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let argument = find_argument(client, &options.unit).await;
    let name = argument.name.clone();
    let found = client
        .explain(&name)
        .await
        .with_context(|| format!("Error explaining unit {name}"))?;
    let Some(explanation) = found else {
        let Some(description) = orphans::find(client, |orphan| orphan == name).await else {
            let Some((catalog, target)) = wider::find_target(client, &argument).await? else {
                return Err(unit_not_found(client, &name).await);
            };
            // one unit has a placement to explain; several have a first cause
            let mut copies = target.copies().map(|unit| unit.name.to_string());
            if let (Some(unit), None, None) = (copies.next(), copies.next(), target.set()) {
                return Box::pin(run(client, &Options { unit, ..*options })).await;
            }
            drop(copies);
            application_status::show(client, catalog, target, options.output).await?;
            return Ok(ExitCode::SUCCESS);
        };
        output::print(&description);
        return Ok(ExitCode::SUCCESS);
    };
    output::print(&match options.output {
        OutputFormat::Json => serde_json::to_string_pretty(&explanation)? + "\n",
        OutputFormat::Text => {
            let mut problems = crate::problems::find(
                client,
                std::slice::from_ref(&name),
                None,
                Some(Recheck::All),
            )
            .await;
            // leave out what the explanation says already: the unit's state, and the limits of its
            // failover
            problems.retain(|problem| {
                problem.is_fault()
                    || (problem.severity != Severity::Limit && problem.kind != ProblemKind::Cluster)
            });
            let overrides = overrides::describe(client, &name, options.full).await;
            let volumes = crate::volumes::describe(client, &name, options.full).await;
            let mut text = format_explanation(&explanation, options.full) + &volumes + &overrides;
            if explanation
                .requirements
                .iter()
                .any(|requirement| requirement.starts_with("Domain="))
            {
                text += &crate::domains::describe(client, &name).await;
            }
            text += &crate::problems::lines(&problems);
            format::with_names(&text, options.full)
        }
    });
    Ok(ExitCode::SUCCESS)
}

fn format_explanation(explanation: &Explanation, full: bool) -> String {
    let status = &explanation.status;
    let mut text = placement(status, full) + "\n";
    text += &requested_stop(status);
    text += &health(status, full);
    let has_failed_after_restarts = |state: &MachineUnitState| {
        state.active_state() == model::ActiveState::Failed && state.restarts > 0
    };
    if status.states.iter().any(has_failed_after_restarts) {
        text += &format!(
            "systemd has given up restarting it (Restart=, StartLimitBurst=); \"fleetctl start {}\" tries again.\n",
            status.name
        );
    }
    text += &failed_checks(status, full);
    text += &postponed_steps(status, full);
    text += &problems_of_global_unit(status, full);
    for address in &status.addresses {
        text += &describe_address(address, status, full);
    }
    if !explanation.drain_blocked.is_empty() {
        text += &format!(
            "The drain of its machine cannot move it: {}.\n",
            explanation.drain_blocked
        );
    }
    if let Some(wait) = &explanation.stop_wait {
        text += &format!("The {} waits for {}.\n", wait.cause, wait.awaited);
    }
    if !explanation.rollout.is_empty() {
        text += &format!("{}.\n", explanation.rollout);
    }
    text += &previous_copy(explanation, full);
    if let Some(claim) = &explanation.claim {
        text += &format_claim(&status.name, claim, full);
        if !claim.fence_failure.is_empty() {
            text += &format!("fence_command has failed {}\n", claim.fence_failure);
        }
    }
    if !explanation.fence_problem.is_empty() {
        text += &warnings::line(&WarningKind::ClusterProblem.says(&explanation.fence_problem));
    }
    for problem in &explanation.network_problems {
        text += &warnings::line(&WarningKind::ClusterProblem.says(problem));
    }
    if explanation.machines.is_empty() {
        return text;
    }
    let requirements = if explanation.requirements.is_empty() {
        "none".to_owned()
    } else {
        explanation.requirements.join(", ")
    };
    text += &format!("Requirements: {requirements}.\n");
    let closest = explanation
        .machines
        .iter()
        .find(|fit| fit.machine_id == explanation.closest_machine_id);
    if let Some(fit) = closest {
        text += &format!(
            "Closest machine: {}; remedy: {}.\n",
            machine(fit, full),
            fit.remedy()
        );
    }
    text + &table::render(&machine_rows(&explanation.machines, full))
}

/// Where the unit is scheduled, or why it is not, in one sentence.
pub(super) fn placement(status: &UnitStatus, full: bool) -> String {
    let name = &status.name;
    if name.contains("@.") {
        let instance = name.replacen("@.", "@1.", 1);
        return format!("{name} is a template; only its instances run, such as {instance}.");
    }
    if status.desired_state == DesiredState::Inactive {
        return format!(
            "{name} is not scheduled: its desired state is inactive. Start it with \"fleetctl start {name}\"."
        );
    }
    if !status.pending_reason.is_empty() {
        return format!("{name} is pending: {}.", status.pending_reason);
    }
    if status.global {
        let active = status.states.iter().filter(|state| state.is_ready());
        return format!(
            "{name} is a global unit (machines: {} scheduled, {} active).",
            status.scheduled_machines,
            active.count()
        );
    }
    let machine = format::machine(&status.machine_id, &status.primary_ip, full);
    let mut states = status.states.iter();
    let state = match states.find(|state| state.machine_id == status.machine_id) {
        Some(state) => describe_state(state),
        None => "no state reported yet".to_owned(),
    };
    format!(
        "{name} is scheduled on {machine}: {state}. It stays there as long as the machine is eligible."
    )
}

/// Explains why a service does not run although it has a machine. Empty if it is to run, or is a job.
fn requested_stop(status: &UnitStatus) -> String {
    let is_up = status.states.iter().any(|it| it.active_state().is_up());
    if status.desired_state != DesiredState::Loaded || status.job || is_up {
        return String::new();
    }
    format!(
        "It was stopped on request, or only loaded; \"fleetctl start {}\" starts it.\n",
        status.name
    )
}

/// The result of the health check, a line for each machine. Only the lines of a global unit include
/// the check's output; for other units, [`placement`] has it.
fn health(status: &UnitStatus, full: bool) -> String {
    let line = |state: &MachineUnitState| {
        let health = state.health.as_ref()?;
        if status.global && health.status == HealthStatus::Ready && health.redirect.is_empty() {
            return None;
        }
        let machine = format::machine_id(&state.machine_id, full);
        let mut line = format!("Health on machine {machine}: {}", health.status);
        if status.global && !health.output.is_empty() {
            line += &format!(" ({})", health.output);
        }
        if !health.redirect.is_empty() {
            line += &format!(
                "; the check gets only a redirect ({}), which always passes: use its target in HealthCheck=",
                health.redirect
            );
        }
        if health.restarts > 0 {
            line += &format!("; restarts because of the check: {}", health.restarts);
        }
        Some(line + ".\n")
    };
    status.states.iter().filter_map(line).collect()
}

/// The checks that the present version has failed while it was ready, a line for each machine.
fn failed_checks(status: &UnitStatus, full: bool) -> String {
    let line = |state: &MachineUnitState| {
        let failed = state.failed_checks()?;
        let machine = format::machine_id(&state.machine_id, full);
        Some(format!("Failed checks on machine {machine}: {failed}\n"))
    };
    status.states.iter().filter_map(line).collect()
}

/// Why machines have not stopped or updated the unit yet, a line for each.
fn postponed_steps(status: &UnitStatus, full: bool) -> String {
    let waiting = status.states.iter().filter(|state| !state.wait.is_empty());
    let line = |state: &MachineUnitState| {
        let machine = format::machine_id(&state.machine_id, full);
        format!("Machine {machine} is {}.\n", state.wait)
    };
    waiting.map(line).collect()
}

/// Why machines cannot run a global unit, a line for each cause.
fn problems_of_global_unit(status: &UnitStatus, full: bool) -> String {
    let mut machines: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let states = status.states.iter();
    for state in states.filter(|state| status.global && !state.problem.is_empty()) {
        let machine = format::machine_id(&state.machine_id, full);
        let cause = state.problem.trim_end_matches('.');
        machines.entry(cause).or_default().push(machine);
    }
    let line = |(cause, machines): (&str, Vec<String>)| {
        format!("On {}: {cause}.\n", format::names(&machines))
    };
    machines.into_iter().map(line).collect()
}

/// Which machine has an address of the unit, if any.
pub(super) fn describe_address(address: &UnitAddress, status: &UnitStatus, full: bool) -> String {
    let UnitAddress {
        address,
        machine_id,
        other_unit,
        tunnel,
    } = address;
    if !other_unit.is_empty() && *machine_id == status.machine_id {
        return format!("It shares its address {address} with {other_unit} on this machine.\n");
    }
    if !other_unit.is_empty() {
        return format!(
            "{other_unit} also has Address={address}; stop one of the two units, or add \
             MachineOf={other_unit} to share the address.\n"
        );
    }
    if machine_id.is_empty() {
        return format!("No machine has its address {address}.\n");
    }
    let machine = if *machine_id == status.machine_id {
        "This machine".to_owned()
    } else {
        format!("Machine {}", format::machine_id(machine_id, full))
    };
    let state = status
        .states
        .iter()
        .find(|state| state.machine_id == *machine_id);
    if state.is_some_and(|state| state.problem.is_empty() && state.active_state().is_up()) {
        match tunnel {
            None => format!("{machine} has its address {address}.\n"),
            Some(tunnel) => format!(
                "{machine} has its address {address} on {tunnel}, a tunnel without ARP. Other machines \
                 reach it only if you route it there, as with WireGuard's AllowedIPs; the cluster's own \
                 network does that by itself.\n"
            ),
        }
    } else {
        format!("{machine} has reserved its address {address}.\n")
    }
}

/// The states of systemd, and why the unit has failed or was restarted.
fn describe_state(state: &MachineUnitState) -> String {
    let MachineUnitState { active, sub, .. } = state;
    let crash = state.crash.trim_end_matches('.');
    match state.reason().trim_end_matches('.') {
        "" if state.is_ready() && model::activity::is_clean_exit(crash) => {
            format!("{active} ({sub}), restarted after it had exited without an error")
        }
        "" if state.is_ready() && !crash.is_empty() => {
            format!("{active} ({sub}), restarted after a failure ({crash})")
        }
        "" => format!("{active} ({sub})"),
        failure => format!("{active} ({sub}): {failure}"),
    }
}

/// Mentions the copy that runs on the previous machine until the new one is active.
fn previous_copy(explanation: &Explanation, full: bool) -> String {
    let mut move_orders = explanation
        .requirements
        .iter()
        .filter(|requirement| requirement.starts_with("MoveOrder="));
    let is_start_first = move_orders
        .next_back()
        .is_some_and(|order| order == "MoveOrder=start-first");
    match previous_machine(&explanation.status) {
        Some(previous) if is_start_first => format!(
            "It keeps running on its previous machine {} until it is active on the new one (MoveOrder=start-first); {}.\n",
            format::machine_id(previous, full),
            how_to_keep(&explanation.status.name, previous)
        ),
        _ => String::new(),
    }
}

/// Describes the machine that may still be running a unit with `Fence=yes`.
fn format_claim(unit: &str, claim: &FenceClaim, full: bool) -> String {
    let machine = format::machine_id(&claim.machine_id, full);
    let time = format_time_span(claim.expiry_seconds);
    if claim.live {
        format!(
            "{machine} has not reported the unit as stopped yet (Fence=); stopping takes at most {time}. Check with \"fleetctl ssh {} systemctl status {unit}\".\n",
            format::short_id(&claim.machine_id)
        )
    } else {
        format!(
            "{machine} is lost and may still be running the unit, for at most {time} (Fence=). The wait ends earlier if the machine reboots, or returns and reports the unit as stopped. If you have checked that it is off, run \"fleetctl forget --powered-off {}\".\n",
            format::short_id(&claim.machine_id)
        )
    }
}

/// The table of machines. Machines with the same status share a row, in the order of their IDs.
fn machine_rows(machines: &[MachineFit], full: bool) -> Vec<Vec<String>> {
    let mut groups: BTreeMap<String, Vec<&MachineFit>> = BTreeMap::new();
    for fit in machines {
        groups.entry(fit.status()).or_default().push(fit);
    }
    let mut by_first_machine: Vec<(String, Vec<&MachineFit>)> = groups.into_iter().collect();
    by_first_machine.sort_by(|(_, a), (_, b)| a[0].machine_id.cmp(&b[0].machine_id));
    let mut rows = vec![["MACHINE", "UNITS", "STATUS"].map(str::to_owned).to_vec()];
    for (status, group) in by_first_machine {
        let name = match group.as_slice() {
            [fit] => machine(fit, full),
            _ => format!("{} machines", group.len()),
        };
        rows.push(vec![name, unit_range(&group), status]);
    }
    rows
}

/// The lowest and the highest number of units on these machines.
fn unit_range(machines: &[&MachineFit]) -> String {
    let counts = machines.iter().map(|fit| fit.units);
    let least = counts.clone().min().unwrap_or(0);
    let most = counts.max().unwrap_or(0);
    if least == most {
        least.to_string()
    } else {
        format!("{least}-{most}")
    }
}

fn machine(fit: &MachineFit, full: bool) -> String {
    format::machine(&fit.machine_id, &fit.primary_ip, full)
}
