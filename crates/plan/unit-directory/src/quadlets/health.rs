//! The health check that a container's `HealthCmd=` implies.
//!
//! Each `podman healthcheck run` uses up one of podman's retries. fleetd therefore runs the check only
//! if podman does not act on that count. Otherwise podman runs it, and fleetd reads the verdict.

use model::parse_time_span;
use model::requirements::SECTION;
use quadlet::Quadlet;

use super::Member;

/// The defaults of podman, in seconds.
const PODMAN_INTERVAL: u64 = 30;
const TIMEOUT: u64 = 30;
const RETRIES: u64 = 3;
/// fleetd's default interval, in seconds. podman's 30 seconds would be slow to notice a failure,
/// but each check costs a tenth of a second of processor time.
const INTERVAL: u64 = 10;
/// The default of `HealthCheckStartSec=`.
const START: u64 = 90;
/// The longest period that a health check may have.
const DAY: u64 = 86_400;

/// Passes if its arguments, a command, print `healthy`.
const IS_HEALTHY: &str =
    r#"/bin/sh -c 's=$$("$$@") && echo "podman reports $$s" && test "$$s" = healthy' sh"#;

/// The options of a check, with times in seconds.
struct Check {
    command: String,
    interval: u64,
    failures: u64,
    start: u64,
}

/// Adds `HealthCheck=` and its related options to a container with `HealthCmd=`. Options that the
/// author has set in `[X-Fleet]` stay as they are.
pub(super) fn imply(member: &mut Member) {
    let quadlet = &member.quadlet;
    let is_set = |option| quadlet.value(option).is_some_and(|value| value != "none");
    let is_disabled = quadlet.value("HealthInterval") == Some("disable");
    let is_decided = quadlet.file.values(SECTION, "HealthCheck").next().is_some();
    if !is_set("HealthCmd") || is_disabled || is_decided || quadlet.is_job() {
        return;
    }
    let check = if is_set("HealthOnFailure") || is_set("HealthStartupCmd") {
        // podman's timer must run here. Stored units have this argument, so they would restart
        // without it.
        let interval = quadlet.value("HealthInterval").unwrap_or("30s");
        let option = format!("--health-interval={interval}");
        member.implied.add("Container", "PodmanArgs", option);
        run_by_podman(quadlet)
    } else {
        run_by_fleetd(quadlet)
    };
    let timeout = seconds(quadlet, "HealthTimeout").unwrap_or(TIMEOUT);
    // with `HealthOnFailure=`, podman decides what follows a failure, and fleetd only reports it
    let action = quadlet
        .value("HealthOnFailure")
        .map(|_| "report".to_owned());
    let failures = (check.failures != RETRIES).then(|| check.failures.to_string());
    let start = (check.start > START).then(|| check.start.min(DAY).to_string());
    for (option, value) in [
        ("HealthCheck", Some(check.command)),
        ("HealthCheckIntervalSec", Some(check.interval.to_string())),
        ("HealthCheckTimeoutSec", Some(timeout.to_string())),
        ("HealthCheckFailures", failures),
        ("HealthCheckStartSec", start),
        ("HealthCheckAction", action),
    ] {
        if let Some(value) = value.filter(|_| !quadlet.has_fleet_option(option)) {
            member.implied.add_fleet(option, value);
        }
    }
}

fn run_by_fleetd(quadlet: &Quadlet) -> Check {
    let interval = seconds(quadlet, "HealthInterval").unwrap_or(INTERVAL);
    let failures = count(quadlet, "HealthRetries").unwrap_or(RETRIES).max(1);
    Check {
        command: podman(quadlet, "healthcheck run"),
        interval,
        failures,
        start: seconds(quadlet, "HealthStartPeriod").unwrap_or(0) + interval * failures,
    }
}

/// Returns a check that only reads podman's verdict. One failure is enough, because podman has
/// counted the retries. The start period covers podman's startup check and all its retries.
fn run_by_podman(quadlet: &Quadlet) -> Check {
    let interval = |option| seconds(quadlet, option).unwrap_or(PODMAN_INTERVAL);
    let startup = match count(quadlet, "HealthStartupRetries") {
        _ if quadlet.value("HealthStartupCmd").is_none() => 0,
        // podman waits without a time limit
        None | Some(0) => DAY,
        Some(retries) => {
            let successes = count(quadlet, "HealthStartupSuccess").unwrap_or(1);
            interval("HealthStartupInterval") * (retries + successes)
        }
    };
    let retries = count(quadlet, "HealthRetries").unwrap_or(RETRIES);
    let period = seconds(quadlet, "HealthStartPeriod").unwrap_or(0);
    let inspect = podman(
        quadlet,
        "container inspect --format={{.State.Health.Status}}",
    );
    Check {
        command: format!("{IS_HEALTHY} {inspect}"),
        interval: interval("HealthInterval").min(INTERVAL),
        failures: 1,
        start: startup + period + interval("HealthInterval") * (retries + 1),
    }
}

/// Returns the command `podman VERB CONTAINER`. It repeats `GlobalArgs=`, which may select another
/// storage.
fn podman(quadlet: &Quadlet, verb: &str) -> String {
    let quoted = |word: &String| format!("\"{}\" ", word.replace('"', "\\\""));
    let global = String::from_iter(quadlet.words("GlobalArgs").iter().map(quoted));
    // without `--events-backend=none`, each check would write an event to the journal
    format!(
        "podman {global}--events-backend=none {verb} {}",
        quadlet.podman_name()
    )
}

fn seconds(quadlet: &Quadlet, option: &'static str) -> Option<u64> {
    let seconds = parse_time_span(quadlet.value(option)?)?;
    (seconds > 0).then_some(seconds.min(DAY))
}

fn count(quadlet: &Quadlet, option: &'static str) -> Option<u64> {
    quadlet.value(option)?.parse::<u16>().ok().map(u64::from)
}
