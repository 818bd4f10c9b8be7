//! SIGINT and SIGTERM, for commands that have work to do before they exit.

use nix::sys::signal::Signal;
use tokio::signal::unix::{self, SignalKind};

/// Receives the signals. They no longer end the process, even after this value is dropped.
pub(crate) struct Interruption {
    interrupt: unix::Signal,
    terminate: unix::Signal,
}

impl Interruption {
    pub(crate) fn catch() -> std::io::Result<Self> {
        Ok(Interruption {
            interrupt: unix::signal(SignalKind::interrupt())?,
            terminate: unix::signal(SignalKind::terminate())?,
        })
    }

    /// Waits for the next signal. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.interrupt.recv() => Signal::SIGINT,
            _ = self.terminate.recv() => Signal::SIGTERM,
        }
    }
}

/// The exit code that a shell reports for a process that the signal has ended.
pub(crate) fn exit_code(signal: Signal) -> u8 {
    128 + signal as u8
}
