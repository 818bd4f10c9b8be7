//! Makes the changes that fleetctl has planned itself, and waits for the units.

use std::iter::zip;

use api_types::v2::UnitStatus;
use client::{Client, UnitWatch, is_global};
use model::rollout::DEFAULT_SETTLE_TIME;
use model::{DesiredState, Requirements};
use terminal::{format, output};
use unitfile::{UnitFile, UnitName};

use crate::args::Blocking;
use crate::unit_changes::{
    UnitChange, apply_changes, destroy_units, replace_files, send_changes, settle_time,
    wait_for_changes,
};
use crate::wait::Goal;

/// A unit to create or to change.
pub(crate) struct Put {
    pub(crate) name: UnitName,
    /// The unit file, unless the cluster has it.
    pub(crate) file: Option<UnitFile>,
    pub(crate) state: DesiredState,
    /// Whether the unit is down although it should run, and is started again.
    pub(crate) is_retry: bool,
    /// The set that the unit is to belong to. If empty, it keeps its set.
    pub(crate) set: String,
    /// The timer, socket or path unit that starts it.
    pub(crate) started_by: Option<UnitName>,
}

/// Creates and changes units, waits for them, and then removes others. If a unit fails, none is
/// removed. Returns whether everything succeeded; failures have been reported.
///
/// # Errors
/// If the server cannot be reached.
pub(crate) async fn make_changes(
    client: &Client,
    puts: &[Put],
    removals: &[UnitName],
    blocking: &Blocking,
) -> anyhow::Result<bool> {
    let removals = Vec::from_iter(removals.iter().map(UnitName::as_str));
    let have_puts_succeeded = put_units(client, puts, blocking).await?;
    if have_puts_succeeded {
        return Ok(destroy_units(client, removals.into_iter())
            .await?
            .all_succeeded);
    }
    if !removals.is_empty() {
        let names = format::names(&removals);
        output::eprint(&format!("Not removed, because other units failed: {names}"));
    }
    Ok(false)
}

/// Creates and changes units, and waits for them. Returns whether all succeeded.
///
/// Units that are only submitted or loaded come first, because the started units may need them. A
/// follower is a loaded unit with `MachineOf=`, such as `backup.service` beside `backup.timer`. It
/// gets a machine only when the timer has one, so it is sent before the starts, and waited for
/// after them.
async fn put_units(client: &Client, puts: &[Put], blocking: &Blocking) -> anyhow::Result<bool> {
    let (followers, others): (Vec<&Put>, Vec<&Put>) =
        puts.iter().partition(|put| put.is_follower());
    let bring_to = async |goal| bring_to(client, goal, &others, blocking).await;
    let mut succeeded = bring_to(Goal::Submitted).await?;
    succeeded &= bring_to(Goal::Loaded).await?;
    if followers.is_empty() {
        succeeded &= bring_to(Goal::Started).await?;
        return Ok(succeeded);
    }
    let mut previous = client.unit_files().await?;
    let (mut changes, watch) = prepare(client, &followers).await?;
    let sent = send_changes(client, Goal::Loaded, &changes).await?;
    succeeded &= bring_to(Goal::Started).await?;

    // do not wait for a follower whose starter, such as its timer, was rolled back or skipped
    let awaited = followers.iter().filter(|_| !blocking.no_block);
    let (names, starters): (Vec<_>, Vec<_>) = awaited
        .filter_map(|unit| Some((unit.name.as_str(), unit.started_by.as_ref()?.to_string())))
        .unzip();
    let mut restored = Vec::new();
    for (name, starter) in zip(names, client.statuses_of(&starters).await?) {
        let starter_is_rolled_back = others.iter().any(|put| put.is_rolled_back(&starter));
        // roll the follower back as well: otherwise the two might wait for each other
        if starter_is_rolled_back && let Some(file) = previous.remove(name) {
            restored.push((name.to_owned(), file));
        }
        if starter_is_rolled_back || starter.skipped {
            changes.retain(|change| change.before.name != name);
        }
    }
    replace_files(client, restored, blocking).await?;

    let failed = wait_for_changes(client, Goal::Loaded, &changes, sent, blocking, watch).await?;
    Ok(succeeded && failed.is_empty())
}

/// Sends the changes of the units with this goal, and waits for them. Returns whether all have
/// reached it.
async fn bring_to(
    client: &Client,
    goal: Goal,
    puts: &[&Put],
    blocking: &Blocking,
) -> anyhow::Result<bool> {
    // A request names one set, so units outside the set need a second request. Wait in between,
    // because the second request would replace the rollout of the first.
    let with_goal = puts.iter().copied().filter(|put| put.goal() == goal);
    let (outside, in_set): (Vec<&Put>, _) = with_goal.partition(|put| put.set.is_empty());
    let mut succeeded = true;
    for puts in [in_set, outside].iter().filter(|puts| !puts.is_empty()) {
        let (changes, watch) = prepare(client, puts).await?;
        let failed = apply_changes(client, goal, &changes, blocking, watch).await?;
        succeeded &= failed.is_empty();
    }
    Ok(succeeded)
}

/// Returns the changes, with the present status of each unit, and a watch on the units.
async fn prepare(client: &Client, puts: &[&Put]) -> anyhow::Result<(Vec<UnitChange>, UnitWatch)> {
    let names = puts.iter().map(|put| put.name.to_string()).collect();
    let (statuses, watch) = client.watch_units(names).await?;
    let changes = zip(puts, statuses).map(|(put, before)| put.change(before));
    Ok((changes.collect(), watch))
}

impl Put {
    fn goal(&self) -> Goal {
        if self.name.is_template() {
            // send a template together with its instances, so that a rollback includes it
            Goal::Started
        } else {
            self.state.into()
        }
    }

    fn is_follower(&self) -> bool {
        let peers = |file| Requirements::from_unit_file(&self.name, file).peers;
        self.goal() == Goal::Loaded && self.file.iter().any(|file| !peers(file).is_empty())
    }

    /// Whether `status` is that of this unit, and shows its previous file again.
    fn is_rolled_back(&self, status: &UnitStatus) -> bool {
        self.name.as_str() == status.name
            && status.next_hash.is_empty()
            && self
                .file
                .iter()
                .any(|file| file.hash().to_string() != status.hash)
    }

    fn change(&self, before: UnitStatus) -> UnitChange {
        let (name, file) = (self.name.as_str(), self.file.as_ref());
        let starts = self.is_retry || before.desired_state != DesiredState::Launched;
        let of_file = file.map(|file| settle_time(name, file));
        UnitChange {
            settle_time: of_file.or(starts.then_some(DEFAULT_SETTLE_TIME)),
            global: file.map_or(before.global, |file| is_global(name, file)),
            file: file.cloned(),
            set: self.set.clone(),
            start_again: self.is_retry,
            before,
        }
    }
}
