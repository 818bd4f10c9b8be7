//! The user's terminal, while a command on a machine controls it.

use std::io::{self, IsTerminal, stdin, stdout};

use api_types::v2::exec::{Terminal, WindowSize};
use client::CommandInput;
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinHandle;

/// Returns the type and size of the terminal. `None` if stdin or stdout is redirected, because a
/// remote terminal would alter the bytes that pass through it.
pub(super) fn describe() -> Option<Terminal> {
    (stdin().is_terminal() && stdout().is_terminal()).then(|| Terminal {
        name: std::env::var("TERM").unwrap_or_else(|_| "dumb".to_owned()),
        size: window_size(),
    })
}

fn window_size() -> WindowSize {
    tcgetwinsize(stdin()).map_or_else(
        |_| WindowSize::default(),
        |size| WindowSize {
            rows: size.ws_row,
            columns: size.ws_col,
        },
    )
}

/// Passes all keys, including Ctrl-C, and the size of the window to the command until it is dropped.
pub(super) struct RawTerminal {
    saved: Termios,
    resizing: JoinHandle<()>,
}

impl RawTerminal {
    pub(super) fn new(command: CommandInput) -> io::Result<Self> {
        let mut changes = signal(SignalKind::window_change())?;
        let saved = tcgetattr(stdin())?;
        let mut raw = saved.clone();
        raw.make_raw();
        tcsetattr(stdin(), OptionalActions::Now, &raw)?;
        let resizing = os::task::spawn(async move {
            while changes.recv().await.is_some() {
                command.resize(window_size());
            }
        });
        Ok(RawTerminal { saved, resizing })
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        self.resizing.abort();
        // the terminal may be gone
        let _ = tcsetattr(stdin(), OptionalActions::Drain, &self.saved);
    }
}

/// Waits for SIGTERM, which would leave the terminal raw. Returns the exit code that a shell reports.
pub(super) async fn interruption() -> io::Result<u8> {
    signal(SignalKind::terminate())?.recv().await;
    Ok(143)
}
