//! The step that brings a unit closer to its intent, whether or not it may be taken now.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{UpdateAction, Verb};
use unitfile::{Hash, UnitName};

use crate::intent::Intent;
use crate::on_demand::keeps_claim_in_update;
use crate::unit::attempt::Operation;
use crate::unit::reload::InPlace;
use crate::unit::{Unit, Units};
use crate::version::{FileState, Version};

/// The next step of a unit.
#[derive(Debug)]
pub(crate) enum Need {
    /// Read the unit file of this version.
    Prepare(Hash),
    /// Get the shipped files or the image of this version.
    Fetch(Arc<Version>),
    Stop(StopReason),
    RemoveFile,
    Change(Change),
    Start,
    Reload,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopReason {
    /// An operator has stopped the unit, which keeps its version.
    Stopped,
    /// An operator restarts the unit.
    Restarted,
    /// The unit gets another version.
    Replaced,
    /// The unit leaves the machine.
    Removed,
    /// The fenced unit belongs to another machine.
    LostClaim,
}

/// What happens to a unit in the next *batch*: the file changes that share one reload of systemd.
#[derive(Debug, Default)]
pub(crate) struct Change {
    /// The version to write; none if the unit keeps its file.
    pub(crate) write: Option<Arc<Version>>,
    /// Whether to restart the unit if it is up, and to reset it if it has failed.
    pub(crate) restart: bool,
    /// Whether the batch prepares a start. `Need::Start` follows when it has succeeded.
    pub(crate) start: bool,
    /// Set if the unit keeps running with its new version.
    pub(crate) in_place: Option<InPlace>,
}

impl Need {
    /// Whether the step ends or replaces something that is there.
    pub(crate) fn is_disruptive(&self, unit: &Unit) -> bool {
        match self {
            Need::Stop(_) | Need::RemoveFile | Need::Reload => true,
            Need::Change(change) if change.write.is_some() => {
                unit.file.present_hash().is_some() || (change.restart && unit.may_be_up())
            }
            Need::Prepare(_) | Need::Fetch(_) | Need::Change(_) | Need::Start => false,
        }
    }

    /// Whether the step is a start, or its last preparation.
    pub(crate) fn is_start(&self) -> bool {
        matches!(self, Need::Start | Need::Change(Change { start: true, .. }))
    }
}

/// Returns the next step of a unit; none if it is as intended. `is_triggered`: it is among the
/// [`triggered_units`].
pub(crate) fn need(unit: &Unit, is_triggered: bool) -> Option<Need> {
    if unit.attempt.operation == Some(Operation::ReadyToStart) {
        return Some(Need::Start);
    }
    if unit.origin.has_lost_claim && unit.may_be_up() {
        return Some(Need::Stop(StopReason::LostClaim));
    }
    match unit.goal.intent {
        Intent::Load(_) if unit.orders.ask_for(Verb::Stop) && unit.may_be_up() => {
            Some(Need::Stop(StopReason::Stopped))
        }
        Intent::Run { .. } | Intent::Load(_) if unit.has_intended_file() => with_its_version(unit),
        Intent::Run { hash, .. } | Intent::Load(hash) => {
            Some(new_version(unit, hash, is_triggered))
        }
        Intent::Remove => removal(unit),
        // a stop that was requested before the records lost the unit is completed
        Intent::Keep if unit.phase.is_stopping() => removal(unit),
        Intent::Keep => with_its_version(unit),
    }
}

/// Returns the next step of a unit that keeps its present version.
fn with_its_version(unit: &Unit) -> Option<Need> {
    let is_launched = unit.phase.is_launched();
    // a loaded unit that a socket or timer has started is left alone
    if is_launched && matches!(unit.goal.intent, Intent::Load(_)) {
        return Some(Need::Stop(StopReason::Stopped));
    }
    if unit.goal.intent.is_run() && unit.orders.ask_for(Verb::Restart) && unit.may_be_up() {
        return Some(Need::Stop(StopReason::Restarted));
    }
    let start = unit.goal.intent.is_run() && !is_launched;
    // restart a unit that is waiting for `RestartSec=`, because a plain start would wait too
    let restart = unit.origin.is_outdated || (start && unit.is_restarting());
    if !start && !restart {
        return unit.needs_reload().then_some(Need::Reload);
    }
    Some(Need::Change(Change {
        restart,
        start,
        ..Change::default()
    }))
}

/// Returns the next step towards the version `hash`: read its file, fetch what it needs, stop the
/// old version if that is necessary, and write the new one.
fn new_version(unit: &Unit, hash: Hash, is_triggered: bool) -> Need {
    let Some(version) = &unit.next_version else {
        return Need::Prepare(hash);
    };
    if unit.needs_fetch() {
        // a stop that the operator wants must not wait for the download
        let must_stop = !unit.goal.intent.is_run() && unit.phase.is_launched();
        return if must_stop && unit.may_be_up() {
            Need::Stop(StopReason::Stopped)
        } else {
            Need::Fetch(Arc::clone(version))
        };
    }
    let action = unit.update_action(version);
    if action != UpdateAction::Restart {
        return Need::Change(change_in_place(unit, version, action));
    }
    let has_other_version = unit
        .file
        .version()
        .is_some_and(|version| version.hash != hash);
    if has_other_version && unit.may_be_up() && !is_triggered {
        return Need::Stop(StopReason::Replaced);
    }
    let start = unit.goal.intent.is_run();
    // Without a start, systemd would keep the failure of the replaced version, such as a migration
    // that was rolled back. A restart resets a unit that is down.
    let has_obsolete_failure = has_other_version && !start && unit.has_failed();
    Need::Change(Change {
        write: Some(Arc::clone(version)),
        restart: is_triggered || has_obsolete_failure || (start && unit.is_restarting()),
        start,
        in_place: None,
    })
}

/// Writes a version while the unit keeps running. Even a version that needs no reload gets one if
/// a reload is outstanding: the processes have read v1, v2 is on the disk, and v3 replaces it.
fn change_in_place(unit: &Unit, version: &Arc<Version>, action: UpdateAction) -> Change {
    let has_outstanding_reload = unit.reload.read_version.is_some();
    let in_place = if action == UpdateAction::Reload || has_outstanding_reload {
        InPlace::Reload
    } else {
        InPlace::Keep
    };
    Change {
        write: Some(Arc::clone(version)),
        in_place: Some(in_place),
        ..Change::default()
    }
}

fn removal(unit: &Unit) -> Option<Need> {
    match unit.file {
        FileState::Absent => None,
        _ if unit.may_be_up() => Some(Need::Stop(StopReason::Removed)),
        _ => Some(Need::RemoveFile),
    }
}

/// Returns the units that a socket or path unit starts again as soon as they are down.
///
/// An update usually stops a unit, writes its file, and starts it. But web.socket could start the
/// old web.service again before the write. So these units get their file first, and then a restart.
///
/// Jobs are left out, because they end by themselves. So are units that must be down while
/// their claim changes.
pub(crate) fn triggered_units(units: &Units) -> BTreeSet<&UnitName> {
    let activated = units.values().filter_map(|trigger| {
        // count a failed trigger too: it starts again when its service has the new version
        let listens = trigger.seen.is_up() || trigger.has_failed();
        trigger
            .triggered_unit()
            .filter(|_| listens && trigger.has_intended_file())
    });
    let may_keep_running = |name: &&UnitName| {
        let unit = units.get(*name);
        unit.zip(unit.and_then(Unit::spec))
            .is_some_and(|(unit, spec)| {
                let changes_claim = (spec.requirements.fence && !keeps_claim_in_update(unit))
                    || !spec.requirements.addresses.is_empty();
                !spec.kind.is_job() && !changes_claim
            })
    };
    activated.filter(may_keep_running).collect()
}
