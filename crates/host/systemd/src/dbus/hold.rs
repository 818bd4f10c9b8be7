//! Holds jobs back until a whole batch is queued, so that systemd orders them as at a boot.
//!
//! systemd has no call that queues several units. Take `app` with `After=db`: if its start is queued
//! first, it runs before systemd knows of the other start. But each job waits for the stop of a unit
//! that is ordered after its own. So a transient service with `After=` for the whole batch begins to
//! stop, and finishes only when the batch is queued.
//!
//! One unit that wants the whole batch would need fewer calls. But it would start units that
//! `systemctl start` refuses, such as one that requires a missing unit, and report no errors.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::signal::Signal;
use tokio::time::timeout;
use unitfile::UnitName;
use zbus::Variant;

use super::DbusSystemd;
use crate::connection::{BusConnection, MANAGER, MANAGER_PATH, SYSTEMD};
use crate::{JobResult, SystemdError};

/// A hold that is not released, because fleetd has died, ends after this time and some more for each
/// unit.
const MAX_TIME: Duration = Duration::from_secs(10);
const MAX_TIME_PER_UNIT: Duration = Duration::from_millis(50);

/// The jobs of some units wait until this is dropped.
#[derive(Debug, Default)]
#[must_use]
pub struct Hold(Option<(Arc<BusConnection>, String)>);

impl Drop for Hold {
    fn drop(&mut self) {
        let runtime = tokio::runtime::Handle::try_current().ok();
        if let Some(((bus, service), runtime)) = self.0.take().zip(runtime) {
            runtime.spawn(async move {
                if let Err(error) = bus.repeat_after_loss(|| release(&bus, &service)).await {
                    tracing::debug!(%error, "cannot end {service}");
                }
            });
        }
    }
}

async fn release(bus: &BusConnection, service: &str) -> Result<(), SystemdError> {
    const METHOD: &str = "KillUnit";
    let arguments = (service, "all", Signal::SIGTERM as i32);
    let connection = bus.get(METHOD)?;
    let call = connection.call_method(
        Some(SYSTEMD),
        MANAGER_PATH,
        Some(MANAGER),
        METHOD,
        &arguments,
    );
    let reply = call.await;
    reply
        .map(drop)
        .map_err(|error| SystemdError::from_call(METHOD, error))
}

impl DbusSystemd {
    /// Implements [`Systemd::hold_jobs`](crate::Systemd::hold_jobs).
    pub(crate) async fn hold(&self, names: &BTreeSet<UnitName>) -> Result<Hold, SystemdError> {
        let count = u32::try_from(names.len()).unwrap_or(u32::MAX);
        let limit = MAX_TIME + MAX_TIME_PER_UNIT * count;
        let service = format!("fleet:order-{}.service", os::time::unix_time().as_nanos());
        let seconds = (limit * 2).as_secs().to_string();
        let ignores_failure = true;
        let command = ("/bin/sleep", vec!["sleep", &seconds], ignores_failure);
        let properties: [(&str, Variant<'_>); 7] = [
            ("Description", "Order of units that change together".into()),
            ("DefaultDependencies", false.into()),
            (
                "After",
                Vec::from_iter(names.iter().map(UnitName::as_str)).into(),
            ),
            ("ExecStart", vec![command].into()),
            // the stop does not end the process
            ("KillSignal", (Signal::SIGCONT as i32).into()),
            ("TimeoutStopUSec", (limit.as_secs() * 1_000_000).into()),
            ("CollectMode", "inactive-or-failed".into()),
        ];
        let no_other_units: &[(&str, Vec<(&str, Variant<'_>)>)] = &[];
        // in this mode, the start does not wait for jobs that the units have already
        let arguments = (
            &service,
            "ignore-dependencies",
            &properties[..],
            no_other_units,
        );
        let started = self.call_for_job("StartTransientUnit", &arguments).await?;
        let hold = Hold(Some((self.shared_connection(), service.clone())));
        if timeout(limit, started.result()).await == Ok(JobResult::Done) {
            self.call_for_job("StopUnit", &(&service, "replace"))
                .await?;
        }
        Ok(hold)
    }
}
