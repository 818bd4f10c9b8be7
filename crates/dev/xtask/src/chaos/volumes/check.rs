//! Brings a unit back after a sequence, as an operator would, and checks its data.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use integration::Cluster;
use serde::Deserialize;

use super::history::{Writes, describe};
use super::sequence::Sequence;
use super::workload::{Mode, TOO_MANY_MEGABYTES, Unit, writes_in};
use super::{note, operate};

/// How long the operator waits before each look at `fleetctl why`.
const PATIENCE: Duration = Duration::from_secs(40);

/// How often the operator looks. Together this is longer than any pause between fleetd's retries.
const ATTEMPTS: usize = 6;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The figures of a run. Each write counts in the sequence that has made it.
#[derive(Debug, Default)]
pub(super) struct Tally {
    checked: usize,
    /// Their only copy was on a disk that the sequence has destroyed.
    excused: usize,
    lost: usize,
    /// The `adopt` and `restore` commands that a unit has needed to run again.
    interventions: usize,
}

impl std::fmt::Display for Tally {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Tally {
            checked,
            excused,
            lost,
            interventions,
        } = self;
        write!(
            f,
            "{checked} writes checked, {excused} excused, {lost} lost; {interventions} commands \
             of a person were needed"
        )
    }
}

/// An entry of `fleetctl volume list`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Directory {
    name: String,
    state: String,
    #[serde(rename = "machineID")]
    machine_id: String,
    mode: String,
    /// Empty unless the directory is set aside.
    path: String,
    moving_to: String,
    survives: bool,
}

fn directories(cluster: &Cluster, unit: &Unit) -> Result<Vec<Directory>> {
    let mut all: Vec<Directory> = serde_json::from_str(&cluster.fleetctl("volume list -o json")?)?;
    all.retain(|it| it.name.ends_with(unit.name));
    Ok(all)
}

/// Like [`integration::wait_for`], but slow enough for checks that keep all machines busy.
fn patiently<T>(mut check: impl FnMut() -> Result<T>) -> Result<T> {
    let start = Instant::now();
    loop {
        match check() {
            Err(_) if start.elapsed() < PATIENCE => sleep(POLL_INTERVAL),
            result => return result,
        }
    }
}

/// Waits until the unit is settled, for a limited time. [`recover`] judges a unit that is not.
pub(super) fn let_settle(cluster: &Cluster, unit: &Unit) {
    if let Err(problem) = patiently(|| ensure_settled(cluster, unit)) {
        note(&format!("{}: {problem:#}", unit.name));
    }
}

/// Follows the advice of `fleetctl why` until the unit is settled.
pub(super) fn recover(cluster: &Cluster, unit: &Unit, tally: &mut Tally) -> Result<()> {
    let (name, machine) = (unit.name, cluster.fleetctl_machine()?);
    for attempt in 0..ATTEMPTS {
        let Err(problem) = patiently(|| ensure_settled(cluster, unit)) else {
            return Ok(());
        };
        note(&format!("{name}: {problem:#}"));
        let advice = advice(&operate(machine, &format!("why {name}")), name);
        let file = cluster.fleetctl(&format!("cat {name}"));
        if file.is_ok_and(|it| it.contains(&format!("={TOO_MANY_MEGABYTES}M"))) {
            operate(machine, &unit.prepare_apply(Mode::SMALLEST_IMAGE)?);
        }
        if let Some(verb) = advice.iter().cycle().nth(attempt) {
            tally.interventions += 1;
            operate(machine, &unit.prepare_choice(verb)?);
        }
    }
    ensure_settled(cluster, unit).with_context(|| format!("{name} does not recover"))
}

/// The `adopt` and `restore` commands that a text quotes, with their options. `--empty` comes last.
fn advice(why: &str, unit: &str) -> Vec<String> {
    let commands = why
        .split('"')
        .filter_map(|it| it.strip_prefix("fleetctl volume "));
    let choices = commands.filter(|it| it.starts_with("adopt") || it.starts_with("restore"));
    let mut verbs = Vec::from_iter(choices.map(|command| {
        Vec::from_iter(
            command
                .split_whitespace()
                .filter(|it| !it.starts_with(unit)),
        )
        .join(" ")
    }));
    verbs.sort_by_key(|it| (it.contains("--empty"), it.clone()));
    verbs.dedup();
    verbs
}

/// Checks that one process writes, on the holder, and that a replicated volume has a replica.
fn ensure_settled(cluster: &Cluster, unit: &Unit) -> Result<()> {
    let before = unit.acknowledged()?;
    sleep(POLL_INTERVAL);
    let writers = BTreeSet::from_iter(
        unit.acknowledged()?
            .difference(&before)
            .map(|(writer, _)| *writer),
    );
    ensure!(writers.len() == 1, "{} processes write", writers.len());
    let (all, machine) = (directories(cluster, unit)?, unit.machine(cluster, 0)?);
    let valid = all
        .iter()
        .find(|it| it.state == "in-use" && it.machine_id == machine.id());
    let valid = valid.context("the writer is not on the holder")?;
    ensure!(valid.moving_to.is_empty(), "the volume is moving");
    ensure!(
        valid.survives || valid.mode != "replicate",
        "the volume has no recent replica"
    );
    Ok(())
}

/// Returns the violations of the sequence that has just ended, and adds its writes to `tally`.
///
/// An acknowledged write is missing if no directory has it. It counts as lost unless it was already
/// missing after the previous sequence, or a fault has destroyed the disk with its last copy.
pub(super) fn violations(
    cluster: &Cluster,
    unit: &mut Unit,
    sequence: &Sequence,
    tally: &mut Tally,
) -> Result<Vec<String>> {
    let (name, log, acknowledged) = (unit.name, unit.log()?, unit.acknowledged()?);
    let destroyed = std::mem::take(&mut unit.destroyed);
    let (mut missing, mut lost) = (Writes::new(), Writes::new());
    // a machine that has just returned may not have set its directory aside yet
    let complete = patiently(|| {
        missing = missing_writes(cluster, unit, &acknowledged)?;
        lost = &(&missing - &unit.gone) - &destroyed;
        ensure!(
            lost.is_empty(),
            "{} are in no directory of \"volume list\"",
            describe(&lost)
        );
        Ok(())
    });
    let new = &acknowledged - &unit.earlier;
    tally.checked += new.len();
    tally.excused += (&(&missing & &new) - &lost).len();
    tally.lost += lost.len();
    (unit.earlier, unit.gone) = (acknowledged, missing);

    let events = patiently(|| {
        cluster.fleetctl(&format!(
            "events --full --lines all --kind volume-changed {name}"
        ))
    })?;
    let failover_events = events
        .lines()
        .filter(|it| it.contains("continues with its replica"));
    // count only new events; they are compared without spaces, because the widths of the columns
    // change
    let failovers = failover_events
        .filter(|it| unit.events.insert(it.split_whitespace().collect()))
        .count();
    let allowed_losses = if sequence.may_lose_writes() {
        failovers
    } else {
        0
    };
    let mut violations = unit.history.check(&log, allowed_losses)?;
    violations.extend(complete.err().map(|error| format!("{error:#}")));
    Ok(Vec::from_iter(
        violations.iter().map(|it| format!("{name}: {it}")),
    ))
}

/// The acknowledged writes that are neither in the valid directory nor set aside.
fn missing_writes(cluster: &Cluster, unit: &Unit, acknowledged: &Writes) -> Result<Writes> {
    let mut missing = acknowledged.clone();
    let all = directories(cluster, unit)?;
    for machine in cluster.lab.machines() {
        let own = all.iter().filter(|it| it.machine_id == machine.id());
        let paths = own.map(|it| {
            if it.state == "in-use" {
                &*it.name
            } else {
                &*it.path
            }
        });
        missing = &missing - &writes_in(machine, &Vec::from_iter(paths).join(" "))?;
    }
    Ok(missing)
}
