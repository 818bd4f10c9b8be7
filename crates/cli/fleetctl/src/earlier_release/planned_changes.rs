//! Makes the changes that fleetctl has planned itself, and waits for the units.

use std::iter::zip;

use api_types::v2::UnitStatus;
use client::{Client, UnitWatch, is_global};
use model::rollout::DEFAULT_SETTLE_TIME;
use model::{DesiredState, Requirements};
use terminal::output;
use unitfile::{UnitFile, UnitName};

use super::followers::Followers;
use crate::args::Blocking;
use crate::unit_changes::{UnitChange, apply_changes, destroy_units, send_changes, settle_time};
use crate::wait::Goal;

/// A unit with what happens to it.
pub(super) struct PlannedUnit {
    pub(super) name: UnitName,
    pub(super) change: Change,
}

/// What happens to a unit.
pub(super) enum Change {
    /// It is created or changed.
    Put(PutChange),
    /// It is destroyed.
    Remove,
}

/// A unit to create or to change.
pub(super) struct PutChange {
    /// The unit file, unless the cluster has it.
    pub(super) file: Option<UnitFile>,
    /// The desired state.
    pub(super) state: DesiredState,
    /// Whether the unit is down although it should run, and is started again.
    pub(super) is_retry: bool,
    /// Whether the unit is to belong to the set.
    pub(super) in_set: bool,
    /// The timer, socket or path unit that starts it.
    pub(super) started_by: Option<UnitName>,
}

/// Creates and changes units, waits for them, and then removes others. If a unit fails, none is
/// removed. Returns whether everything succeeded; failures have been reported.
///
/// # Errors
/// If the server cannot be reached.
pub(super) async fn make_changes(
    client: &Client,
    set: &str,
    units: &[PlannedUnit],
    blocking: &Blocking,
) -> anyhow::Result<bool> {
    let puts: Vec<Put<'_>> = units
        .iter()
        .filter_map(|unit| Put::new(unit, set))
        .collect();
    let removals: Vec<&str> = units
        .iter()
        .filter(|unit| matches!(unit.change, Change::Remove))
        .map(|unit| unit.name.as_str())
        .collect();
    if !put_units(client, &puts, blocking).await? {
        if !removals.is_empty() {
            let names = terminal::format::names(&removals);
            output::eprint(&format!("Not removed, because other units failed: {names}"));
        }
        return Ok(false);
    }
    let (_, all_removed) = destroy_units(client, removals.into_iter()).await?;
    Ok(all_removed)
}

/// Creates and changes units, and waits for them. Those that others start come first. No machine can
/// have a unit that belongs beside one which is only started now (`MachineOf=`), so these are waited for
/// at the end. Returns whether all succeeded.
async fn put_units(client: &Client, puts: &[Put<'_>], blocking: &Blocking) -> anyhow::Result<bool> {
    let mut succeeded = true;
    let is_follower = |put: &&Put<'_>| put.goal() == Goal::Loaded && put.follows_another();
    let (followers, puts): (Vec<&Put<'_>>, Vec<&Put<'_>>) = puts.iter().partition(is_follower);
    let mut sent_followers = None;
    for goal in [Goal::Submitted, Goal::Loaded, Goal::Started] {
        if goal == Goal::Started && !followers.is_empty() {
            sent_followers = Some(Followers::send(client, &followers).await?);
        }
        // units with different sets need two requests, and the second one replaces the rollout of the
        // first
        for in_set in [true, false] {
            let with_goal = puts.iter().filter(|put| put.goal() == goal);
            let selected = with_goal.filter(|put| put.change.in_set == in_set).copied();
            succeeded &= bring_to(client, goal, &selected.collect::<Vec<_>>(), blocking).await?;
        }
    }
    if let Some(followers) = sent_followers {
        succeeded &= followers.finish(client, &puts, blocking).await?;
    }
    Ok(succeeded)
}

/// Sends the changes of units with the same goal, and waits for the units. Returns whether all
/// have reached it.
async fn bring_to(
    client: &Client,
    goal: Goal,
    puts: &[&Put<'_>],
    blocking: &Blocking,
) -> anyhow::Result<bool> {
    if puts.is_empty() {
        return Ok(true);
    }
    let (changes, watch) = prepare(client, puts).await?;
    let failed = match goal {
        Goal::Submitted => send_changes(client, goal, &changes).await?.refused,
        _ => apply_changes(client, goal, &changes, blocking, watch).await?,
    };
    Ok(failed.is_empty())
}

/// Returns the changes, with the present status of each unit, and a watch on the units.
pub(super) async fn prepare(
    client: &Client,
    puts: &[&Put<'_>],
) -> anyhow::Result<(Vec<UnitChange>, UnitWatch)> {
    let names = puts.iter().map(|put| put.name.to_owned()).collect();
    let (statuses, watch) = client.watch_units(names).await?;
    let changes = zip(puts, statuses).map(|(put, before)| put.unit_change(before));
    Ok((changes.collect(), watch))
}

/// A unit to create or to change.
pub(super) struct Put<'a> {
    pub(super) name: &'a str,
    is_template: bool,
    pub(super) change: &'a PutChange,
    /// The set that the unit is to belong to. If empty, it keeps its set.
    set: &'a str,
}

impl<'a> Put<'a> {
    fn new(unit: &'a PlannedUnit, set: &'a str) -> Option<Self> {
        let Change::Put(change) = &unit.change else {
            return None;
        };
        Some(Put {
            name: unit.name.as_str(),
            is_template: unit.name.is_template(),
            change,
            set: if change.in_set { set } else { "" },
        })
    }

    fn goal(&self) -> Goal {
        if self.is_template {
            // if its instances get their previous files back, it does, too
            Goal::Started
        } else {
            self.change.state.into()
        }
    }

    /// Whether the unit belongs beside another one (`MachineOf=`).
    fn follows_another(&self) -> bool {
        let name = UnitName::parse(self.name).ok();
        let requirements = name
            .zip(self.change.file.as_ref())
            .map(|(name, file)| Requirements::from_unit_file(&name, file));
        requirements.is_some_and(|requirements| !requirements.peers.is_empty())
    }

    fn unit_change(&self, before: UnitStatus) -> UnitChange {
        let file = self.change.file.clone();
        let starts = file.is_some()
            || self.change.is_retry
            || before.desired_state != DesiredState::Launched;
        let settle_time = file.as_ref().map(|file| settle_time(self.name, file));
        UnitChange {
            settle_time: starts.then(|| settle_time.unwrap_or(DEFAULT_SETTLE_TIME)),
            global: match &file {
                Some(file) => is_global(self.name, file),
                None => before.global,
            },
            file,
            set: self.set.to_owned(),
            start_again: self.change.is_retry,
            before,
        }
    }
}
