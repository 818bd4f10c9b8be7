//! Plays the scenarios: the lines of a Compose file, `convert`, `----`, and the files that result.
//!
//! `> PATH: LINE` adds a line to another file of the project. `UPDATE=1 cargo test -p compose` rewrites
//! the output.

mod schema;
mod syntax;

use std::collections::BTreeMap;

use compose::{Entry, Output, Project, convert};

#[derive(Default)]
struct Files(BTreeMap<String, String>);

impl Project for Files {
    fn directory(&self) -> String {
        "/home/alice/shop".to_owned()
    }

    fn read(&self, path: &str) -> Result<String, String> {
        let text = self.0.get(path.trim_start_matches("./")).cloned();
        text.ok_or_else(|| "no such file".to_owned())
    }

    fn entry(&self, path: &str) -> Entry {
        let directory = format!("{}/", path.trim_start_matches("./"));
        match self.read(path) {
            Ok(_) => Entry::File,
            Err(_) if self.0.keys().any(|it| it.starts_with(&directory)) => Entry::Directory,
            Err(_) => Entry::Nothing,
        }
    }

    fn is_public_text(&self, path: &str) -> bool {
        let mut below = self
            .0
            .keys()
            .filter(|it| it.starts_with(&format!("{path}/")));
        below.all(|it| it.ends_with(".conf"))
    }

    fn uses_front(&self) -> bool {
        self.0.contains_key("--front")
    }

    fn variable(&self, name: &str) -> Option<String> {
        (name == "HOME").then(|| "/home/alice".to_owned())
    }
}

fn describe(text: &str, files: &Files) -> String {
    let conversion = match convert(text, "shop", files) {
        Ok(conversion) => conversion,
        Err(problem) => return format!("error {problem}\n"),
    };
    let files = conversion.files.iter().map(|(path, output)| match output {
        Output::Text(text) => format!("== {path}\n{}\n", text.trim_end().replace("\n\n", "\n")),
        Output::Directory => format!("== {path} is a directory\n"),
        Output::Copy(source) => format!("== {path} is a copy of {source}\n"),
    });
    let problems = conversion.problems.iter().map(|it| format!("line {it}\n"));
    let notes = conversion.notes.iter().map(|it| format!("note {it}\n"));
    files.chain(problems).chain(notes).collect()
}

#[test]
fn conversions_match_scenarios() {
    testkit::scenario::play("tests/scenarios", || {
        let mut files = Files::default();
        move |line: &str| {
            let (path, line) = match line.strip_prefix("> ").and_then(|it| it.split_once(": ")) {
                Some(other) => other,
                None if line == "convert" => {
                    let text = files.0.remove("compose.yaml").unwrap_or_default();
                    return describe(&text, &std::mem::take(&mut files));
                }
                None => ("compose.yaml", line.trim_start_matches('|')),
            };
            files
                .0
                .entry(path.to_owned())
                .or_default()
                .extend([line, "\n"]);
            String::new()
        }
    });
}
