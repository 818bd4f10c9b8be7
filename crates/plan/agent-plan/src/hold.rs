//! Decides which claims a machine acquires and releases.
//!
//! | subject | is claimed | without the claim |
//! |---|---|---|
//! | fenced unit | in the batch before each start, and here if it runs without a confirmed claim | the unit stops |
//! | fenced unit that systemd starts [on demand](crate::on_demand) | here, while it is down | its starters wait |
//! | address | here, while systemd holds the start back: a socket or timer may start the unit, too | the unit waits |
//!
//! This stage runs last, so it knows which units the plan changes.
//!
//! A *handover* is a move with `MoveOrder=start-first`: the previous machine keeps the address
//! until the unit is ready here.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::Assignment;
use model::address::address_of_service;
use unitfile::UnitName;

use crate::claim::Claim;
use crate::claims::{Attempt, Claims};
use crate::intent::Basis;
use crate::on_demand::on_demand;
use crate::plan::{Action, Plan};
use crate::state::State;
use crate::unit::Unit;
use crate::volumes::start_wait;

/// How long a unit may wait for another machine to release its address before that is reported.
const PATIENCE: Duration = Duration::from_secs(3);

/// A claim that a unit needs at present.
struct Need {
    claim: Claim,
    assignment: Option<Assignment>,
    /// Whether the unit's previous machine is expected to keep the claim for now.
    is_before_handover: bool,
}

pub(crate) fn hold_claims(state: &mut State, plan: &mut Plan, now: Duration) {
    // A machine that has booted without the cluster has no claims. A machine that leaves releases
    // none here, because it must first record the runs of its jobs.
    if !state.basis.is_schedule() {
        return;
    }
    let needs = needs(state);
    let known = state.claims.held.keys().chain(state.claims.attempts.keys());
    let unneeded = known.filter(|name| !needs.contains_key(*name) && may_release(state, name));
    for name in BTreeSet::from_iter(unneeded.cloned()) {
        state.claims.attempts.remove(&name);
        state.claims.releasing.insert(name.clone());
        plan.actions.push((name, Action::Release));
    }
    for need in needs.into_values() {
        acquire(&mut state.claims, need, plan, now);
    }
    state.claims.update_problems(&mut state.changed);
}

/// Returns the claims that the machine's units need. Of two units with the same address, the first
/// one counts.
fn needs(state: &State) -> BTreeMap<UnitName, Need> {
    let (mut needs, on_demand) = (BTreeMap::new(), on_demand(&state.units));
    for (name, unit) in state.units.iter().filter(|(name, _)| !name.is_template()) {
        let Some(version) = unit.file.version() else {
            continue;
        };
        let fenced = Claim::of_fenced(version).filter(|_| {
            runs_fenced(state, name, unit)
                || (on_demand.contains(name) && is_ready(state, name, unit))
        });
        let addresses = unit
            .needs_addresses()
            .then(|| Claim::of_addresses(&version.spec));
        for claim in fenced.into_iter().chain(addresses.into_iter().flatten()) {
            needs.entry(claim.name.clone()).or_insert_with(|| Need {
                claim,
                assignment: unit.goal.intent.assignment(unit.orders.latest),
                is_before_handover: unit.is_before_handover(),
            });
        }
    }
    needs
}

/// Whether a fenced unit may be running and should have a claim. A start by hand does not get
/// a loaded unit its claim.
fn runs_fenced(state: &State, name: &UnitName, unit: &Unit) -> bool {
    let is_entitled = unit.phase.is_launched()
        || unit.goal.intent.is_run()
        || state.claims.held.contains_key(name);
    is_entitled && unit.may_be_up() && !unit.attempt.is_changing() && !unit.origin.has_lost_claim
}

/// Whether a unit that starts on demand may have its claim now. The first claim waits for the
/// volumes, which the previous machine gives up only after its own claim.
fn is_ready(state: &State, name: &UnitName, unit: &Unit) -> bool {
    let has_volumes = || {
        unit.spec()
            .is_some_and(|spec| start_wait(state, spec).is_none())
    };
    let has_claim = state.claims.held.contains_key(name);
    !unit.attempt.is_changing() && (has_claim || (unit.has_intended_file() && has_volumes()))
}

/// Whether a claim that no unit needs at present may be released. The claim on a fenced unit is
/// kept while the unit may run or start here, and while the leader has not confirmed the schedule.
fn may_release(state: &State, name: &UnitName) -> bool {
    if state.claims.is_changing(name) {
        return false;
    }
    // an address is claimed under the name of the service that adds it
    let is_address = address_of_service(name).is_some();
    if is_address {
        return true;
    }
    let is_in_use =
        |unit: &Unit| unit.goal.intent.is_run() || unit.attempt.is_changing() || unit.may_be_up();
    state.basis == Basis::Confirmed && !state.units.get(name).is_some_and(is_in_use)
}

/// Plans an attempt to acquire a claim that the machine lacks. After a failure, the next attempt
/// waits for a pause, unless the claim or the assignment has changed.
fn acquire(claims: &mut Claims, need: Need, plan: &mut Plan, now: Duration) {
    let name = need.claim.name.clone();
    if claims.releasing.contains(&name) {
        return;
    }
    let confirmed = claims
        .held
        .get(&name)
        .and_then(|held| held.confirmed.as_ref());
    if confirmed == Some(&need.claim) && !claims.is_changing(&name) {
        claims.attempts.remove(&name);
        return;
    }
    let attempt = claims.attempts.entry(name.clone());
    let attempt = attempt.or_insert_with(|| Attempt::new(need.claim.clone()));
    // A wait for an address is normal before a handover, and otherwise for `PATIENCE`.
    attempt.is_expected = attempt.awaits_address();
    if attempt.is_expected && !need.is_before_handover {
        let since = *attempt.waiting_since.get_or_insert(now);
        attempt.is_expected = !plan.has_come(since + PATIENCE, now);
    }
    let is_other_request = (&attempt.claim, &attempt.assignment) != (&need.claim, &need.assignment);
    let Some(retry_at) = attempt.retry_at else {
        // an attempt is in progress
        return;
    };
    if is_other_request || plan.has_come(retry_at, now) {
        (attempt.claim, attempt.assignment) = (need.claim, need.assignment);
        attempt.retry_at = None;
        let action = Action::Acquire(attempt.claim.clone(), attempt.assignment.clone());
        plan.actions.push((name, action));
    }
}
