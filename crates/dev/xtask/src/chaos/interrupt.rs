//! Ctrl-C and SIGTERM end a run early, with a report.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use anyhow::{Context, Result};
use signal_hook::consts::TERM_SIGNALS;
use signal_hook::flag;

/// Whether this process has received a termination signal.
pub(super) struct Interrupt(Arc<AtomicBool>);

impl Interrupt {
    /// Installs the signal handlers: the first signal sets the flag, the second ends the process.
    ///
    /// # Errors
    /// A signal handler cannot be installed.
    pub(super) fn install() -> Result<Interrupt> {
        let received = Arc::new(AtomicBool::new(false));
        for &signal in TERM_SIGNALS {
            // shells report a process that a signal ended as 128 + signal
            flag::register_conditional_shutdown(signal, 128 + signal, Arc::clone(&received))
                .and_then(|_| flag::register(signal, Arc::clone(&received)))
                .context("installing signal handlers")?;
        }
        Ok(Interrupt(received))
    }

    /// Whether a signal has been received.
    pub(super) fn received(&self) -> bool {
        self.0.load(Relaxed)
    }
}
