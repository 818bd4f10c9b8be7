//! Why a unit must not start yet.
//!
//! The schedule says where units must run, not whether the machines have caught up. What holds for a
//! unit must also hold for those that systemd starts together with it, and for the unit that a timer,
//! socket or path unit starts.

use std::collections::BTreeSet;

use model::graph::reachable;
use model::{ActiveState, Requirements, UnitSpec, glob};
use unitfile::{UnitName, UnitType};

use super::draft::Draft;
use super::fetch::dependency_wait;
use crate::failure::Failure;
use crate::inquiry::{Answer, Question};
use crate::intent::{Basis, Intent};
use crate::on_demand::is_loaded_and_fenced;
use crate::unit::{Unit, Units};
use crate::wait::Wait;

/// Whether a unit may start.
#[derive(Debug)]
pub(super) enum Gate {
    Open,
    /// The records have not answered yet.
    Undecided,
    Closed(Wait),
}

/// The units that are up, although they must not be.
#[derive(Debug, Default)]
pub(super) struct Stopping<'a> {
    /// They leave the machine.
    pub(super) removed: Vec<(&'a UnitName, &'a UnitSpec)>,
    /// They are being stopped, and stay on the machine.
    pub(super) staying: BTreeSet<&'a UnitName>,
}

/// Decides whether a unit may start, considering the units that systemd would start with it. The
/// first reason to wait wins, even while the answer about another unit is outstanding.
pub(super) fn gate(draft: &mut Draft<'_>, stopping: &Stopping<'_>, name: &UnitName) -> Gate {
    let units = &draft.state.units;
    if let Some(wait) = starting_spec(units, name).and_then(|spec| dependency_wait(units, spec)) {
        return Gate::Closed(wait);
    }
    if let Some(other) = restarting_predecessor(units, name) {
        return Gate::Closed(Wait::DependencyStopping(other.clone()));
    }
    if draft.state.claims.is_changing(name) {
        return Gate::Closed(Wait::ClaimChanging);
    }
    let mut gate = own_gate(draft, stopping, name);
    let mut others = started_together(units, name);
    // a job whose timer counts from its last run also waits for whatever holds up that timer
    let timer = draft.interval_timers.get(name).copied();
    others.extend(timer.filter(|timer| units.get(*timer).is_some_and(|unit| !unit.seen.is_up())));
    // go through all units even if one has to wait, so that all questions are asked at once
    for other in others {
        let of_other = own_gate(draft, stopping, other);
        let of_other = match (of_other, claim_wait(draft, name, other)) {
            (Gate::Open, Some(wait)) => Gate::Closed(wait),
            (of_other, _) => of_other,
        };
        gate = match (gate, of_other) {
            (Gate::Closed(wait), _) => Gate::Closed(wait),
            (_, Gate::Closed(wait)) => Gate::Closed(Wait::Dependency(other.clone(), wait.into())),
            (Gate::Open, Gate::Open) => Gate::Open,
            _ => Gate::Undecided,
        };
    }
    gate
}

/// Returns a unit that is ordered before `name`, and is on its way to a new start.
///
/// When `app` and `db` are replaced together, `app` is down first. systemd would start it as soon as `db`
/// has stopped, so it waits until the start of `db` is queued.
fn restarting_predecessor<'a>(units: &'a Units, name: &'a UnitName) -> Option<&'a UnitName> {
    let own_wait = &units.get(name)?.wait;
    let predecessors = |name: &'a UnitName| {
        let own = starting_spec(units, name);
        let earlier = units.iter().filter(move |(_, unit)| {
            own.zip(unit.starting_version())
                .is_some_and(|(own, other)| own.is_after(&other.spec))
        });
        earlier.map(|(other, _)| other)
    };
    // skip a predecessor that is also ordered after `name`: the two would wait for each other
    predecessors(name).find(|other| {
        let was_awaited =
            matches!(own_wait, Some(Wait::DependencyStopping(awaited)) if awaited == *other);
        is_restarting(&units[*other], was_awaited)
            && !reachable([*other], predecessors).contains(name)
    })
}

/// Whether a unit is to be replaced, is stopping, or is between its stop and its next start.
///
/// The last stage looks like a first start. It counts only if the unit `was_awaited`: the previous
/// plan has already made the later unit wait for it.
fn is_restarting(unit: &Unit, was_awaited: bool) -> bool {
    let will_run = unit.goal.intent.is_run() && unit.attempt.failure.is_none();
    if !will_run {
        return false;
    }
    if unit.phase.is_stopping() {
        return true;
    }
    // these waits are part of a restart; any other wait may last long
    let is_under_way = matches!(
        unit.wait,
        None | Some(Wait::DependencyStopping(_) | Wait::Clients(_))
    );
    let is_replaced = unit.next_version.is_some() && unit.spec().is_some() && !unit.needs_fetch();
    let is_about_to_start = was_awaited && !unit.phase.is_launched() && !unit.may_be_up();
    is_under_way && (is_replaced || is_about_to_start)
}

/// Decides whether one unit may start, judged by its volumes, the units that are stopping here, its
/// ports, and its copies on other machines.
fn own_gate(draft: &mut Draft<'_>, stopping: &Stopping<'_>, name: &UnitName) -> Gate {
    let spec = starting_spec(&draft.state.units, name);
    let volume_wait = spec.and_then(|spec| crate::volumes::start_wait(draft.state, spec));
    if let Some(wait) = volume_wait.or_else(|| local_wait(stopping, name, spec?)) {
        return Gate::Closed(wait);
    }
    if let Some(spec) = spec
        && let Some(wait) = site_port_wait(draft, name, spec)
    {
        return Gate::Closed(wait);
    }
    // a machine that has booted without the cluster cannot ask for other copies
    if draft.state.basis == Basis::Alone || spec.is_some_and(may_overlap) {
        return Gate::Open;
    }
    match draft.ask(name, Question::OtherCopy) {
        Some((Answer::OtherCopy(None), _)) => Gate::Open,
        Some((Answer::OtherCopy(Some(machine)), _)) => Gate::Closed(Wait::RunsOn(machine.clone())),
        Some((Answer::Unknown(cause), _)) => Gate::Closed(Wait::OthersUnknown(cause.clone())),
        _ => Gate::Undecided,
    }
}

/// Returns why a start waits for a port at which the front reaches a unit; see
/// [`crate::site_ports`].
fn site_port_wait(draft: &mut Draft<'_>, name: &UnitName, spec: &UnitSpec) -> Option<Wait> {
    let state = draft.state;
    let holder = state.site_ports.holder(&state.units, spec)?;
    if holder.until.is_some_and(|end| draft.has_come(end)) {
        return None;
    }
    match draft.ask(name, Question::ForeignServer(holder.port)) {
        // a web server of the machine has the port, and both units only declare domains for it
        Some((Answer::ForeignServer(true), _)) => None,
        _ => Some(Wait::SitePort(holder.port, holder.unit.clone())),
    }
}

/// Returns why `name` must wait for the claim of the unit `fenced`, which systemd would start
/// together with it. Without the claim, both starts would fail.
fn claim_wait(draft: &Draft<'_>, name: &UnitName, fenced: &UnitName) -> Option<Wait> {
    let units = &draft.state.units;
    let (unit, claims) = (units.get(fenced)?, &draft.state.claims);
    if is_loaded_and_fenced(unit) && draft.state.basis.is_schedule() {
        // a real failure of the unit itself does not hold `name` up
        let is_awaited = !claims.is_confirmed(fenced) && unit.attempt.failure.is_none();
        let failure = claims
            .attempts
            .get(fenced)
            .and_then(|it| it.failure.as_ref());
        let wait = failure.and_then(Failure::wait).cloned();
        return is_awaited.then(|| wait.unwrap_or(Wait::ClaimChanging));
    }
    let needs_claim = starting_spec(units, fenced)?.requirements.fence
        && draft.state.basis.is_schedule()
        && unit.goal.intent.is_run()
        && !unit.phase.is_launched()
        && !claims.held.contains_key(fenced);
    // do not wait for a unit that starts this one in turn, or neither would ever begin
    if !needs_claim || started_together(units, fenced).contains(name) {
        return None;
    }
    match &unit.attempt.failure {
        // a claim that another machine has is a wait; a real failure does not hold `name` up
        Some(failure) => failure.wait().cloned(),
        None => Some(Wait::ClaimChanging),
    }
}

/// Returns why a start waits for a stop on this machine: a conflicting unit has not left yet, or a
/// dependency is still stopping.
fn local_wait(stopping: &Stopping<'_>, name: &UnitName, spec: &UnitSpec) -> Option<Wait> {
    let conflict = stopping.removed.iter().find(|(other, other_spec)| {
        conflicts_with(&spec.requirements, other) || conflicts_with(&other_spec.requirements, name)
    });
    if let Some((other, _)) = conflict {
        return Some(Wait::Conflict((*other).clone()));
    }
    let dependency = spec
        .starts
        .iter()
        .find(|started| stopping.staying.contains(started))?;
    Some(Wait::DependencyStopping(dependency.clone()))
}

fn conflicts_with(requirements: &Requirements, unit: &UnitName) -> bool {
    let mut patterns = requirements.conflicts.iter();
    patterns.any(|pattern| glob::matches(pattern, unit.as_str()))
}

/// Whether a unit starts although another machine reports it as running. A fenced service does,
/// because it waits for its claim instead. A fenced job must wait for the report too: its claim may
/// be released before its run is recorded, and it would then run twice.
fn may_overlap(spec: &UnitSpec) -> bool {
    let requirements = &spec.requirements;
    requirements.global || requirements.start_first || (requirements.fence && !spec.kind.is_job())
}

fn starting_spec<'a>(units: &'a Units, name: &UnitName) -> Option<&'a UnitSpec> {
    Some(&units.get(name)?.starting_version()?.spec)
}

/// Returns the units that are down and that systemd starts together with a unit.
fn started_together<'a>(units: &'a Units, name: &UnitName) -> BTreeSet<&'a UnitName> {
    let is_idle = |other: &&UnitName| {
        let is_idle = |unit: &Unit| !unit.seen.is_up() && unit.goal.intent != Intent::Remove;
        *other != name && units.get(*other).is_some_and(is_idle)
    };
    let mut found = BTreeSet::new();
    let mut open = Vec::from_iter(starting_spec(units, name));
    // a timer must not start a job that is still finishing its run on another machine
    let activated = open.first().and_then(|spec| spec.kind.activated_unit());
    found.extend(activated.filter(is_idle));
    open.extend(found.iter().filter_map(|name| starting_spec(units, name)));
    while let Some(spec) = open.pop() {
        for dependency in spec.starts.iter().filter(is_idle) {
            if found.insert(dependency) {
                open.extend(starting_spec(units, dependency));
            }
        }
    }
    found
}

/// Returns the services that are down, and whose socket is about to start. systemd orders the two
/// starts only after it has accepted that of the socket.
pub(super) fn services_of_starting_sockets(units: &Units) -> BTreeSet<&UnitName> {
    let sockets = units.iter().filter(|(name, socket)| {
        name.unit_type() == UnitType::Socket && socket.attempt.leads_to_start()
    });
    let services = sockets.filter_map(|(_, socket)| socket.spec()?.kind.activated_unit());
    let is_down = |service: &&UnitName| {
        let state = units.get(*service).and_then(|unit| unit.seen.state());
        !matches!(state, Some(ActiveState::Active | ActiveState::Activating))
    };
    services.filter(is_down).collect()
}

/// What the service of a socket means for the start of the socket, which systemd refuses while the
/// service runs.
pub(super) enum SocketService<'a> {
    /// The unit is no socket, or its service is not in the way.
    Clear,
    /// The service is changing, and its next status decides.
    Changing,
    /// The service must be stopped first. If it is launched, it starts again like any unit that is down.
    InTheWay(&'a UnitName),
}

pub(super) fn socket_service<'a>(
    draft: &Draft<'a>,
    name: &UnitName,
    socket: &Unit,
) -> SocketService<'a> {
    let service = socket.spec().and_then(|spec| spec.kind.activated_unit());
    let service = service.filter(|_| name.unit_type() == UnitType::Socket && !socket.seen.is_up());
    let Some((name, service)) = service.and_then(|name| draft.state.units.get_key_value(name))
    else {
        return SocketService::Clear;
    };
    // A running service that must stay counts as clear. systemd then refuses to start the socket,
    // and that failure tells the reason.
    let must_stay = service.goal.intent == Intent::Keep
        || draft.state.basis == Basis::Alone
        || service.attempt.failure.is_some();
    let is_busy = service.attempt.operation.is_some() || draft.changes(name);
    match service.seen.state() {
        _ if service.seen.predates_start || service.attempt.is_starting() => {
            SocketService::Changing
        }
        Some(ActiveState::Deactivating) => SocketService::Changing,
        Some(ActiveState::Active | ActiveState::Activating) if is_busy => SocketService::Changing,
        Some(ActiveState::Active | ActiveState::Activating) if !must_stay => {
            SocketService::InTheWay(name)
        }
        _ => SocketService::Clear,
    }
}
