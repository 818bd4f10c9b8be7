//! The timer with which systemd stops fenced units when the lease of the machine ends, even if
//! fleetd is dead or frozen.
//!
//! Fenced units require `fleet-lease.target` and stop with it. The timer starts a service that
//! conflicts with the target, so everything happens inside of PID 1. It also starts
//! `fleet-lease-end@.service`, which kills units that exceed their stop timeout.
//! systemd may be late, so each timer also starts [`LEASE_GUARD_SERVICE`], which follows the timers
//! with a [`LeaseClock`].
//!
//! Each renewal of the lease creates a new timer before it removes the previous one, so that one
//! always exists. A timer elapses at an absolute time of CLOCK_MONOTONIC, so a delayed call does
//! not postpone it. `OnStartupSec=` counts from the start of systemd, in containers too.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Serialize;
use tokio::time::Instant;
use zbus::wire::Type;
use zbus::{OwnedObjectPath, Variant};

use crate::SystemdError;
use crate::connection::{MANAGER, MANAGER_PATH};
use crate::dbus::{DbusSystemd, REPLACE, UnitRow};

/// The target that is active while the lease of the machine is valid.
pub const LEASE_TARGET: &str = "fleet-lease.target";

/// The template of the service that starts when the lease has ended; each end has its own instance.
pub const LEASE_END_SERVICE: &str = "fleet-lease-end@.service";

/// The service that kills what systemd has not stopped in time. It runs as long as there are timers.
pub const LEASE_GUARD_SERVICE: &str = "fleet:fence.service";

const TIMERS: &str = "fleet-fence-*.timer";
/// `AccuracySec=` of the timer, in microseconds.
const ACCURACY: u64 = 10_000;

type Properties<'a> = Vec<(&'a str, Variant<'a>)>;

/// The arguments of `StartTransientUnit`: name, job mode, properties, and auxiliary units.
#[derive(Serialize, Type)]
struct TransientUnit<'a>(
    &'a str,
    &'a str,
    Properties<'a>,
    Vec<(&'a str, Properties<'a>)>,
);

impl DbusSystemd {
    /// Implements [`Systemd::arm_lease_timer`](super::Systemd::arm_lease_timer).
    pub(crate) async fn replace_lease_timer(&self, until: Instant) -> Result<bool, SystemdError> {
        let active_units = self.active_lease_units().await?;
        let previous_timers: Vec<&str> = active_units
            .iter()
            .map(|row| row.name.as_str())
            .filter(|name| *name != LEASE_TARGET)
            .collect();
        let elapses_at = self.since_startup(until).await?;
        let name = format!("fleet-fence-{elapses_at}");
        let timer = format!("{name}.timer");
        if !previous_timers.contains(&&*timer) {
            self.start_timer(&name, &timer, elapses_at).await?;
        }
        let mut has_elapsed = previous_timers.is_empty();
        for previous in previous_timers.into_iter().filter(|other| *other != timer) {
            has_elapsed |= self.stop_timer(previous).await?;
        }
        // a start job for an active target would wait for fenced units that are stopping
        let is_active_target = |row: &UnitRow| row.name == LEASE_TARGET && row.job_type != "stop";
        if has_elapsed || !active_units.iter().any(is_active_target) {
            let arguments = (LEASE_TARGET, REPLACE);
            let _: OwnedObjectPath = self.call_manager("StartUnit", &arguments).await?;
        }
        if until <= Instant::now() {
            // the timer may have elapsed before the target was active, and would not stop it again
            let arguments = (LEASE_TARGET, REPLACE);
            let _: OwnedObjectPath = self.call_manager("StopUnit", &arguments).await?;
        }
        Ok(has_elapsed)
    }

    /// Returns the timers and the target that are active or have a start job. systemd runs jobs
    /// only after it has replied to all calls.
    async fn active_lease_units(&self) -> Result<Vec<UnitRow>, SystemdError> {
        let any_state: &[&str] = &[];
        let arguments = (any_state, &[TIMERS, LEASE_TARGET][..]);
        let rows: Vec<UnitRow> = self.call_manager("ListUnitsByPatterns", &arguments).await?;
        let is_active = |row: &UnitRow| row.active == "active" || row.job_type == "start";
        Ok(rows.into_iter().filter(is_active).collect())
    }

    async fn start_timer(
        &self,
        name: &str,
        timer: &str,
        elapses_at: u64,
    ) -> Result<(), SystemdError> {
        let description = "End of this machine's fleet lease";
        let on_startup = vec![("OnStartupSec", elapses_at)];
        let timer_properties = vec![
            ("Description", Variant::from(description)),
            ("TimersMonotonic", Variant::from(on_startup)),
            ("AccuracyUSec", Variant::from(ACCURACY)),
            ("RemainAfterElapse", Variant::from(false)),
            ("Wants", Variant::from(vec![LEASE_GUARD_SERVICE])),
        ];
        let lease_end = LEASE_END_SERVICE.replace('@', &format!("@{elapses_at}"));
        let command = ("/bin/true", vec!["/bin/true"], false);
        let service_properties = vec![
            ("Description", Variant::from(description)),
            ("Type", Variant::from("oneshot")),
            ("Conflicts", Variant::from(vec![LEASE_TARGET])),
            (
                "Wants",
                Variant::from(vec![&*lease_end, LEASE_GUARD_SERVICE]),
            ),
            ("ExecStart", Variant::from(vec![command])),
        ];
        let service = format!("{name}.service");
        let auxiliary = vec![(service.as_str(), service_properties)];
        let unit = TransientUnit(timer, REPLACE, timer_properties, auxiliary);
        let _: OwnedObjectPath = self.call_manager("StartTransientUnit", &unit).await?;
        Ok(())
    }

    /// Stops a timer. Returns whether it had elapsed already.
    async fn stop_timer(&self, timer: &str) -> Result<bool, SystemdError> {
        let job: Result<OwnedObjectPath, _> =
            self.call_manager("StopUnit", &(timer, REPLACE)).await;
        match job {
            Ok(_) => Ok(false),
            Err(error) if error.is_no_such_unit() => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// The start of systemd, in microseconds of CLOCK_MONOTONIC.
    async fn startup(&self) -> Result<u64, SystemdError> {
        self.property(MANAGER_PATH, MANAGER, "UserspaceTimestampMonotonic")
            .await
    }

    /// Converts a time to microseconds since the start of systemd.
    async fn since_startup(&self, time: Instant) -> Result<u64, SystemdError> {
        let startup = self.startup().await?;
        let monotonic = monotonic_clock() + time.saturating_duration_since(Instant::now());
        let microseconds = u64::try_from(monotonic.as_micros()).unwrap_or(u64::MAX);
        Ok(microseconds.saturating_sub(startup))
    }
}

/// Reads the end of the lease from the file names of the timers, which needs no answer from systemd.
#[derive(Debug)]
pub struct LeaseClock {
    timers: PathBuf,
    startup: Duration,
    end: Duration,
}

impl LeaseClock {
    /// `runtime_units` is the directory of that name of `systemd`, such as `/run/systemd/system`.
    #[boxed::future]
    pub async fn new(systemd: DbusSystemd, runtime_units: &Path) -> Result<Self, SystemdError> {
        Ok(LeaseClock {
            timers: runtime_units.with_file_name("transient"),
            startup: Duration::from_micros(systemd.startup().await?),
            end: monotonic_clock(),
        })
    }

    /// How long ago the lease has ended; none while it lasts. An elapsed timer disappears, so the last
    /// one that this function has seen counts.
    pub fn since_end(&mut self) -> Option<Duration> {
        let now = monotonic_clock();
        let ends = os::file::entries(&self.timers).filter_map(|entry| {
            let (prefix, suffix) = TIMERS.split_once('*')?;
            entry
                .file_name()
                .to_str()?
                .strip_prefix(prefix)?
                .strip_suffix(suffix)?
                .parse()
                .ok()
        });
        if let Some(end) = ends.max() {
            self.end = self.startup + Duration::from_micros(end);
        }
        now.checked_sub(self.end)
    }
}

/// Reads CLOCK_MONOTONIC, the clock of systemd's timers.
fn monotonic_clock() -> Duration {
    let now = nix::time::clock_gettime(nix::time::ClockId::CLOCK_MONOTONIC);
    now.map_or(Duration::ZERO, Duration::from)
}
