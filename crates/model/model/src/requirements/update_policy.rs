//! How the new version of a unit is rolled out: `UpdateParallelism=`, `UpdateSettleSec=` and
//! `UpdateTimeoutSec=`.

use std::time::Duration;

use unitfile::{UnitFile, UnitName};

use super::Requirements;
use super::options::typed;
use super::section::Section;
use super::values::parse_limit;
use crate::kind::is_job;

/// The default of `UpdateTimeoutSec=` for a unit that has no time limits of its own.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// The least time that a site gets to accept requests.
const LISTEN_TIME: Duration = Duration::from_secs(300);

/// The options of a unit file that concern rollouts.
///
/// They are no [`Requirements`]: the scheduler does not depend on them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UpdatePolicy {
    /// `UpdateParallelism=`: how many units are updated at a time.
    pub parallelism: u32,
    /// `UpdateSettleSec=`: how long a unit must run without a crash until the next one follows.
    pub settle_time: Duration,
    /// `UpdateTimeoutSec=`: how long a unit may take to become healthy; none if there is no limit.
    pub timeout: Option<Duration>,
}

impl UpdatePolicy {
    /// `LogsInTo=`: the servers whose new password locks the unit out.
    pub fn servers(unit: &UnitName, file: &UnitFile) -> Vec<String> {
        let unit = Some(unit);
        Section { file, unit }
            .values(super::options::LOGS_IN_TO)
            .collect()
    }

    /// `UpdateRetry=`: whether `apply` starts the unit again if it is down and unchanged.
    pub fn retries(unit: &UnitName, file: &UnitFile) -> bool {
        let unit = Some(unit);
        Section { file, unit }.get(typed::UPDATE_RETRY) != Some(false)
    }

    /// How long a running site may take to accept requests, if no health check tries its port: five
    /// minutes, or the longest time that the unit's own options allow.
    pub fn time_to_listen(unit: &UnitName, file: &UnitFile) -> Duration {
        let check = Requirements::from_unit_file(unit, file).health_check;
        let unit = Some(unit);
        let section = Section { file, unit };
        let allowed = [
            check.map(|check| check.start_period),
            section.get(typed::UPDATE_SETTLE),
            section.get(typed::UPDATE_TIMEOUT),
        ];
        allowed
            .into_iter()
            .flatten()
            .fold(LISTEN_TIME, Duration::max)
    }

    /// Reads the options, and ignores invalid values.
    pub fn from_unit_file(unit: &UnitName, file: &UnitFile) -> Self {
        let section = Section {
            file,
            unit: Some(unit),
        };
        UpdatePolicy {
            parallelism: section.get(typed::UPDATE_PARALLELISM).unwrap_or_default(),
            settle_time: section.get(typed::UPDATE_SETTLE).unwrap_or_default(),
            timeout: section.get(typed::UPDATE_TIMEOUT).map_or_else(
                || default_timeout(unit, file),
                |limit| (!limit.is_zero()).then_some(limit),
            ),
        }
    }
}

/// Returns the default of `UpdateTimeoutSec=`: 30 minutes, plus the unit's own limits for its stop,
/// its start and its first health check. `None` for a job, which may take any time.
fn default_timeout(unit: &UnitName, file: &UnitFile) -> Option<Duration> {
    let limit = |option: &str| {
        let options = file.section("Service");
        let last = options
            .filter(|it| it.name == option || it.name == "TimeoutSec")
            .last();
        last.and_then(|option| parse_limit(&option.value))
            .unwrap_or_default()
    };
    // systemd applies `TimeoutStartSec=` to each command
    let commands = [
        "ExecCondition",
        "ExecStartPre",
        "ExecStart",
        "ExecStartPost",
    ];
    let commands = commands
        .iter()
        .flat_map(|option| file.values("Service", option));
    let commands = u32::try_from(commands.count()).unwrap_or(u32::MAX).max(1);
    let check = Requirements::from_unit_file(unit, file).health_check;
    let own_limits = [
        check.map_or(Duration::ZERO, |check| check.start_period),
        limit("TimeoutStopSec"),
        limit("TimeoutStartSec").saturating_mul(commands),
    ];
    (!is_job(file)).then(|| {
        own_limits
            .into_iter()
            .fold(DEFAULT_TIMEOUT, Duration::saturating_add)
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn policy(section: &str) -> (u32, u64) {
        let file = UnitFile::parse(format!("[X-Fleet]\n{section}").as_bytes()).unwrap();
        let policy =
            UpdatePolicy::from_unit_file(&UnitName::parse("web@1.service").unwrap(), &file);
        (policy.parallelism, policy.settle_time.as_secs())
    }

    #[test]
    fn policy_is_read_from_the_unit_file() {
        assert_eq!(policy(""), (1, 10));
        let options = "UpdateParallelism=3\nUpdateSettleSec=1min";
        assert_eq!(policy(options), (3, 60));
        assert_eq!(policy("UpdateSettleSec=0.5min"), (1, 30));
        let invalid = "UpdateParallelism=0\nUpdateSettleSec=2h";
        assert_eq!(policy(invalid), (1, 10));
    }

    #[test]
    fn default_timeout_is_longer_than_the_limits_of_the_unit() {
        for (options, minutes) in [
            ("", Some(30)),
            ("[Service]\nTimeoutStartSec=0", Some(30)),
            ("[Service]\nTimeoutStartSec=2h", Some(150)),
            (
                "[Service]\nTimeoutSec=1h\nExecStartPre=a\nExecStart=b",
                Some(210),
            ),
            (
                "HealthCheck=tcp://localhost:80\nHealthCheckStartSec=1h",
                Some(90),
            ),
            ("[Service]\nType=oneshot", None),
            ("UpdateTimeoutSec=5min\n[Service]\nType=oneshot", Some(5)),
            ("UpdateTimeoutSec=infinity", None),
            ("UpdateTimeoutSec=0", None),
        ] {
            let file = UnitFile::parse(format!("[X-Fleet]\n{options}\n").as_bytes()).unwrap();
            let name = UnitName::parse("web.service").unwrap();
            let timeout = UpdatePolicy::from_unit_file(&name, &file).timeout;
            assert_eq!(timeout.map(|it| it.as_secs() / 60), minutes, "{options}");
        }
    }
}
