//! What counts as a problem, and when two are the same.

use std::collections::{BTreeMap, BTreeSet};

use api_types::v2::{ClusterStatus, Problem, UnitStatus};
use client::{Client, ClientError, MachineNames};
use model::deployment::Phase;
use model::maintenance::REBOOT_JOB;

/// The texts of problems, by what stays the same while each lasts.
pub(crate) type Problems = BTreeMap<String, String>;

/// The note of what was sent must fit into a record.
const MAX_PROBLEMS: usize = 200;
const MAX_CHARACTERS: usize = 400;

/// For how many seconds after its latest restart a unit that has crashed is a problem.
const RECENT_RESTART: u64 = 300;

/// Returns the problems, and how many machines have reported on their disks and links.
///
/// A machine whose absence is expected gets no problems beyond those that are `open`.
pub(crate) async fn find(
    client: &Client,
    open: &Problems,
) -> Result<(Problems, usize), ClientError> {
    let status = ClusterStatus {
        alarm_failure: None,
        ..client.recent_diagnosis().await?
    };
    let (machines, units, sets) = tokio::try_join!(
        client.machine_summaries(),
        client.unit_statuses(),
        client.brief_sets()
    )?;
    let (runs, load) = tokio::try_join!(client.runs(&[], 1), client.load_summary())?;
    let name = |id: &str| name(&status, id);

    let mut found = Vec::new();
    for machine in &machines {
        let name = name(&machine.machine_id);
        found
            .extend((!machine.live).then(|| (format!("Machine {name} is offline"), String::new())));
        found.extend(
            machine
                .unstable
                .map(|it| (format!("Machine {name} is unstable"), it.describe(&name))),
        );
    }
    for member in status.members.iter().filter(|it| !it.copies.is_empty()) {
        found.push((
            format!("Machine {} has a clone", name(&member.machine_id)),
            member.copies.join(", "),
        ));
    }
    found.extend(load.nearly_full_disks().map(|(id, disk)| {
        (
            format!("The disk {} of {} is nearly full", disk.path, name(id)),
            disk.room_text(),
        )
    }));
    let failed = sets
        .iter()
        .filter_map(|it| it.deployment.as_ref())
        .filter(|it| it.state == Phase::Failed);
    found.extend(failed.map(|deployment| {
        (
            format!(
                "Deployment {} of {} has failed",
                deployment.number, deployment.set
            ),
            deployment
                .failures
                .first()
                .map(|failure| format!("{}: {}", failure.unit, failure.reason))
                .unwrap_or_default(),
        )
    }));
    found.extend(
        units
            .iter()
            .filter(|it| it.name != REBOOT_JOB)
            .flat_map(|it| troubles(it, name)),
    );
    // the state of a job no longer shows its failure after a move or a reboot
    let placed = BTreeSet::from_iter(
        units
            .iter()
            .filter(|it| !it.states.is_empty())
            .map(|it| &it.name),
    );
    let failed = runs
        .iter()
        .filter(|it| it.run.result.is_failure() && placed.contains(&it.unit));
    found.extend(failed.map(|job| {
        (
            about(&job.unit),
            format!("its last run has failed: {}", job.run.message()),
        )
    }));

    let names = MachineNames::new(&machines);
    let diagnosed = status
        .faults(name)
        .into_iter()
        .map(|fault| (fault.key, names.in_text(&fault.message)));
    let found = found
        .into_iter()
        .map(|(subject, detail)| (subject.clone(), joined(&subject, &detail)));
    let mut all = diagnosed.chain(found).map(|(key, text)| {
        (
            format!("{key:.MAX_CHARACTERS$}"),
            format!("{text:.MAX_CHARACTERS$}"),
        )
    });
    let mut problems = Problems::from_iter(all.by_ref().take(MAX_PROBLEMS));
    problems.extend(
        all.next()
            .map(|_| (String::new(), format!("More than {MAX_PROBLEMS} problems"))),
    );
    // a warning about a failover is not resolved by the failure that it was about
    if machines.iter().any(|machine| !machine.live) {
        problems.extend(
            open.clone()
                .into_iter()
                .filter(|(key, _)| key.starts_with(Problem::FAILOVER_KEY)),
        );
    }
    for id in &expected_absences(client, &status).await {
        let names = [name(id), format!("{id:.8}")];
        let is_name = |word: &str| {
            names
                .iter()
                .any(|it| it == word.trim_matches(|c: char| !c.is_alphanumeric()))
        };
        problems.retain(|key, text| open.contains_key(key) || !text.split(' ').any(is_name));
    }
    Ok((problems, status.reports.len()))
}

/// The machines that are joining, and the one in a planned reboot. Their commands report a delay.
async fn expected_absences(client: &Client, status: &ClusterStatus) -> Vec<String> {
    // a member gets its name when its fleetd first runs
    let joining = status
        .members
        .iter()
        .filter(|member| member.hostname.is_empty() && member.version.is_empty());
    let mut machines = Vec::from_iter(joining.map(|member| member.machine_id.clone()));
    if let Ok(reboot) = client.reboot().await
        && ["rebooting", "returning"].contains(&reboot.step.as_str())
    {
        machines.extend(reboot.machine_ids.get(reboot.done).cloned());
    }
    machines
}

fn about(unit: &str) -> String {
    format!("Unit {unit}")
}

/// Each machine of a global unit has a problem of its own.
fn troubles(unit: &UnitStatus, name: impl Fn(&str) -> String) -> Vec<(String, String)> {
    if !unit.pending_reason.is_empty() && !unit.skipped {
        return vec![(about(&unit.name), joined("pending", &unit.pending_reason))];
    }
    let now = os::time::unix_time().as_secs();
    unit.states
        .iter()
        .filter_map(|state| {
            let (what, why) = match state.activity() {
                activity if activity.needs_attention(state.reason()) => {
                    (activity.as_str(), state.reason())
                }
                _ if state.all_restarts() > 1
                    && !state.crash.is_empty()
                    && now.saturating_sub(state.since) < RECENT_RESTART =>
                {
                    ("restarted repeatedly", &*state.crash)
                }
                _ => return None,
            };
            let (subject, machine) = (about(&unit.name), name(&state.machine_id));
            Some(if unit.global {
                (format!("{subject} on {machine}"), joined(what, why))
            } else {
                (subject, joined(&format!("{what} on {machine}"), why))
            })
        })
        .collect()
}

fn joined(subject: &str, detail: &str) -> String {
    if detail.is_empty() {
        subject.to_owned()
    } else {
        format!("{subject}: {detail}")
    }
}

pub(crate) fn name(status: &ClusterStatus, id: &str) -> String {
    let own = status
        .members
        .iter()
        .find(|it| it.machine_id == id)
        .map(|it| &it.hostname);
    let is_unique = |name: &&String| {
        !name.is_empty()
            && status
                .members
                .iter()
                .filter(|it| it.hostname == **name)
                .count()
                == 1
    };
    own.filter(is_unique)
        .cloned()
        .unwrap_or_else(|| format!("{id:.8}"))
}
