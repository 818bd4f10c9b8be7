//! Plays the scenarios about Quadlets: from a directory to the input of podman's generator.
//!
//! | line | meaning |
//! |---|---|
//! | `PATH: A; B` | the directory has a file with these lines |
//! | `rm PATH` | removes the files whose paths begin so |
//! | `apply` | prints the problems, the notes and the added options; the cluster then has the units |
//! | `place UNIT MACHINE` | the cluster's unit is on this machine |
//! | `pin UNIT` | its image gets a digest |
//! | `cat UNIT`, `input UNIT` | prints the unit for its author, or for the generator |
#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use model::files::with_files_version;
use quadlet::{GeneratorInput, Installed, Quadlet, as_source, with_pinned_image};
use unit_directory::{
    FileKind, Found, PresentUnit, SourceFile, Surroundings, is_quadlet_source, translate_quadlets,
};
use unitfile::UnitName;

#[test]
fn scenarios() {
    testkit::scenario::play("tests/scenarios", || {
        let mut player = Player::default();
        move |line| player.play(line)
    });
}

#[derive(Default)]
struct Player {
    files: BTreeMap<String, String>,
    present: BTreeMap<UnitName, PresentUnit>,
}

impl Player {
    fn play(&mut self, line: &str) -> String {
        match Vec::from_iter(line.split(' ')).as_slice() {
            ["apply"] => return self.apply(),
            ["cat", unit] => {
                return as_source(&self.present[*unit].file)
                    .unwrap()
                    .replace("\n\n", "\n");
            }
            ["input", unit] => return self.input(&unit.parse().unwrap()),
            ["rm", path] => self.files.retain(|known, _| !known.starts_with(path)),
            ["place", unit, machine] => self.unit(unit).machine = Some((*machine).to_owned()),
            ["pin", unit] => {
                let pin = format!("r.io/pinned@sha256:{}", "0".repeat(64));
                let unit = self.unit(unit);
                unit.file = with_pinned_image(&unit.file, &pin);
            }
            _ => {
                let (path, text) = line.split_once(':').unwrap();
                self.files
                    .insert(path.to_owned(), text.trim().replace("; ", "\n"));
            }
        }
        String::new()
    }

    fn unit(&mut self, name: &str) -> &mut PresentUnit {
        self.present.get_mut(name).unwrap()
    }

    fn look(&self, path: &Path) -> Found {
        let below = self
            .files
            .keys()
            .flat_map(|file| Path::new(file).strip_prefix(path));
        let names = below.filter_map(|rest| Some(rest.iter().next()?.to_str()?.to_owned()));
        let names = BTreeSet::from_iter(names);
        match self.files.get(path.to_str().unwrap()) {
            Some(text) => Found::File(text.clone().into_bytes()),
            None if names.is_empty() => Found::Missing,
            None => Found::Directory(names.into_iter().collect()),
        }
    }

    fn apply(&mut self) -> String {
        let mut files = Vec::new();
        for (path, text) in &self.files {
            let mut file = SourceFile::new(path.into()).unwrap();
            if file.kind != FileKind::Other || is_quadlet_source(&file) {
                file.content = text.clone().into_bytes();
            }
            files.push(file);
        }
        let around = Surroundings {
            is_used: &|path| path.ends_with("used"),
            look: &|path| self.look(path),
            present: &self.present,
            outside: &BTreeMap::new(),
        };
        let report = translate_quadlets(&mut files, &around);
        let mut output = String::new();
        for problem in &report.problems {
            let kind = if problem.error { "error" } else { "warning" };
            writeln!(
                output,
                "{}:{}: {kind}: {}",
                problem.path, problem.line, problem.message
            )
            .unwrap();
        }
        for problem in &report.advice {
            writeln!(
                output,
                "{}:{}: note: {}",
                problem.path, problem.line, problem.message
            )
            .unwrap();
        }
        output.extend(report.notes.iter().flat_map(|note| [note, "\n"]));
        if !report.problems.iter().any(|problem| problem.error) {
            output.extend(files.iter().map(|file| self.store(file)));
        }
        output
    }

    /// Stores a unit. Returns its added options if they have changed.
    fn store(&mut self, source: &SourceFile) -> String {
        let FileKind::Unit(name) = &source.kind else {
            if source.path.ends_with("~fleet-group.conf") {
                let text = String::from_utf8_lossy(&source.content);
                return format!(
                    "{}: {}\n",
                    source.path.display(),
                    text.trim().replace('\n', "; ")
                );
            }
            let is_ignored = is_quadlet_source(source);
            return if is_ignored {
                format!("ignored {}\n", source.path.display())
            } else {
                String::new()
            };
        };
        let file = source.parse().unwrap();
        let text = as_source(&file).unwrap_or_default();
        let added = text
            .lines()
            .filter_map(|line| Some(line.strip_prefix("#   ")?.split_once(' ')?.1));
        let added = Vec::from_iter(added.filter(|line| !line.starts_with("QuadletUses=")));
        let has_files = file.values("X-Fleet", "Files").next().is_some();
        let submitted = if has_files {
            with_files_version(&file, model::content::Digest::of(b""))
        } else {
            file.clone()
        };
        if let Err(error) = model::requirements::validate(name, &submitted) {
            return format!("{name} is refused: {error}\n");
        }
        let previous = self.present.remove(name);
        let is_changed = previous.as_ref().is_none_or(|unit| unit.file != file);
        let machine = previous.and_then(|unit| unit.machine);
        self.present
            .insert(name.clone(), PresentUnit { file, machine });
        let line = format!("{name:20} {}", added.join("; "));
        if is_changed {
            line.trim_end().to_owned() + "\n"
        } else {
            String::new()
        }
    }

    fn input(&self, unit: &UnitName) -> String {
        let stored = self
            .present
            .get(unit)
            .or_else(|| self.present.get(&unit.template()?));
        let quadlet = Quadlet::of(&stored.unwrap().file).unwrap();
        let installed = Installed {
            source: quadlet.file.to_string(),
            podman: "5.4.2".to_owned(),
        };
        assert_eq!(
            Installed::parse(&installed.to_text("[Service]\n")),
            Some(installed)
        );
        let mut output = String::new();
        if let Some(image) = quadlet.image(unit) {
            writeln!(
                output,
                "pull {}",
                [image.options, vec![image.reference]].concat().join(" ")
            )
            .unwrap();
        }
        for (name, text) in GeneratorInput::new(unit, &quadlet, true).files {
            writeln!(output, "{name}:").unwrap();
            output.extend(text.lines().map(|line| format!("    {line}\n")));
        }
        output
    }
}
