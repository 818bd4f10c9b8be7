//! Sends changes of units to the server and waits for them. Shared by `submit`, `load`, `start`,
//! `stop`, `unload` and `restart`.
//!
//! A unit *settles* when it has run for its settle time without a crash.

mod replace;

use std::collections::{BTreeMap, HashSet};
use std::io::IsTerminal;
use std::time::Duration;

use anyhow::Context;
use api_types::v1;
use api_types::v2::{PutResult, PutUnits, UnitStatus};
use client::{
    BATCH_SIZE, CONCURRENT_REQUESTS, Client, ClientError, UnitWatch, is_global, unit_options,
};
use futures_util::{StreamExt, stream};
use model::DesiredState;
use model::boot_order::{self, Transition};
use model::requirements::UpdatePolicy;
use model::rollout::DEFAULT_SETTLE_TIME;
use terminal::output;
use unitfile::{UnitFile, UnitName};

use crate::args::Blocking;
use crate::resolve::{FileAction, ResolvedUnit};
use crate::unit_argument::is_template;
use crate::wait::{Goal, Wait, request_refused, success_message};

pub(crate) use replace::{follow_replacements, replace_files};

/// A unit that is to reach the goal of a command.
pub(crate) struct UnitChange {
    /// The status before the command.
    pub(crate) before: UnitStatus,
    /// Whether the unit runs on every eligible machine.
    pub(crate) global: bool,
    /// The unit file to submit: the unit is new, or is replaced.
    pub(crate) file: Option<UnitFile>,
    /// How long the unit must run without a crash to count as started. If a running unit is updated
    /// and crashes within this time, it gets its previous file back.
    ///
    /// `None` behaves like fleet 1.0: the unit counts as started when systemd's start job ends, and
    /// a single unit is replaced without a rollout.
    pub(crate) settle_time: Option<Duration>,
    /// Whether the unit is started again where it is down although it is launched.
    pub(crate) start_again: bool,
}

impl UnitChange {
    /// The change that submits the file of a unit. `None` if there is no file to submit.
    pub(crate) fn submit(unit: ResolvedUnit) -> Option<Self> {
        match unit.file {
            FileAction::Submit(file) => Some(UnitChange {
                global: is_global(unit.name.as_str(), &file),
                file: Some(file),
                ..UnitChange::set_state(unit.status)
            }),
            FileAction::Keep | FileAction::CannotReplace => None,
        }
    }

    /// The change that only sets the desired state of a unit.
    pub(crate) fn set_state(before: UnitStatus) -> Self {
        UnitChange {
            global: before.global,
            before,
            file: None,
            settle_time: None,
            start_again: false,
        }
    }

    /// The change that starts a launched unit on the machines where it is down.
    pub(crate) fn start_again(before: UnitStatus) -> Self {
        UnitChange {
            start_again: true,
            ..UnitChange::awaited(before)
        }
    }

    /// As [`set_state`](Self::set_state), but the command also waits for the start of a global
    /// unit that is not pending.
    pub(crate) fn awaited(before: UnitStatus) -> Self {
        let awaits_global_start = before.global && before.pending_reason.is_empty();
        UnitChange {
            // `wait_for_changes` waits for a global unit if it has any settle time, even zero
            settle_time: awaits_global_start.then_some(Duration::ZERO),
            ..UnitChange::set_state(before)
        }
    }

    fn name(&self) -> &str {
        &self.before.name
    }

    fn is_template(&self) -> bool {
        is_template(self.name())
    }

    /// Whether the change replaces the file of a unit that is to run, or that its socket has started.
    fn is_update(&self) -> bool {
        let is_launched = self.before.desired_state == DesiredState::Launched;
        self.file.is_some() && (is_launched || is_activated_service(&self.before))
    }

    /// Whether there is something to send. Otherwise the command only waits for the unit.
    fn needs_request(&self, goal: Goal) -> bool {
        self.changes_record(goal) || has_copies_to_unload(goal, &self.before)
    }

    fn changes_record(&self, goal: Goal) -> bool {
        self.file.is_some() || self.start_again || self.before.desired_state != goal.desired_state()
    }

    fn request(&self, goal: Goal) -> v1::Unit {
        let desired = if self.is_template() {
            DesiredState::Inactive
        } else {
            goal.desired_state()
        };
        v1::Unit {
            name: self.name().to_owned(),
            desired_state: desired.to_string(),
            options: self.file.as_ref().map(unit_options).unwrap_or_default(),
            ..v1::Unit::default()
        }
    }
}

/// Whether machines have a unit that is to be unloaded. After a restore, they may do so although its
/// record is inactive.
pub(crate) fn has_copies_to_unload(goal: Goal, status: &UnitStatus) -> bool {
    goal == Goal::Unloaded && !status.states.is_empty() && !is_template(&status.name)
}

/// Whether a service runs that the cluster has only loaded.
fn is_activated_service(status: &UnitStatus) -> bool {
    let is_up = status
        .states
        .iter()
        .any(|state| state.active_state().is_up());
    status.desired_state == DesiredState::Loaded && is_up && !status.job
}

/// How long a unit must run without a crash to count as started.
pub(crate) fn settle_time(name: &str, file: &UnitFile) -> Duration {
    let name = UnitName::parse(name);
    name.map_or(DEFAULT_SETTLE_TIME, |name| {
        UpdatePolicy::from_unit_file(&name, file).settle_time
    })
}

/// Sends the changes and waits until the units have reached `goal`, as [`wait_for_changes`] does.
///
/// # Errors
/// If the server cannot be reached.
pub(crate) async fn apply_changes(
    client: &Client,
    goal: Goal,
    changes: &[UnitChange],
    blocking: &Blocking,
    watch: UnitWatch,
) -> anyhow::Result<HashSet<String>> {
    let sent = send_changes(client, goal, changes).await?;
    wait_for_changes(client, goal, changes, sent, blocking, watch).await
}

/// Waits until the units have reached `goal`. Global units are only waited for if they must settle.
/// Returns the names of the units that failed; the failures have been reported.
///
/// # Errors
/// If the server cannot be reached.
pub(crate) async fn wait_for_changes(
    client: &Client,
    goal: Goal,
    changes: &[UnitChange],
    sent: Sent,
    blocking: &Blocking,
    mut watch: UnitWatch,
) -> anyhow::Result<HashSet<String>> {
    let mut failed = sent.refused;
    if goal == Goal::Submitted {
        return Ok(failed);
    }
    let in_rollout: HashSet<&str> = sent
        .rollouts
        .iter()
        .map(|change| change.name.as_str())
        .collect();
    // `Wait` follows the units of rollouts through `sent.rollouts`, so they are left out here. With
    // `--no-block` nothing follows them, and they get a "Triggered" line like the others.
    let (global, single): (Vec<&UnitChange>, Vec<&UnitChange>) = changes
        .iter()
        .filter(|change| !failed.contains(change.name()) && !change.is_template())
        .filter(|change| blocking.no_block || !in_rollout.contains(change.name()))
        .partition(|change| change.global);
    print_triggered("global unit", goal, &global);
    if blocking.no_block {
        print_triggered("unit", goal, &single);
        return Ok(failed);
    }
    let mut wait = Wait::new(goal, blocking.block_attempts, &sent.rollouts);
    let must_settle = |change: &&UnitChange| goal == Goal::Started && change.settle_time.is_some();
    for change in single
        .into_iter()
        .chain(global.into_iter().filter(must_settle))
    {
        let hash = change.file.as_ref().map(|file| file.hash().to_string());
        wait.add(&change.before, hash, change.settle_time, change.start_again);
    }
    // Report global units from their final statuses, because a rollout does not say which machines
    // have skipped them.
    let mut global_updates = Vec::new();
    for change in changes
        .iter()
        .filter(|change| change.global && !change.is_template())
    {
        if goal == Goal::Started && in_rollout.contains(change.name()) {
            wait.omit_success_of(change.name());
            global_updates.push(change.name().to_owned());
        }
    }
    let not_reached = wait.run(client, &mut watch).await;
    failed.extend(not_reached.context("Error waiting for units")?);
    global_updates.retain(|name| !failed.contains(name));
    for status in client.statuses_of(&global_updates).await? {
        output::print(&success_message(&status));
    }
    Ok(failed)
}

/// The results of the requests that carry out changes.
#[derive(Debug, Default)]
pub(crate) struct Sent {
    /// The names of the units whose requests were refused.
    pub(crate) refused: HashSet<String>,
    /// The results for units that are updated in a rollout.
    rollouts: Vec<PutResult>,
}

impl Sent {
    /// Reports and records the result of a request.
    fn add(&mut self, client: &Client, goal: Goal, change: &UnitChange, result: PutResult) {
        let (name, has_file) = (change.name(), change.file.is_some());
        if let Some(error) = client.put_error(&result) {
            output::eprint(&request_refused(goal, name, has_file, &error));
            self.refused.insert(name.to_owned());
            return;
        }
        let is_in_rollout = !result.rollout.is_empty();
        if has_file && prints_inactive(client, change, is_in_rollout) {
            output::print(&format!("Unit {name} inactive"));
        }
        if is_in_rollout {
            self.rollouts.push(result);
        }
    }
}

/// Whether a submitted file gets the line "Unit web.service inactive", as in fleet 1.0.
///
/// The line is misleading in a rollout, where the unit keeps running. Scripts may read it, so they
/// get it even then, except for a change with a settle time, which fleet 1.0 does not have.
fn prints_inactive(client: &Client, change: &UnitChange, is_in_rollout: bool) -> bool {
    let is_script = !std::io::stdout().is_terminal();
    if is_in_rollout {
        is_script && change.settle_time.is_none()
    } else {
        is_script || client.keeps_fleet_messages()
    }
}

/// Sends changes, and reports new units and refused requests.
///
/// The server decides which units get their new files in a rollout. Only a single unit that need not
/// settle is always replaced at once, as in fleet 1.0.
///
/// # Errors
/// If the server cannot be reached.
pub(crate) async fn send_changes(
    client: &Client,
    goal: Goal,
    changes: &[UnitChange],
) -> anyhow::Result<Sent> {
    let to_send = || changes.iter().filter(|change| change.needs_request(goal));
    let updates: Vec<&UnitChange> = to_send().filter(|change| change.is_update()).collect();
    let needs_rollout = |change: &&UnitChange| change.global || change.settle_time.is_some();
    let allows_rollout = updates.len() > 1 || updates.iter().any(needs_rollout);
    let (mut changes, mut sent) = (Vec::from_iter(to_send()), Sent::default());
    if allows_rollout && changes.len() > BATCH_SIZE {
        // send running units first: the first batch must begin the rollout that later batches join
        changes.sort_by_key(|change| {
            let mut states = change.before.states.iter();
            let is_running = states.any(|state| state.active_state().is_up());
            !is_running
        });
    }
    let request = PutUnits {
        units: changes.iter().map(|change| change.request(goal)).collect(),
        set: String::new(),
        rollout: allows_rollout,
        start: changes.iter().any(|change| change.start_again),
    };
    let results = client
        .put_units(&request)
        .await
        .context(goal.error_prefix())?;
    for (change, result) in changes.into_iter().zip(results) {
        sent.add(client, goal, change, result);
    }
    Ok(sent)
}

fn print_triggered(kind: &str, goal: Goal, changes: &[&UnitChange]) {
    // fleet 1.0 prints nothing for a launched unit that waits for a machine
    let is_pending = |change: &UnitChange| change.start_again && change.before.waits_for_machine();
    for change in changes
        .iter()
        .filter(|change| change.changes_record(goal) && !is_pending(change))
    {
        let (name, command) = (change.name(), goal.command());
        output::print(&format!("Triggered {kind} {name} {command}"));
    }
}

/// Groups the indices of units, so that each unit is deleted before those in its `After=`. Each deletion
/// is a request of its own, and systemd orders only the stops that it knows.
async fn in_stop_order(client: &Client, names: &[&str]) -> Vec<Vec<usize>> {
    if names.len() == 1 {
        return vec![vec![0]];
    }
    // a unit that cannot be read has no order; its deletion reports the error
    let read = async |name: &&str| {
        let stored = client.unit(name).await.ok()??;
        Some((
            UnitName::parse(name).ok()?,
            client::unit_file(&stored).ok()?,
        ))
    };
    let units: Vec<_> = stream::iter(names)
        .map(read)
        .buffered(CONCURRENT_REQUESTS)
        .collect()
        .await;
    let transitions = Vec::from_iter(units.iter().flatten().map(|(unit, file)| Transition {
        unit,
        file: Some(file),
        desired: DesiredState::Inactive,
    }));
    let mut ranks = boot_order::ranks(&transitions).into_iter();
    let mut waves = BTreeMap::<isize, Vec<usize>>::new();
    for (index, unit) in units.iter().enumerate() {
        let rank = unit.as_ref().and_then(|_| ranks.next()).unwrap_or(0);
        waves.entry(rank).or_default().push(index);
    }
    waves.into_values().collect()
}

/// The outcome of [`destroy_units`].
pub(crate) struct Destroyed {
    pub(crate) any_found: bool,
    pub(crate) all_succeeded: bool,
}

/// Deletes units and reports the results.
///
/// # Errors
/// If the server cannot be reached.
pub(crate) async fn destroy_units<'a>(
    client: &Client,
    names: impl Iterator<Item = &'a str>,
) -> Result<Destroyed, ClientError> {
    let names = Vec::from_iter(names);
    let mut results = BTreeMap::new();
    'waves: for wave in in_stop_order(client, &names).await {
        let deletions = wave
            .into_iter()
            .map(async |index| (index, client.delete_unit(names[index]).await));
        let mut deletions = stream::iter(deletions).buffered(CONCURRENT_REQUESTS);
        while let Some((index, result)) = deletions.next().await {
            let is_fatal = result.as_ref().is_err_and(|error| error.remedy().is_some());
            results.insert(if is_fatal { names.len() } else { index }, result);
            if is_fatal {
                break 'waves;
            }
        }
    }
    let (mut any_found, mut all_succeeded) = (false, true);
    // report in the order of the arguments, and a fatal error last
    for (index, result) in results {
        match result {
            Ok(true) => output::print(&format!("Destroyed {}", names[index])),
            // the unit does not exist
            Ok(false) => continue,
            Err(error) if error.remedy().is_some() => return Err(error),
            Err(error) => {
                let causes = output::error_chain(&error);
                output::eprint(&format!("Error destroying units: {causes}"));
                all_succeeded = false;
            }
        }
        any_found = true;
    }
    Ok(Destroyed {
        any_found,
        all_succeeded,
    })
}
