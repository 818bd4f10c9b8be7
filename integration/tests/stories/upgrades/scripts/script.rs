//! Reads the scripts in `integration/compatibility`.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

pub(super) struct Script {
    pub(super) name: String,
    pub(super) steps: Vec<Step>,
}

pub(super) struct Step {
    /// The file and the line.
    pub(super) place: String,
    pub(super) action: Action,
    /// The command, or the content of the file.
    pub(super) text: String,
    pub(super) differences: Vec<Difference>,
}

pub(super) enum Action {
    /// Writes the file at this path.
    Write(String),
    /// Runs a command that must succeed on the machine with this index.
    Prepare(usize),
    /// Repeats a command until it succeeds.
    Wait,
    /// Runs a command whose result is compared.
    Compare,
}

/// A result that is not that of some released versions.
pub(super) struct Difference {
    versions: Vec<String>,
    /// The words of the changelog about it.
    pub(super) quote: String,
}

impl Step {
    pub(super) fn differs_from(&self, version: &str) -> bool {
        let mut versions = self.differences.iter().flat_map(|it| &it.versions);
        versions.any(|it| it == version)
    }
}

impl Script {
    /// Reads all scripts, or the one that `SCRIPT` names.
    pub(super) fn read_all() -> Result<Vec<Script>> {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("compatibility");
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

    pub(super) fn compared_steps(&self) -> impl Iterator<Item = &Step> {
        let steps = self.steps.iter();
        steps.filter(|step| matches!(step.action, Action::Compare))
    }

    fn parse(name: &str, text: &str) -> Result<Script> {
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
                "differs",
                Some(Step {
                    action: Action::Compare,
                    differences,
                    ..
                }),
            ) => {
                let (versions, quote) = rest.split_once(": ").context("no quote")?;
                differences.push(Difference {
                    versions: versions.split(' ').map(str::to_owned).collect(),
                    quote: quote.to_owned(),
                });
                return Ok(());
            }
            ("file", _) => (Action::Write(rest.to_owned()), ""),
            ("first", _) => (Action::Prepare(0), rest),
            ("second", _) => (Action::Prepare(1), rest),
            ("wait", _) => (Action::Wait, rest),
            ("$", _) => (Action::Compare, rest),
            _ => bail!("unexpected line"),
        };
        self.steps.push(Step {
            place: place.to_owned(),
            action,
            text: text.to_owned(),
            differences: Vec::new(),
        });
        Ok(())
    }
}
