//! What the previous release has answered to a script: the files in `integration/compatibility/recordings`.
//!
//! Each result is the line `$ COMMAND`, the lines of its output after `|`, and `exit CODE`.

use std::fmt::Write as _;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};

use super::results::Outcome;
use super::script::{Script, directory};

/// Follows the last line of an output if that has no line end.
const UNFINISHED: &str = "no line end";

/// The recording of the script with this name.
pub(super) fn path(name: &str) -> PathBuf {
    directory().join(format!("recordings/{name}.txt"))
}

/// Reads the outcome of each compared step.
pub(super) fn read(script: &Script) -> Result<Vec<Outcome>> {
    let path = path(&script.name);
    let read = || {
        let (commands, outcomes) = parse(&std::fs::read_to_string(&path)?)?;
        let expected = script.compared_steps().map(|step| &step.text);
        ensure!(expected.eq(&commands), "the script has other commands");
        Ok(outcomes)
    };
    read().with_context(|| format!("{}: record it, as the README says", path.display()))
}

pub(super) fn write(script: &Script, outcomes: &[Outcome]) -> Result<()> {
    let mut text = String::new();
    for (step, outcome) in script.compared_steps().zip(outcomes) {
        writeln!(text, "$ {}", step.text)?;
        for line in outcome.stdout.split_terminator('\n') {
            writeln!(text, "|{line}")?;
        }
        if !outcome.stdout.is_empty() && !outcome.stdout.ends_with('\n') {
            writeln!(text, "{UNFINISHED}")?;
        }
        let code = outcome.code.context("a signal has ended the command")?;
        writeln!(text, "exit {code}")?;
    }
    Ok(std::fs::write(path(&script.name), text)?)
}

/// Returns the commands of a recording, and their outcomes.
pub(super) fn parse(text: &str) -> Result<(Vec<String>, Vec<Outcome>)> {
    let (mut commands, mut outcomes, mut stdout) = (Vec::new(), Vec::new(), String::new());
    for line in text.split_terminator('\n') {
        if let Some(command) = line.strip_prefix("$ ") {
            commands.push(command.to_owned());
        } else if let Some(output) = line.strip_prefix('|') {
            writeln!(stdout, "{output}")?;
        } else if line == UNFINISHED {
            stdout.pop();
        } else if let Some(code) = line.strip_prefix("exit ") {
            outcomes.push(Outcome {
                code: Some(code.parse()?),
                stdout: std::mem::take(&mut stdout),
                stderr: String::new(),
            });
        } else {
            bail!("unexpected line {line:?}");
        }
    }
    ensure!(commands.len() == outcomes.len(), "a result is missing");
    Ok((commands, outcomes))
}
