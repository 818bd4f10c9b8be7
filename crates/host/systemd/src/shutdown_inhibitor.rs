//! Delays a shutdown of the machine until fleetd has handed its units over.
//!
//! systemd-logind announces a shutdown before it stops anything, and waits for programs that hold a
//! delay inhibitor, by default for 5 s (`InhibitDelayMaxSec=` in logind.conf(5)). See
//! org.freedesktop.login1(5).

mod delay;

use std::time::Duration;

use futures_util::StreamExt as _;
use zbus::{Connection, OwnedFd};

/// The first pause before another attempt to reach logind. A reboot may follow a restart of D-Bus at once.
const MIN_PAUSE: Duration = Duration::from_millis(250);

/// The pause doubles up to this limit, because some machines do not run logind.
const MAX_PAUSE: Duration = Duration::from_secs(60);

#[zbus::proxy(
    interface = "org.freedesktop.login1.Manager",
    default_service = "org.freedesktop.login1",
    default_path = "/org/freedesktop/login1"
)]
trait Logind {
    fn inhibit(&self, what: &str, who: &str, why: &str, mode: &str) -> zbus::Result<OwnedFd>;

    #[zbus(property(emits_changed_signal = "false"), name = "InhibitDelayMaxUSec")]
    fn inhibit_delay_max_usec(&self) -> zbus::Result<u64>;

    #[zbus(signal)]
    fn prepare_for_shutdown(&self, start: bool) -> zbus::Result<()>;
}

/// A shutdown or reboot that waits for this process.
pub struct ShutdownInhibitor {
    signals: PrepareForShutdownStream,
    lock: OwnedFd,
}

impl ShutdownInhibitor {
    /// Waits until a shutdown or reboot is announced, and delays it until
    /// [`ShutdownInhibitor::release`]. On a machine without logind this never returns.
    #[boxed::future]
    pub async fn wait_for_shutdown() -> ShutdownInhibitor {
        let mut pause = MIN_PAUSE;
        loop {
            match ShutdownInhibitor::inhibit().await {
                Ok(Some(inhibitor)) => return inhibitor,
                Ok(None) => {
                    tracing::debug!("connection to logind lost");
                    pause = MIN_PAUSE;
                }
                Err(error) => {
                    let error = &error as &dyn std::error::Error;
                    tracing::debug!(error, "cannot delay shutdowns of this machine");
                }
            }
            tokio::time::sleep(pause).await;
            pause = MAX_PAUSE.min(pause * 2);
        }
    }

    /// Takes an inhibitor and waits for a shutdown. Returns none if the connection is lost.
    async fn inhibit() -> zbus::Result<Option<ShutdownInhibitor>> {
        let logind = LogindProxy::new(&Connection::system().await?).await?;
        let mut signals = logind.receive_prepare_for_shutdown().await?;
        let reason = "hands its units over to other machines";
        let lock = logind.inhibit("shutdown", "fleet", reason, "delay").await?;
        let announced = tokio::select! {
            announced = wait_for_signal(&mut signals, true) => announced,
            never = delay::watch(&logind) => match never {},
        };
        Ok(announced.then_some(ShutdownInhibitor { signals, lock }))
    }

    /// Lets the shutdown proceed. Returns only if the shutdown is cancelled.
    pub async fn release(self) {
        let ShutdownInhibitor { mut signals, lock } = self;
        drop(lock);
        if !wait_for_signal(&mut signals, false).await {
            std::future::pending().await
        }
    }
}

/// Waits for the signal that a shutdown starts (`start`) or is cancelled. Returns false if the
/// connection is lost.
async fn wait_for_signal(signals: &mut PrepareForShutdownStream, start: bool) -> bool {
    while let Some(signal) = signals.next().await {
        if signal.args().is_ok_and(|args| args.start == start) {
            return true;
        }
    }
    false
}
