//! What each machine's systemd and journal say about the workload, independently of fleet.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use integration::Machine;
use nix::time::{ClockId, clock_gettime};
use serde_json::Value;

use super::workload::Unit;

/// A unit on a machine: the unit's name and the machine's name.
pub(super) type Instance = (String, String);

/// The state of a unit on one machine, as `systemctl show` prints it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct UnitState {
    pub(super) active_state: String,
    pub(super) sub_state: String,
    /// `success` unless the last run failed.
    pub(super) result: String,
    pub(super) main_pid: String,
    pub(super) invocation_id: String,
    /// When the main process was started, in microseconds since the host booted.
    pub(super) started: String,
}

impl UnitState {
    /// When the main process was started, by the [monotonic clock](monotonic_now); zero if there
    /// was none.
    pub(super) fn started_at(&self) -> Duration {
        Duration::from_micros(self.started.parse().unwrap_or_default())
    }
}

impl fmt::Display for UnitState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let invocation = self.invocation_id.get(..8).unwrap_or("none");
        let seconds = self.started_at().as_secs_f64();
        write!(
            f,
            "{} ({}, {}), invocation {invocation}, process {} since {seconds:.2}",
            self.active_state, self.sub_state, self.result, self.main_pid
        )
    }
}

/// The state of every unit on every observed machine that has it.
pub(super) type UnitStates = BTreeMap<Instance, UnitState>;

/// How often each unit was started on each machine within a period.
pub(super) type StartCounts = BTreeMap<Instance, usize>;

/// Reads the states of the units from the systemd of each machine.
///
/// # Errors
/// `systemctl show` fails on a machine.
pub(super) fn unit_states<'a>(
    machines: impl IntoIterator<Item = &'a Machine>,
    units: &[Unit],
) -> Result<UnitStates> {
    let mut states = UnitStates::new();
    for machine in machines {
        let command = [
            "systemctl",
            "show",
            "--property=Id,LoadState,ActiveState,SubState,Result,MainPID,InvocationID",
            "--property=ExecMainStartTimestampMonotonic",
        ];
        let names = units.iter().map(|unit| unit.name.as_str());
        let output = machine.read(command.into_iter().chain(names))?;
        for block in output.split("\n\n") {
            let properties: BTreeMap<&str, &str> = block
                .lines()
                .filter_map(|line| line.split_once('='))
                .collect();
            if let Some((name, state)) = parse_unit_state(&properties) {
                states.insert((name, machine.name().to_owned()), state);
            }
        }
    }
    Ok(states)
}

/// The unit's name and state, or `None` if the machine does not have the unit.
fn parse_unit_state(properties: &BTreeMap<&str, &str>) -> Option<(String, UnitState)> {
    let get = |name: &str| properties.get(name).copied().unwrap_or_default().to_owned();
    // a unit keeps running when its file is deleted
    let exists = get("LoadState") == "loaded" || get("ActiveState") != "inactive";
    let state = UnitState {
        active_state: get("ActiveState"),
        sub_state: get("SubState"),
        result: get("Result"),
        main_pid: get("MainPID"),
        invocation_id: get("InvocationID"),
        started: get("ExecMainStartTimestampMonotonic"),
    };
    exists.then(|| (get("Id"), state))
}

/// A period of time, by the host's clock, which all machines of the lab share.
pub(super) struct Period {
    since: Duration,
    until: Duration,
}

impl Period {
    /// The period from `since`, a time since the epoch, until now.
    pub(super) fn since(since: Duration) -> Result<Period> {
        let until = now()?;
        Ok(Period { since, until })
    }

    /// The end of the period. The next period begins there, so that no start is missed.
    pub(super) fn end(&self) -> Duration {
        self.until
    }
}

/// The time since the epoch.
pub(super) fn now() -> Result<Duration> {
    SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .context("the clock is before the epoch")
}

/// The time of the host's monotonic clock, which all machines of the lab share.
pub(super) fn monotonic_now() -> Result<Duration> {
    let now = clock_gettime(ClockId::CLOCK_MONOTONIC).context("reading the monotonic clock")?;
    Ok(Duration::from(now))
}

/// Counts the starts of each unit in the journals of the machines.
///
/// # Errors
/// A journal cannot be read.
pub(super) fn start_counts(
    machines: &[Machine],
    units: &[Unit],
    period: &Period,
) -> Result<StartCounts> {
    let mut counts = StartCounts::new();
    for machine in machines {
        for name in started_units(machine, period)? {
            if units.iter().any(|unit| unit.name == name) {
                let instance = (name, machine.name().to_owned());
                *counts.entry(instance).or_default() += 1;
            }
        }
    }
    Ok(counts)
}

/// The units that systemd logged as started, one entry for each start.
fn started_units(machine: &Machine, period: &Period) -> Result<Vec<String>> {
    const UNIT_STARTED: &str = "MESSAGE_ID=39f53479d3a045ac8e11786248231fbf";
    machine.read(["journalctl", "--sync"])?;
    let timestamp = |time: Duration| format!("@{}.{:06}", time.as_secs(), time.subsec_micros());
    let output = machine.read([
        "journalctl",
        "--quiet",
        "--no-pager",
        "--output=json",
        "--output-fields=UNIT",
        &format!("--since={}", timestamp(period.since)),
        &format!("--until={}", timestamp(period.until)),
        "_PID=1",
        UNIT_STARTED,
    ])?;
    output
        .lines()
        .map(|line| {
            let entry: Value = serde_json::from_str(line).context("parsing a journal entry")?;
            Ok(entry["UNIT"].as_str().unwrap_or_default().to_owned())
        })
        .collect()
}
