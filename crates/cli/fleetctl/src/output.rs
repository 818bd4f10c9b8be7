//! Prints results on stdout and everything else on stderr.
//!
//! A closed stdout (`fleetctl list-units | head`) is not an error. On a terminal, a status line may
//! stay below all other output.
//!
//! Many texts come from the cluster: [`escape`] keeps them from controlling the terminal.

use std::io::{IsTerminal, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::{escape, wording};

/// Returns to the start of the line and clears it (ECMA-48: CR, EL).
const CLEAR_LINE: &str = "\r\x1b[K";

/// Width of a terminal that does not report one.
const DEFAULT_WIDTH: usize = 80;

/// The status line on the terminal. Empty if there is none.
static STATUS_LINE: Mutex<String> = Mutex::new(String::new());

/// Prints `text` on stdout, and a newline if it does not end in one.
pub(crate) fn print(text: &str) {
    let escaped = escape::text(text);
    write_stdout(&with_newline(&escaped));
}

/// Prints a value on stdout as indented JSON.
pub(crate) fn print_json(value: &impl serde::Serialize) -> serde_json::Result<()> {
    print(&serde_json::to_string_pretty(value)?);
    Ok(())
}

/// Prints `text` on stdout without adding a newline. Returns `false` if stdout has been closed.
pub(crate) fn write_stdout(text: &str) -> bool {
    write_bytes(escape::text(text).as_bytes())
}

/// Prints bytes on stdout unchanged. Returns `false` if stdout has been closed.
pub(crate) fn write_bytes(bytes: &[u8]) -> bool {
    let mut is_open = true;
    without_status_line(|| is_open = std::io::stdout().write_all(bytes).is_ok());
    is_open
}

/// Prints a file on stdout: byte for byte, unless stdout is a terminal.
pub(crate) fn print_file(text: &str) {
    if std::io::stdout().is_terminal() {
        print(text);
    } else {
        write_bytes(with_newline(text).as_bytes());
    }
}

/// Prints a message on stderr, and a newline if it does not end in one.
pub(crate) fn eprint(text: &str) {
    let message = wording::message(text);
    let escaped = escape::text(&message);
    eprint_raw(&with_newline(&escaped));
}

/// Prints `text` on stderr unchanged: a prompt, or the output of ssh.
pub(crate) fn eprint_raw(text: &str) {
    without_status_line(|| {
        let _ = std::io::stderr().write_all(text.as_bytes());
    });
}

/// Replaces the status line on the terminal; an empty `text` removes it. Prints nothing if stderr
/// is not a terminal.
pub(crate) fn set_status_line(text: &str) {
    let Some(width) = terminal_width() else {
        return;
    };
    let new_line: String = escape::cell(text)
        .chars()
        .take(width.saturating_sub(1))
        .collect();
    let mut status_line = lock_status_line();
    if *status_line != new_line {
        draw(&format!("{CLEAR_LINE}{new_line}"));
        *status_line = new_line;
    }
}

/// An error and its causes in one line.
pub(crate) fn error_chain(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    let texts: Vec<String> = causes.map(ToString::to_string).collect();
    texts.join(": ")
}

/// Removes the status line while `write` prints something.
fn without_status_line(write: impl FnOnce()) {
    let status_line = lock_status_line();
    if status_line.is_empty() {
        return write();
    }
    draw(CLEAR_LINE);
    write();
    draw(&status_line);
}

fn draw(text: &str) {
    // a closed terminal needs no status line
    let _ = std::io::stderr().write_all(text.as_bytes());
}

fn lock_status_line() -> MutexGuard<'static, String> {
    STATUS_LINE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The width of the terminal that stderr is. `None` if it is not a terminal, or cannot move its
/// cursor.
fn terminal_width() -> Option<usize> {
    let stderr = std::io::stderr();
    let is_dumb = std::env::var_os("TERM").is_none_or(|term| term.is_empty() || term == "dumb");
    if is_dumb || !stderr.is_terminal() {
        return None;
    }
    let size = terminal_size::terminal_size_of(stderr);
    Some(size.map_or(DEFAULT_WIDTH, |(width, _)| usize::from(width.0)))
}

fn with_newline(text: &str) -> String {
    if text.is_empty() || text.ends_with('\n') {
        text.to_owned()
    } else {
        format!("{text}\n")
    }
}
