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

/// A problem that is worth an alarm.
struct Alarm {
    /// The beginning of the text, which is also the key.
    subject: String,
    /// The rest of the text; may be empty.
    detail: String,
}

impl Alarm {
    fn into_key_and_text(self) -> (String, String) {
        let text = joined(&self.subject, &self.detail);
        (self.subject, text)
    }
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
    let mut alarms = Vec::new();
    for machine in machines {
        let name = name(&machine.machine_id);
        if !machine.live {
            alarms.push(Alarm {
                subject: format!("Machine {name} is offline"),
                detail: String::new(),
            });
        }
        if let Some(instability) = machine.unstable {
            alarms.push(Alarm {
                subject: format!("Machine {name} is unstable"),
                detail: instability.describe(&name),
            });
        }
    }
    for member in status.members.iter().filter(|it| !it.copies.is_empty()) {
        alarms.push(Alarm {
            subject: format!("Machine {} has a clone", name(&member.machine_id)),
            detail: member.copies.join(", "),
        });
    }
    for (id, disk) in load.nearly_full_disks() {
        alarms.push(Alarm {
            subject: format!("The disk {} of {} is nearly full", disk.path, name(id)),
            detail: disk.room_text(),
        });
    }
    alarms.extend(sets.iter().filter_map(failed_deployment));
    for unit in units.iter().filter(|it| it.name != REBOOT_JOB) {
        alarms.extend(unit_problems(unit, name, now));
    }
    for job in failed_runs(units, runs) {
        alarms.push(Alarm {
            subject: about(&job.unit),
            detail: format!("its last run has failed: {}", job.run.message()),
        });
    }
    alarms.into_iter().map(Alarm::into_key_and_text).collect()
}

fn failed_deployment(set: &Set) -> Option<Alarm> {
    let deployment = set.deployment.as_ref()?;
    if deployment.state != Phase::Failed {
        return None;
    }
    Some(Alarm {
        subject: format!(
            "Deployment {} of {} has failed",
            deployment.number, deployment.set
        ),
        detail: deployment
            .failures
            .first()
            .map(|failure| format!("{}: {}", failure.unit, failure.reason))
            .unwrap_or_default(),
    })
}

fn about(unit: &str) -> String {
    format!("Unit {unit}")
}

/// Returns the problems of a unit. For a global unit, the subject includes the machine, so that
/// each machine gets an alarm of its own.
fn unit_problems(unit: &UnitStatus, name: impl Fn(&str) -> String, now: u64) -> Vec<Alarm> {
    if !unit.pending_reason.is_empty() && !unit.skipped {
        return vec![Alarm {
            subject: about(&unit.name),
            detail: joined("pending", &unit.pending_reason),
        }];
    }
    let mut alarms = Vec::new();
    for state in &unit.states {
        let activity = state.activity();
        let keeps_crashing = state.all_restarts() > 1
            && !state.crash.is_empty()
            && now.saturating_sub(state.since) < RECENT_RESTART;
        let (what, why) = if activity.needs_attention(state.reason()) {
            (activity.as_str(), state.reason())
        } else if keeps_crashing {
            ("restarted repeatedly", &*state.crash)
        } else {
            continue;
        };
        let (subject, machine) = (about(&unit.name), name(&state.machine_id));
        alarms.push(if unit.global {
            Alarm {
                subject: format!("{subject} on {machine}"),
                detail: joined(what, why),
            }
        } else {
            Alarm {
                subject,
                detail: joined(&format!("{what} on {machine}"), why),
            }
        });
    }
    alarms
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
