//! Notifies systemd about the state of fleetd, as in sd_notify(3).

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use sd_notify::NotifyState;
use tokio::sync::watch;
use tokio::time::sleep;

/// Maximum time after which fleetd counts as started although the cluster does not answer. Units that
/// are ordered after fleet.service wait so long, and the boot of the machine with them.
const READY_TIMEOUT: Duration = Duration::from_secs(20);

/// How often the watchdog is notified in its interval. A check may take most of the interval, because
/// systemd answers slowly on a busy machine.
const CHECKS_PER_INTERVAL: u32 = 8;

/// Returns a future that ends when fleetd has shown that it works.
pub type LivenessCheck = Arc<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

/// Reports that fleetctl works on this machine, or that waiting for it is pointless.
pub fn ready() {
    notify(&[NotifyState::Ready]);
}

/// Reports that fleetd has started, at the latest after [`READY_TIMEOUT`].
pub async fn ready_after_timeout() {
    sleep(READY_TIMEOUT).await;
    ready();
}

/// Sets the status line of `systemctl status`.
pub fn status(line: &str) {
    notify(&[NotifyState::Status(line)]);
}

/// Reports that fleetd is stopping.
pub fn stopping() {
    notify(&[NotifyState::Stopping]);
}

/// Keeps systemd from killing a fleetd that hands its units over, for as long as systemd lets a whole
/// shutdown take. The lease would end with fleetd, while a database may still be writing.
pub async fn extend_stop_timeout() {
    const MINUTE_IN_MICROSECONDS: u32 = 60_000_000;
    let extend = async {
        loop {
            notify(&[NotifyState::ExtendTimeoutUsec(MINUTE_IN_MICROSECONDS)]);
            sleep(Duration::from_secs(2)).await;
        }
    };
    let _: Result<(), _> = tokio::time::timeout(Duration::from_secs(30 * 60), extend).await;
}

/// Notifies the watchdog as long as the checks succeed. There is none while fleetd starts. Returns at
/// once if systemd has no watchdog for fleetd.
pub async fn watchdog(check: watch::Receiver<Option<LivenessCheck>>) {
    let Some(interval) = sd_notify::watchdog_enabled() else {
        return;
    };
    loop {
        let check = check.borrow().clone();
        if let Some(check) = check {
            check().await;
        }
        notify(&[NotifyState::Watchdog]);
        sleep(interval / CHECKS_PER_INTERVAL).await;
    }
}

fn notify(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::debug!(%error, "notifying systemd failed");
    }
}
