//! Prints parts of the cluster's list of problems.
//!
//! `Severity` sorts the worst first: a fault is a failed check, and a risk leaves the cluster
//! working. Both are printed as warnings, and all milder problems as notes.

use std::time::Duration;

use api_types::v2::{Problem, ProblemKind, Recheck, Severity};
use api_types::warning::{Warning, WarningKind};
use client::Client;
use terminal::{format, output, warnings};
use tokio::time::{Instant, sleep_until};

/// How long `apply` waits for the units of a domain to listen.
const PATIENCE: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

const MAX_NOTES: usize = 5;

/// The problems of the machines, and of some units. A server of fleet 1.0 knows none.
pub(crate) async fn find(
    client: &Client,
    units: &[String],
    set: Option<&str>,
    check: Option<Recheck>,
) -> Vec<Problem> {
    match client.problems(units, set, check).if_supported().await {
        Ok(found) => found.unwrap_or_default().problems,
        Err(error) => vec![ProblemKind::Cluster.with(
            Severity::Unknown,
            format!("Programs and ports are not checked: {error}"),
        )],
    }
}

/// Has the machines check a set, and returns the problems to print after its deployment. Waits a
/// while for the `awaited` units to listen.
pub(crate) async fn of_set(client: &Client, set: &str, awaited: &[&String]) -> Vec<Problem> {
    let started = Instant::now();
    let deadline = started + PATIENCE;
    let is_awaited = |problem: &Problem| {
        problem.kind == ProblemKind::Endpoint
            && problem.units.iter().any(|unit| awaited.contains(&unit))
    };
    loop {
        let mut problems = find(client, &[], Some(set), Some(Recheck::All)).await;
        let quorums = units_with_quorum(client, &problems).await;
        let costs_quorum = |problem: &Problem| {
            problem.kind == ProblemKind::Failover
                && problem.units.iter().any(|unit| quorums.contains(unit))
        };
        problems.retain(|problem| {
            problem.severity <= Severity::Risk || is_awaited(problem) || costs_quorum(problem)
        });
        // leave out problems of data, because an earlier failover says nothing about this
        // deployment
        problems.retain(|problem| problem.kind != ProblemKind::Data);
        let has_all_results = problems
            .iter()
            .all(|problem| problem.severity != Severity::Pending);
        if has_all_results || Instant::now() > deadline {
            output::set_status_line("");
            return problems;
        }
        output::set_status_line("Waiting for the units to listen");
        // poll less often over time, because each request makes the machines run their checks
        sleep_until(deadline.min(Instant::now() + POLL_INTERVAL.max(started.elapsed() / 3))).await;
    }
}

/// The units with a failover problem that need more than one ready instance. Their users expect
/// them to survive the loss of a machine, so even a mild problem is reported.
async fn units_with_quorum(client: &Client, problems: &[Problem]) -> Vec<String> {
    let forecasts = problems
        .iter()
        .filter(|problem| problem.kind == ProblemKind::Failover);
    let units = forecasts
        .flat_map(|problem| &problem.units)
        .map(String::as_str);
    let statuses = crate::wait::statuses(client, units).await.into_values();
    statuses
        .filter(|status| status.min_ready > Some(1))
        .map(|status| status.name)
        .collect()
}

/// Warns of the listed units that do not answer, by the latest checks.
pub(crate) async fn warn_of_endpoints(client: &Client, is_listed: impl Fn(&String) -> bool) {
    let mut problems = find(client, &[], None, None).await;
    problems.retain(|problem| problem.units.iter().any(&is_listed));
    output::eprint(&lines(&endpoint_faults(problems)));
}

/// Warns of the fronts that visitors do not reach, and of the listed units that the front does not reach.
pub(crate) async fn warn_of_sites(client: &Client, is_listed: impl Fn(&String) -> bool) {
    let mut problems = find(client, &[], None, None).await;
    problems.retain(|problem| match problem.kind {
        ProblemKind::Front if problem.units.is_empty() => problem.is_fault(),
        ProblemKind::Front | ProblemKind::Endpoint => {
            problem.is_fault() && problem.units.iter().any(&is_listed)
        }
        _ => false,
    });
    output::eprint(&lines(&problems));
}

/// After a move: warns of the units that do not answer on their machines. No names mean all units.
pub(crate) async fn check_endpoints(client: &Client, units: &[String]) {
    let problems = find(client, units, None, Some(Recheck::All)).await;
    output::eprint(&remarks(&endpoint_faults(problems)));
}

fn endpoint_faults(mut problems: Vec<Problem>) -> Vec<Problem> {
    problems.retain(|problem| problem.is_fault() && problem.kind == ProblemKind::Endpoint);
    problems
}

/// After a change to the machines or their network: tries the paths between them, and warns of each fault.
/// Returns whether there is none.
pub(crate) async fn check_machines(client: &Client) -> bool {
    let front = crate::front::settled(client, None, |_| false)
        .await
        .unwrap_or_default();
    output::set_status_line("Checking the machines");
    let (paths, problems) = tokio::join!(
        client.check_paths().into_future(),
        find(client, &[], None, Some(Recheck::All))
    );
    output::set_status_line("");
    let mut messages = match paths {
        Ok(check) => Vec::from_iter(
            check
                .problems
                .iter()
                .map(|path| format!("{}. {}", path.message, path.remedy)),
        ),
        Err(error) => vec![format!(
            "The paths between the machines are not checked: {error}"
        )],
    };
    messages.extend(front.problems(|id| format::short_id(id).to_owned()));
    messages.extend(
        problems
            .into_iter()
            .filter(Problem::is_fault)
            .map(|fault| fault.message),
    );
    for message in &messages {
        warnings::warn(&WarningKind::ClusterProblem.says(message));
    }
    messages.is_empty()
}

/// Formats a warning for each fault and each risk, and notes for up to [`MAX_NOTES`] other
/// problems. With `--strict`, a fault fails the command.
pub(crate) fn lines(problems: &[Problem]) -> String {
    lines_with(problems, warnings::line)
}

/// As [`lines`], but no fault fails the command. For use after a change that has succeeded.
pub(crate) fn remarks(problems: &[Problem]) -> String {
    lines_with(problems, warnings::remark)
}

fn lines_with(problems: &[Problem], fault_line: fn(&Warning) -> String) -> String {
    let warning = |problem: &Problem| WarningKind::ClusterProblem.says(&problem.message);
    let with = |severity| {
        problems
            .iter()
            .filter(move |problem| problem.severity == severity)
    };
    let mut text =
        String::from_iter(with(Severity::Fault).map(|fault| fault_line(&warning(fault))));
    text.extend(with(Severity::Risk).map(|risk| warnings::remark(&warning(risk))));
    let notes = Vec::from_iter(
        problems
            .iter()
            .filter(|problem| problem.severity > Severity::Risk),
    );
    text.extend(
        notes
            .iter()
            .take(MAX_NOTES)
            .map(|note| format!("Note: {}\n", note.message)),
    );
    if notes.len() > MAX_NOTES {
        text += &format!(
            "Note: \"fleetctl cluster status -o json\" has {} more notes.\n",
            notes.len() - MAX_NOTES
        );
    }
    text
}
