//! Prints results on stdout and everything else on stderr.
//!
//! A closed stdout (`fleetctl list-units | head`) is not an error. On a terminal, status lines may
//! stay below all other output.
//!
//! Many texts come from the cluster: [`escape`] keeps them from controlling the terminal.

use std::io::{IsTerminal, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};

use model::escape;

use crate::format;

/// Returns to the start of the line and clears it (ECMA-48: CR, EL).
const CLEAR_LINE: &str = "\r\x1b[K";

/// Moves up one line and clears it (ECMA-48: CUU, EL).
const CLEAR_LINE_ABOVE: &str = "\x1b[A\x1b[K";

/// Width and height of a terminal that does not report them.
const DEFAULT_SIZE: (u16, u16) = (80, 24);

/// The status lines on the terminal, without a newline at their end. Empty if there are none.
static STATUS_LINE: Mutex<String> = Mutex::new(String::new());

/// The lines since [`collect_messages`].
static MESSAGES: Mutex<Option<Vec<String>>> = Mutex::new(None);

/// Keeps stdout empty until [`take_messages`]: its text goes to stderr.
pub fn collect_messages() {
    *lock_messages() = Some(Vec::new());
}

/// Returns the lines that were printed since [`collect_messages`], and releases stdout.
pub fn take_messages() -> Vec<String> {
    lock_messages().take().unwrap_or_default()
}

fn lock_messages() -> MutexGuard<'static, Option<Vec<String>>> {
    MESSAGES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Prints `text` on stdout, and a newline if it does not end in one.
pub fn print(text: &str) {
    let escaped = escape::text(text);
    write_stdout(&with_newline(&escaped));
}

/// Prints a value on stdout as indented JSON.
pub fn print_json(value: &impl serde::Serialize) -> serde_json::Result<()> {
    print(&serde_json::to_string_pretty(value)?);
    Ok(())
}

/// Prints `text` on stdout without adding a newline. Returns `false` if stdout has been closed.
pub fn write_stdout(text: &str) -> bool {
    write_bytes(escape::text(text).as_bytes())
}

/// Prints bytes on stdout unchanged. Returns `false` if stdout has been closed.
pub fn write_bytes(bytes: &[u8]) -> bool {
    if lock_messages().is_some() {
        eprint_raw(&String::from_utf8_lossy(bytes));
        return true;
    }
    let mut is_open = true;
    without_status_line(|| is_open = std::io::stdout().write_all(bytes).is_ok());
    is_open
}

/// Prints a file on stdout: byte for byte, unless stdout is a terminal.
pub fn print_file(text: &str) {
    if std::io::stdout().is_terminal() {
        print(text);
    } else {
        write_bytes(with_newline(text).as_bytes());
    }
}

/// Prints a message on stderr, and a newline if it does not end in one.
pub fn eprint(text: &str) {
    let message = format::message_with_names(text);
    let escaped = escape::text(&message);
    eprint_raw(&with_newline(&escaped));
}

/// Prints `text` on stderr unchanged: a prompt, or the output of ssh.
pub fn eprint_raw(text: &str) {
    if let Some(messages) = &mut *lock_messages() {
        messages.extend(text.lines().map(str::to_owned));
    }
    without_status_line(|| {
        let _ = std::io::stderr().write_all(text.as_bytes());
    });
}

/// Replaces the status line on the terminal; an empty `text` removes it. Prints nothing if stderr
/// is not a terminal.
pub fn set_status_line(text: &str) {
    set_status_lines(&[text.to_owned()]);
}

/// As [`set_status_line`], for as many lines as the terminal has room for.
pub fn set_status_lines(lines: &[String]) {
    let Some((width, height)) = terminal_size() else {
        return;
    };
    // Limit width and height, because the cursor cannot return to a line that has wrapped or left
    // the screen. With 24 rows, up to 23 lines fit; 30 lines become 22 and "and 8 more".
    let room = usize::from(height.saturating_sub(2));
    let (fitting, summary) = if lines.len() <= room + 1 {
        (lines, None)
    } else {
        (
            &lines[..room],
            Some(format!("and {} more", lines.len() - room)),
        )
    };
    let shown = fitting.iter().chain(&summary);
    let shorten = |line: &String| {
        String::from_iter(
            escape::cell(line)
                .chars()
                .take(width.saturating_sub(1).into()),
        )
    };
    let new_lines = Vec::from_iter(shown.map(shorten)).join("\n");
    let mut status_line = lock_status_line();
    if *status_line != new_lines {
        draw(&(erasure(&status_line) + &new_lines));
        *status_line = new_lines;
    }
}

/// Whether stdout and stderr are a terminal on which lines can change in place.
pub fn can_redraw() -> bool {
    std::io::stdout().is_terminal() && terminal_size().is_some()
}

/// The width of the terminal that stdout is.
pub fn width() -> usize {
    let size = terminal_size::terminal_size_of(std::io::stdout());
    size.map_or(DEFAULT_SIZE.0, |(width, _)| width.0).into()
}

/// What removes status lines from the terminal.
fn erasure(lines: &str) -> String {
    CLEAR_LINE.to_owned() + &CLEAR_LINE_ABOVE.repeat(lines.matches('\n').count())
}

/// An error and its causes in one line.
pub fn error_chain(error: &(dyn std::error::Error + 'static)) -> String {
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
    draw(&erasure(&status_line));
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

/// The width and height of the terminal that stderr is. `None` if it is not a terminal, or cannot move its
/// cursor.
fn terminal_size() -> Option<(u16, u16)> {
    let stderr = std::io::stderr();
    let is_dumb = std::env::var_os("TERM").is_none_or(|term| term.is_empty() || term == "dumb");
    if is_dumb || !stderr.is_terminal() {
        return None;
    }
    let size = terminal_size::terminal_size_of(stderr);
    Some(size.map_or(DEFAULT_SIZE, |(width, height)| (width.0, height.0)))
}

fn with_newline(text: &str) -> String {
    if text.is_empty() || text.ends_with('\n') {
        text.to_owned()
    } else {
        format!("{text}\n")
    }
}
