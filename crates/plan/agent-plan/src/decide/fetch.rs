//! What waits while a version is fetched, on this machine or on the next one of a unit that moves.
//!
//! A fetch may take minutes, and may fail. Whatever runs keeps running meanwhile, and only the units
//! that need the fetched one wait for it.

use model::{UnitSpec, glob};
use unitfile::UnitName;

use super::Step;
use super::draft::Draft;
use super::stop::is_stopped_by_operator;
use crate::inquiry::{Answer, Question};
use crate::intent::Basis;
use crate::need::{Need, StopReason};
use crate::plan::Action;
use crate::unit::{Unit, Units};
use crate::wait::Wait;

/// Plans the fetches. After a failure, the unit reports that instead of a wait.
pub(super) fn fetch_versions(draft: &mut Draft<'_>, steps: &[Step<'_>], due: &[&Step<'_>]) {
    for step in due {
        if let Need::Fetch(version) = &step.need {
            draft.act(step.name, Action::Fetch(version.clone()));
        }
    }
    for step in steps {
        if matches!(step.need, Need::Fetch(_)) && step.unit.attempt.failure.is_none() {
            draft.wait(step.name, Wait::Fetching);
        }
    }
}

/// Returns why a start waits for a unit that systemd does not know yet. As in systemd, a failure of
/// that unit ends the wait.
pub(super) fn dependency_wait(units: &Units, spec: &UnitSpec) -> Option<Wait> {
    let templates = spec
        .requirements
        .templates
        .iter()
        .map(|reference| &reference.template);
    let needed = spec.starts.iter().chain(&spec.after).chain(templates);
    let is_arriving = |unit: &Unit| unit.is_arriving() && !unit.may_be_up();
    let mut needed = needed.chain(spec.kind.activated_unit());
    let other = needed.find(|other| units.get(*other).is_some_and(is_arriving))?;
    Some(Wait::Dependency(other.clone(), Wait::Fetching.into()))
}

/// Takes those stops and removals out of `due` that wait for a fetch on the next machine: of the unit
/// itself, or of a unit that `MachineOf=` or a volume ties to it. A machine that shuts down does not wait.
pub(super) fn postpone_removals<'a>(draft: &mut Draft<'a>, due: &mut Vec<&Step<'a>>) {
    if matches!(draft.state.basis, Basis::Leaving(_)) {
        return;
    }
    let mut leaving: Vec<Leaving<'a>> = due.iter().filter_map(|step| Leaving::of(step)).collect();
    // begin with the units that wait for their own fetch, and spread each wait to the tied units
    let awaited = leaving.extract_if(.., |unit| unit.awaits_fetch(draft));
    let mut open: Vec<(Leaving<'a>, &UnitName)> = awaited.map(|unit| (unit, unit.name)).collect();
    while let Some((held, awaited)) = open.pop() {
        let tied = leaving.extract_if(.., |unit| {
            unit.follows(&held) || held.follows(unit) || unit.shares_volume_of(&held)
        });
        open.extend(tied.map(|unit| (unit, awaited)));
        if !is_stopped_by_operator(draft, held.name, held.unit) {
            draft.wait(held.name, Wait::FetchElsewhere(awaited.clone()));
        }
    }
    let waits = &draft.plan.waits;
    due.retain(|step| !matches!(waits.get(step.name), Some(Wait::FetchElsewhere(_))));
}

/// A unit that leaves the machine, and whose stop has not begun.
#[derive(Clone, Copy)]
struct Leaving<'a> {
    name: &'a UnitName,
    unit: &'a Unit,
    spec: &'a UnitSpec,
}

impl<'a> Leaving<'a> {
    fn of(step: &Step<'a>) -> Option<Self> {
        let Step { name, unit, .. } = *step;
        let leaves = matches!(
            step.need,
            Need::Stop(StopReason::Removed) | Need::RemoveFile
        );
        let spec = unit
            .spec()
            .filter(|_| leaves && !unit.phase.is_stopping())?;
        let moves = !spec.requirements.global && !name.is_template();
        moves.then_some(Leaving { name, unit, spec })
    }

    /// Whether the next machine may still have to fetch something for this unit. That is assumed
    /// until the records say otherwise.
    fn awaits_fetch(&self, draft: &mut Draft<'_>) -> bool {
        let requirements = &self.spec.requirements;
        (requirements.needs_fetch() || requirements.managed_volumes().is_some())
            && !matches!(
                draft.ask(self.name, Question::Fetch),
                Some((Answer::AwaitsFetch(false), _))
            )
    }

    fn shares_volume_of(&self, other: &Leaving<'_>) -> bool {
        let mut own = self.spec.requirements.volume_names().iter();
        own.any(|name| other.spec.requirements.manages(name))
    }

    fn follows(&self, other: &Leaving<'_>) -> bool {
        let mut peers = self.spec.requirements.peers.iter();
        peers.any(|peer| glob::matches(&peer.pattern(), other.name.as_str()))
    }
}
