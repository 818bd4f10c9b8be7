//! Finds what is wrong with an application, and sorts it so that a cause precedes its consequences.
//!
//! A cause states only what the cluster has observed. What a program says about it is quoted.

mod services;
mod sites;

use api_types::v2::{Problem, ProblemKind, Space};
use model::text::age;
use model::{Phase, program_output};
use serde::Serialize;
use unitfile::UnitName;

use crate::catalog::short_name;
use crate::facts::Facts;
pub(crate) use sites::may_fail;

/// A file system with less room counts as full. btrfs refuses writes before it reports none.
const FULL_BYTES: u64 = 16 << 20;

/// For how many seconds a deployment is a suspect for the faults after it.
const RECENT_DEPLOYMENT: u64 = 3600;

/// How PostgreSQL, MySQL and Redis refuse a login.
const WRONG_PASSWORD: [&str; 3] = [
    "password authentication failed",
    "Access denied for user",
    "WRONGPASS",
];

/// Something that is wrong with an application.
#[derive(Debug, Clone, Serialize)]
pub struct Cause {
    /// What the cluster has observed.
    pub message: String,
    /// The last error of a program that is involved.
    pub log: Option<Quote>,
    /// What to do; empty if the message says that.
    pub remedy: String,
    #[serde(skip)]
    pub(crate) rank: Rank,
}

/// A line of a log.
#[derive(Debug, Clone, Serialize)]
pub struct Quote {
    /// The process that has written it.
    pub process: String,
    /// The line.
    pub line: String,
}

/// The order of causes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// No deployment has succeeded yet.
    FirstDeployment,
    /// A disk or a volume is full.
    Space,
    /// A machine lacks a program or a user of a unit.
    Need,
    /// A service has no ready unit. It has this number of dependencies, so those come first.
    Service(usize),
    /// The front does not take or forward requests.
    Front,
    /// The programs answer with errors.
    Visit,
    /// Some units of a service or some machines fail.
    Part,
    /// The latest deployment has failed.
    Deployment,
    /// A job has failed, or its timer is stopped.
    Job,
    /// Data or a certificate is at risk.
    Risk,
}

impl Rank {
    /// Whether the application fails. A full disk may explain that, and does not prove it.
    pub(crate) fn is_outage(self) -> bool {
        self <= Rank::Visit && self != Rank::Space
    }

    fn cause(self, message: String, remedy: impl Into<String>) -> Cause {
        Cause {
            message,
            log: None,
            remedy: remedy.into(),
            rank: self,
        }
    }
}

pub(crate) fn find(facts: &Facts<'_>) -> Vec<Cause> {
    if facts.is_stopped() {
        return Vec::from_iter(services::all_stopped(facts));
    }
    let mut causes = full_disks(facts);
    causes.extend(services::causes(facts));
    causes.extend(sites::causes(facts));
    causes.extend(failed_deployment(facts));
    let problems = facts.problems().into_iter().filter(|it| is_cause(it));
    causes.extend(problems.map(|problem| of_problem(facts, problem)));
    let is_full = |volume| facts.space(volume).is_some_and(is_full);
    let volumes = facts.volumes().into_iter().filter(|it| !is_full(it));
    let risks = volumes.flat_map(|volume| &volume.problems);
    causes.extend(risks.map(|problem| Rank::Risk.cause(problem.clone(), "")));
    causes.sort_by_key(|cause| cause.rank);
    causes.dedup_by(|one, other| one.message == other.message);
    causes
}

/// Whether a problem of some units is a cause. A forecast for a failover is only a note.
pub(crate) fn is_cause(problem: &Problem) -> bool {
    problem.is_fault() && problem.kind != ProblemKind::Failover
}

fn of_problem(facts: &Facts<'_>, problem: &Problem) -> Cause {
    let affected = facts.units().into_iter();
    let mut affected = affected.filter(|unit| problem.units.contains(&unit.name.to_string()));
    let is_down = affected.any(|unit| {
        let mut copies = facts.lists.catalog.copies(&unit.service);
        !unit.kind.is_job() && !copies.any(|it| facts.states(it).iter().any(|it| it.is_ready()))
    });
    let rank = match problem.kind {
        ProblemKind::Need if is_down => Rank::Need,
        ProblemKind::Endpoint if facts.domains.iter().any(sites::has_no_backend) => Rank::Front,
        ProblemKind::Endpoint | ProblemKind::Front => Rank::Part,
        _ => Rank::Risk,
    };
    rank.cause(problem.message.clone(), "")
}

fn is_full(space: Space) -> bool {
    space.free_bytes < FULL_BYTES
}

/// The full volumes of the application, and the full disks that have its data or its failing units.
fn full_disks(facts: &Facts<'_>) -> Vec<Cause> {
    let mut causes = Vec::new();
    for volume in facts.volumes() {
        if let Some(space) = facts.space(volume).filter(|space| is_full(*space)) {
            let unit = volume.units.first().map_or("", String::as_str);
            causes.push(Rank::Space.cause(
                format!(
                    "The volume {} is full: {} free",
                    volume.name,
                    space.free_text()
                ),
                format!("Raise VolumeSize= in {unit} and run \"fleetctl apply\", or delete data."),
            ));
        }
    }
    let units = facts.units();
    let states = Vec::from_iter(units.iter().flat_map(|unit| facts.states(unit)));
    for (machine, disk) in facts.lists.load.nearly_full_disks() {
        let has_files = ["/", "/var", "/var/lib"].contains(&disk.path.as_str())
            || facts
                .volumes()
                .iter()
                .any(|it| it.name.starts_with(&disk.path));
        let is_used = has_files && states.iter().any(|state| state.machine_id == machine);
        if is_used && (is_full(disk.current) || disk.inodes_percent >= 100) {
            let (path, room) = (&disk.path, disk.room_text());
            causes.push(Rank::Space.cause(
                format!("The disk {path} of machine {machine:.8} is full: {room}"),
                format!(
                    "Delete files there, or move the units with \"fleetctl drain {machine:.8}\"."
                ),
            ));
        }
    }
    causes
}

fn failed_deployment(facts: &Facts<'_>) -> Option<Cause> {
    let deployment = facts.deployment.as_ref();
    let deployment = deployment.filter(|it| it.state == Phase::Failed)?;
    let mut message = format!("Deployment {} has failed", deployment.number);
    if let Some(failure) = deployment.failures.first() {
        message += &format!(": {}: {}", failure.unit, failure.reason);
    }
    let rank = match facts.last_success {
        Some(_) => Rank::Deployment,
        None => Rank::FirstDeployment,
    };
    Some(rank.cause(message, "Correct that, and run \"fleetctl apply\" again."))
}

/// Describes a fault in the programs of `services`, with their last error, or else with that of a
/// service that they need. `message` may quote an error already.
fn of_programs<'a>(
    facts: &'a Facts<'_>,
    rank: Rank,
    message: String,
    services: impl IntoIterator<Item = &'a UnitName>,
) -> Cause {
    let own = Vec::from_iter(services);
    let mut involved = Vec::from_iter(facts.with_needed(own.iter().copied()));
    involved.sort_by_key(|service| !own.contains(service));
    let quote = involved.iter().find_map(|service| {
        let lines = Vec::from_iter(facts.logs.get(*service)?.iter().map(String::as_str));
        Some(Quote {
            process: short_name(service).to_owned(),
            line: program_output::last_error(&lines)?.to_owned(),
        })
    });
    let refuses_login = |text: &str| WRONG_PASSWORD.iter().any(|it| text.contains(it));
    let is_locked_out = refuses_login(&message) || quote.iter().any(|it| refuses_login(&it.line));
    let set = facts.set();
    let process = match &quote {
        Some(quote) => &quote.process,
        None => own.first().map_or("", |it| short_name(it)),
    };
    let first = if is_locked_out && !set.is_empty() {
        format!(
            "Give the client its server's password: \"fleetctl credential set --set {set} NAME=VALUE\"."
        )
    } else {
        format!("Read more with \"fleetctl journal -n 100 {process}\".")
    };
    Cause {
        // the message may have only the beginning of a long line
        log: quote.filter(|it| !message.contains(&format!("{:.60}", it.line))),
        ..rank.cause(message, first + &way_back(facts).unwrap_or_default())
    }
}

/// Offers to undo a recent deployment.
fn way_back(facts: &Facts<'_>) -> Option<String> {
    let (latest, now) = (facts.deployment.as_ref()?, facts.lists.now);
    let is_recent = now.saturating_sub(latest.ended) < RECENT_DEPLOYMENT;
    (latest.state == Phase::Succeeded && latest.number > 1 && is_recent).then(|| {
        let (number, age) = (latest.number, age(latest.ended, now));
        format!(
            " If deployment {number} ({age}) is to blame: \"fleetctl undo --set {}\".",
            latest.set
        )
    })
}
