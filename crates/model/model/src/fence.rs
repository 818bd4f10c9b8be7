//! Fenced units: with `Fence=yes`, a unit never runs on two machines at once.
//!
//! A machine claims such a unit before it starts it, and releases the claim when the unit has
//! stopped. The record `claim/<unit>` names the machine that may be running the unit; meanwhile no
//! other machine can claim it.
//!
//! A machine whose lease expires stops its claimed units by its guard, a process that works without
//! fleetd and without a network. The leader deletes the claim of a lost machine once the guard must
//! have stopped the unit, or when the machine has booted again; see
//! [`ClaimExpiry`](crate::ClaimExpiry). A copy of the machine has another boot ID, too: it does not
//! register before the units of the original must have stopped.
//!
//! This is safe while no clock runs more than [`MAX_CLOCK_DRIFT`] percent faster than another: the
//! machine counts the lease from before it sends a renewal, etcd from after it receives it. Only
//! elapsed times are compared, never times of day.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use unitfile::{UnitFile, UnitName};

pub use crate::clock::MAX_CLOCK_DRIFT;
use crate::encoding::{is_default, seconds};
use crate::quadlet::{QuadletKind, QuadletName};
use crate::time_span::parse_time_span;
use crate::{Machine, MachineId};

/// The default `DefaultTimeoutStopSec=` of systemd. fleet sets it for fenced units that have no
/// stop timeout, in case the machine is configured otherwise.
pub const DEFAULT_STOP_TIMEOUT: Duration = Duration::from_secs(90);

/// The time that the guard may need to notice and kill a late unit. It is a little less than two
/// seconds, because claims round up to whole seconds: adding the clock drift of a short lease must
/// not cost a third second.
const STOP_OVERHEAD: Duration = Duration::from_millis(1900);

/// How long the guard may take to pause a unit with `VolumeMode=replicate` when the lease has ended.
pub const REPLICATED_STOP_TIME: Duration = Duration::from_secs(1);

/// The longest stop timeout that is accepted, in seconds: 30 years.
const MAX_STOP_TIMEOUT: u64 = 1_000_000_000;

/// The record `claim/<unit>`: the machine that may be running a fenced unit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The machine that may be running the unit.
    pub machine: MachineId,
    /// The boot in which the machine claimed the unit. The unit has not survived a later boot.
    pub boot_id: String,
    /// The machine's [`hardware_id`](Machine::hardware_id); empty in old stored records.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hardware_id: String,
    /// How long after the machine's lease has expired the unit must have stopped.
    #[serde(with = "seconds")]
    pub stopped_after: Duration,
    /// The revision of the record's last write. It grows with each claim, and so serves as fencing
    /// token.
    #[serde(skip)]
    pub revision: i64,
}

impl Claim {
    /// Creates the claim of `machine`. `stopped_after` is rounded up to whole seconds.
    pub fn new(machine: &Machine, stopped_after: Duration) -> Self {
        let fraction = u64::from(stopped_after.subsec_nanos() > 0);
        Claim {
            machine: machine.id.clone(),
            boot_id: machine.boot_id.clone(),
            hardware_id: machine.hardware_id.clone(),
            stopped_after: Duration::from_secs(stopped_after.as_secs().saturating_add(fraction)),
            revision: 0,
        }
    }

    /// Whether another computer with the ID of `machine` has made the claim. The boot of `machine` does
    /// not prove then that the unit has stopped.
    pub fn is_of_twin(&self, machine: &Machine) -> bool {
        self.machine == machine.id
            && self.boot_id != machine.boot_id
            && !self.hardware_id.is_empty()
            && self.hardware_id != machine.hardware_id
    }
}

/// Why a unit cannot be fenced.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FenceError {
    /// The unit is not a service. Only for services does systemd report that all processes ended.
    #[error("Fence= is only supported for .service units")]
    NotAService,
    /// The unit is another Quadlet than a container. Its containers are outside of its control group.
    #[error(
        "of the Quadlets, only a .container can have Fence=: other containers may outlive the unit"
    )]
    NotAContainer,
    /// The unit may take arbitrarily long to stop.
    #[error("Fence= requires a finite TimeoutStopSec=")]
    UnboundedStop,
    /// Processes of the unit may keep running after it has stopped.
    #[error("Fence= cannot be used with {0}: processes may outlive the unit")]
    ProcessesMaySurvive(&'static str),
}

/// How long a fenced unit can take to stop.
///
/// `TimeoutStopSec=` applies to each stop command and each signal separately; see
/// systemd.service(5).
///
/// # Errors
/// The unit cannot be fenced, because it may never stop.
pub fn max_stop_time(name: &UnitName, file: &UnitFile) -> Result<Duration, FenceError> {
    if name.suffix() != "service" {
        return Err(FenceError::NotAService);
    }
    check_quadlet(file)?;
    let last_value = |option| file.values("Service", option).last();
    if matches!(last_value("KillMode"), Some("process" | "none")) {
        return Err(FenceError::ProcessesMaySurvive("KillMode=process or none"));
    }
    if matches!(
        last_value("SendSIGKILL"),
        Some("no" | "false" | "off" | "0")
    ) {
        return Err(FenceError::ProcessesMaySurvive("SendSIGKILL=no"));
    }
    let final_signal = last_value("FinalKillSignal");
    if !matches!(final_signal, None | Some("" | "SIGKILL" | "KILL" | "9")) {
        return Err(FenceError::ProcessesMaySurvive("FinalKillSignal="));
    }
    if last_value("TimeoutStopFailureMode") == Some("abort") {
        return Err(FenceError::ProcessesMaySurvive(
            "TimeoutStopFailureMode=abort",
        ));
    }
    // the guard pauses or kills such a unit within this time, whatever its stop timeout is
    if crate::requirements::is_replicated(file) {
        return Ok(REPLICATED_STOP_TIME);
    }
    let commands = ["ExecStop", "ExecStopPost"]
        .iter()
        .flat_map(|option| file.values("Service", option))
        .filter(|command| !command.is_empty());
    // Besides the commands, there is one signal after ExecStop= and one after ExecStopPost=.
    let phases = u32::try_from(commands.count() + 2).unwrap_or(u32::MAX);
    stop_timeout(file)
        .and_then(|timeout| timeout.checked_mul(phases))
        .ok_or(FenceError::UnboundedStop)
}

/// The `TimeoutStopSec=` or `TimeoutSec=` of a service, whichever comes last; none if it is
/// infinite or invalid.
pub fn stop_timeout(file: &UnitFile) -> Option<Duration> {
    let timeouts = file
        .section("Service")
        .filter(|option| ["TimeoutStopSec", "TimeoutSec"].contains(&option.name.as_str()));
    let Some(timeout) = timeouts.last() else {
        return Some(DEFAULT_STOP_TIMEOUT);
    };
    // systemd reads 0 as infinite, and a number that it cannot represent as no time at all.
    parse_time_span(&timeout.value)
        .filter(|seconds| (1..MAX_STOP_TIMEOUT).contains(seconds))
        .map(Duration::from_secs)
}

/// How long after the machine's lease has expired a unit must have stopped.
///
/// `ttl` is the duration of the lease, `stop_time` the longest time that the unit takes to stop.
pub fn stopped_after(ttl: Duration, stop_time: Duration) -> Duration {
    let drift = ttl.saturating_add(stop_time) / 100 * MAX_CLOCK_DRIFT;
    stop_time
        .saturating_add(STOP_OVERHEAD)
        .saturating_add(drift)
}

/// Checks that systemd can end all processes of a Quadlet: they must be in the unit's control group.
fn check_quadlet(file: &UnitFile) -> Result<(), FenceError> {
    match QuadletName::of(file).map(|name| name.kind) {
        None => return Ok(()),
        Some(QuadletKind::Container) => {}
        Some(_) => return Err(FenceError::NotAContainer),
    }
    let is_split = |mode: &str| ["", "split"].contains(&mode.trim_matches('"'));
    let mode = file.values("Container", "CgroupsMode").last();
    if !mode.is_none_or(is_split) {
        return Err(FenceError::ProcessesMaySurvive("CgroupsMode="));
    }
    let arguments = file.values("Container", "PodmanArgs");
    let arguments = Vec::from_iter(arguments).join(" ").replace(['"', '\''], "");
    let arguments = arguments.replace("--cgroups ", "--cgroups=");
    let is_other_group = |word: &str| {
        word.starts_with("--cgroup-parent")
            || word
                .strip_prefix("--cgroups=")
                .is_some_and(|mode| mode != "split")
    };
    if arguments.split_whitespace().any(is_other_group) {
        return Err(FenceError::ProcessesMaySurvive(
            "--cgroups or --cgroup-parent in PodmanArgs=",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn stop_seconds(options: &str) -> Result<u64, FenceError> {
        let file = UnitFile::parse(format!("[Service]\n{options}").as_bytes()).unwrap();
        let name = UnitName::parse("db.service").unwrap();
        max_stop_time(&name, &file).map(|time| time.as_secs())
    }

    #[test]
    fn stop_timeout_applies_to_each_command_and_signal() {
        assert_eq!(stop_seconds("ExecStart=/bin/db"), Ok(180));
        assert_eq!(stop_seconds("TimeoutStopSec=5"), Ok(10));
        assert_eq!(
            stop_seconds("TimeoutStopSec=1min\nTimeoutSec=3s\nExecStop=/bin/a"),
            Ok(9)
        );
        assert_eq!(
            stop_seconds("TimeoutStopSec=5\nExecStop=/bin/a\nExecStopPost=/bin/b"),
            Ok(20)
        );
    }

    #[test]
    fn stopped_after_adds_overhead_and_clock_drift_without_overflow() {
        let seconds = Duration::from_secs;
        assert_eq!(stopped_after(seconds(30), seconds(70)).as_millis(), 72_900);
        assert_eq!(
            stopped_after(seconds(30), seconds(u64::MAX - 1)),
            Duration::MAX
        );
    }

    #[test]
    fn services_without_a_bounded_stop_cannot_be_fenced() {
        for timeout in ["infinity", "0", "9223372036854775807"] {
            assert_eq!(
                stop_seconds(&format!("TimeoutStopSec={timeout}")),
                Err(FenceError::UnboundedStop)
            );
        }
    }

    #[test]
    fn services_whose_processes_may_survive_cannot_be_fenced() {
        for option in [
            "KillMode=process",
            "FinalKillSignal=SIGTERM",
            "TimeoutStopFailureMode=abort",
            "SendSIGKILL=no",
        ] {
            assert!(matches!(
                stop_seconds(option),
                Err(FenceError::ProcessesMaySurvive(_))
            ));
        }
        assert_eq!(stop_seconds("FinalKillSignal=SIGKILL"), Ok(180));
    }

    #[test]
    fn only_services_can_be_fenced() {
        let socket = UnitName::parse("db.socket").unwrap();
        assert_eq!(
            max_stop_time(&socket, &UnitFile::default()),
            Err(FenceError::NotAService)
        );
    }
}
