//! Which problems of machines, units and deployments are worth an alarm, beside the [faults](crate::status::faults).

use api_types::v2::{ClusterStatus, Load, MachineSummary, Set, UnitRun, UnitStatus};
use model::Phase;
use model::maintenance::REBOOT_JOB;

use crate::overview::failed_runs;

/// For how many seconds after its latest restart a unit that has crashed is a problem.
const RECENT_RESTART: u64 = 300;

/// The answers of the API that alarms depend on.
#[derive(Clone, Copy)]
pub struct Lists<'a> {
    /// The status of the cluster.
    pub status: &'a ClusterStatus,
    /// All machines.
    pub machines: &'a [MachineSummary],
    /// All units.
    pub units: &'a [UnitStatus],
    /// The sets, each with its latest deployment.
    pub sets: &'a [Set],
    /// The last run of each job.
    pub runs: &'a [UnitRun],
    /// The disks of the machines.
    pub load: &'a Load,
}

/// Returns each problem as a key and a text. The key, such as `Unit web.service`, stays the same
/// while the problem lasts, even if the details in the text change. `now` is in seconds since the
/// Unix epoch.
pub fn problems(lists: Lists<'_>, now: u64) -> Vec<(String, String)> {
    let Lists {
        status,
        machines,
        units,
        sets,
        runs,
        load,
    } = lists;
    let name = |id: &str| name(status, id);
    // pairs of a subject, which becomes the key, and a detail, which may be empty
    let mut found = Vec::new();
    for machine in machines {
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
            .flat_map(|it| unit_problems(it, name, now)),
    );
    found.extend(failed_runs(units, runs).into_iter().map(|job| {
        (
            about(&job.unit),
            format!("its last run has failed: {}", job.run.message()),
        )
    }));
    let with_text =
        |(subject, detail): (String, String)| (subject.clone(), joined(&subject, &detail));
    found.into_iter().map(with_text).collect()
}

fn about(unit: &str) -> String {
    format!("Unit {unit}")
}

/// Returns the subject and the detail of each problem of a unit. For a global unit, the subject
/// includes the machine, so that each machine gets an alarm of its own.
fn unit_problems(
    unit: &UnitStatus,
    name: impl Fn(&str) -> String,
    now: u64,
) -> Vec<(String, String)> {
    if !unit.pending_reason.is_empty() && !unit.skipped {
        return vec![(about(&unit.name), joined("pending", &unit.pending_reason))];
    }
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

/// What a message calls a machine: its host name if that is unique.
pub fn name(status: &ClusterStatus, id: &str) -> String {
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
