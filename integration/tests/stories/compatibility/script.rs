//! Reads the scripts in `integration/compatibility`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use integration::Version;

use super::results::Outcome;

/// The directory of the scripts.
pub(crate) fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("compatibility")
}

pub(crate) struct Script {
    pub(crate) name: String,
    pub(crate) steps: Vec<Step>,
}

pub(crate) struct Step {
    /// The file and the line.
    pub(crate) place: String,
    pub(crate) action: Action,
    /// The command, the content of the file, or the number of the release.
    pub(crate) text: String,
    /// Whether the previous release has given another result.
    differs: bool,
}

pub(crate) enum Action {
    /// Writes the file at this path.
    Write(String),
    /// Runs a command that must succeed on the machine with this index.
    Prepare(usize),
    /// Repeats a command until it succeeds.
    Wait,
    /// Unpacks the examples of a release.
    Examples,
    /// Runs a command whose result is compared.
    Compare(Comparison),
}

/// What may change in the output of a command.
pub(crate) enum Comparison {
    /// JSON may gain fields.
    Same,
    /// The output may gain lines, and change their order.
    MoreLines,
}

impl Step {
    /// Whether a program that was written for the `earlier` result can do with the present one.
    pub(crate) fn accepts(&self, present: &Outcome, earlier: &Outcome) -> bool {
        match self.action {
            Action::Compare(Comparison::MoreLines) => present.has_lines_of(earlier),
            _ => present.continues(earlier),
        }
    }
}

impl Script {
    /// Reads all scripts of a directory, or the one that `SCRIPT` names.
    pub(crate) fn read_all(directory: &Path) -> Result<Vec<Script>> {
        let selected = std::env::var("SCRIPT").ok();
        let mut scripts = Vec::new();
        for entry in directory.read_dir()? {
            let file_name = entry?.file_name().to_string_lossy().into_owned();
            if let Some(name) = file_name.strip_suffix(".txt")
                && selected.as_ref().is_none_or(|selected| selected == name)
            {
                let text = std::fs::read_to_string(directory.join(&file_name))?;
                scripts.push(Script::parse(name, &text)?);
            }
        }
        ensure!(
            !scripts.is_empty(),
            "no such script in {}",
            directory.display()
        );
        scripts.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(scripts)
    }

    /// Describes each result that differs from that of the previous release without a `differs` line,
    /// and each such line without a difference.
    pub(crate) fn problems(&self, present: &[Outcome], earlier: &[Outcome]) -> Vec<String> {
        let release = Version::PREVIOUS.number;
        let results = self.compared_steps().zip(present).zip(earlier);
        let problems = results.filter_map(|((step, present), earlier)| {
            let (place, command) = (&step.place, &step.text);
            match (step.accepts(present, earlier), step.differs) {
                (false, false) => Some(format!(
                    "{place}: {command}\n{}-- {release}: {earlier}-- now: {present}",
                    present.lost_values(earlier)
                )),
                (true, true) => Some(format!("{place}: no difference from {release}: {present}")),
                _ => None,
            }
        });
        problems.collect()
    }

    pub(crate) fn compared_steps(&self) -> impl Iterator<Item = &Step> {
        let steps = self.steps.iter();
        steps.filter(|step| matches!(step.action, Action::Compare(_)))
    }

    pub(crate) fn parse(name: &str, text: &str) -> Result<Script> {
        let mut script = Script {
            name: name.to_owned(),
            steps: Vec::new(),
        };
        for (number, line) in (1..).zip(text.lines()) {
            let place = format!("{name}.txt:{number}");
            script.add_line(&place, line).context(place)?;
        }
        Ok(script)
    }

    fn add_line(&mut self, place: &str, line: &str) -> Result<()> {
        let (keyword, rest) = line.split_once(' ').unwrap_or((line, ""));
        let (action, text) = match (keyword, self.steps.last_mut()) {
            ("#", _) => return Ok(()),
            _ if line.is_empty() => return Ok(()),
            (
                "",
                Some(Step {
                    action: Action::Write(_),
                    text,
                    ..
                }),
            ) => {
                *text += line.trim_start();
                text.push('\n');
                return Ok(());
            }
            (
                "differs:",
                Some(Step {
                    action: Action::Compare(_),
                    differs,
                    ..
                }),
            ) if !rest.is_empty() => {
                *differs = true;
                return Ok(());
            }
            ("file", _) => (Action::Write(rest.to_owned()), ""),
            ("first", _) => (Action::Prepare(0), rest),
            ("second", _) => (Action::Prepare(1), rest),
            ("wait", _) => (Action::Wait, rest),
            ("examples", _) => (Action::Examples, rest),
            ("$", _) => (Action::Compare(Comparison::Same), rest),
            ("+", _) => (Action::Compare(Comparison::MoreLines), rest),
            _ => bail!("unexpected line"),
        };
        self.steps.push(Step {
            place: place.to_owned(),
            action,
            text: text.to_owned(),
            differs: false,
        });
        Ok(())
    }
}
