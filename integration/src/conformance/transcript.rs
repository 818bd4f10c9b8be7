//! Transcripts: command lines and their output.
//!
//! ```text
//! # a comment
//! file hello.service                 a file in the working directory; indented lines are its content
//!     [Service]
//!     ExecStart=/bin/sleep infinity
//! $ fleetctl start hello             a shell command line
//! O| Unit hello.service inactive     standard output
//! E| …                               standard error
//! exit 0
//! ```

use std::process::Output;
use std::time::Instant;

use anyhow::{Context, Result};
use testkit::scenario::without_stall_messages;

/// Runs the commands of a transcript.
pub trait Shell {
    /// Writes a file to the working directory.
    ///
    /// # Errors
    /// The file cannot be written.
    fn write(&self, path: &str, text: &str) -> Result<()>;

    /// Runs a shell command line in the working directory.
    ///
    /// # Errors
    /// The shell cannot be started.
    fn run(&self, line: &str) -> Result<Output>;
}

/// Runs a transcript, and returns it with the actual output.
///
/// # Errors
/// A file cannot be written, or a command cannot be run.
pub fn play(text: &str, shell: &dyn Shell) -> Result<String> {
    let is_output =
        |line: &&str| line.starts_with("O|") || line.starts_with("E|") || line.starts_with("exit ");
    let mut transcript = String::new();
    let mut file: Option<(&str, String)> = None;
    for line in text.lines().filter(|line| !is_output(line)) {
        transcript += &format!("{line}\n");
        if let (Some(content), Some((_, text))) = (content(line), &mut file) {
            *text += &format!("{content}\n");
            continue;
        }
        if let Some((path, text)) = file.take() {
            shell.write(path, text.trim_end_matches('\n'))?;
        }
        file = line.strip_prefix("file ").map(|path| (path, String::new()));
        if let Some(command) = line.strip_prefix("$ ") {
            let started = Instant::now();
            let output = run(command, shell)?;
            transcript += &without_stall_messages(&output, started.elapsed(), text);
        }
    }
    Ok(transcript)
}

/// The content of an indented line; empty lines also belong to a file.
fn content(line: &str) -> Option<&str> {
    if line.is_empty() {
        Some("")
    } else {
        line.strip_prefix("    ")
    }
}

fn run(command: &str, shell: &dyn Shell) -> Result<String> {
    let output = shell
        .run(command)
        .with_context(|| format!("running {command}"))?;
    let code = output
        .status
        .code()
        .with_context(|| format!("{command} was killed"))?;
    Ok(format!(
        "{}{}exit {code}\n",
        marked("O|", &output.stdout),
        marked("E|", &output.stderr)
    ))
}

fn marked(mark: &str, bytes: &[u8]) -> String {
    // the version of fleetctl differs in each release
    let version = concat!("version ", env!("CARGO_PKG_VERSION"));
    let text = String::from_utf8_lossy(bytes).replace(version, "version {version}");
    let line = |line: &str| {
        if line.is_empty() {
            format!("{mark}\n")
        } else {
            format!("{mark} {line}\n")
        }
    };
    text.lines().map(line).collect()
}
