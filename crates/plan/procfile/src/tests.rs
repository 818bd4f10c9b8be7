//! Plays the scenarios. `FILE| TEXT` adds a line to a file of the project, `convert OPTION...` prints
//! the result in short, and `show FILE` prints one of its files.
#![allow(clippy::unwrap_used)]

use super::*;

#[derive(Default)]
struct Scenario {
    project: BTreeMap<String, String>,
    written: BTreeMap<String, String>,
}

impl Project for Scenario {
    fn read(&self, path: &str) -> Result<Option<String>, String> {
        Ok(self.project.get(path).cloned())
    }

    fn has(&self, path: &str) -> bool {
        self.project.contains_key(path)
    }

    fn new_secret(&self) -> String {
        "SECRET".to_owned()
    }
}

impl Scenario {
    fn play(&mut self, line: &str) -> String {
        let (first, rest) = line.split_once(' ').unwrap_or((line, ""));
        match first {
            "convert" => self.convert(rest),
            "show" => self.written[rest].replace("\n\n", "\n"),
            file => {
                let text = self
                    .project
                    .entry(file.strip_suffix('|').unwrap().to_owned());
                text.or_default().extend([rest, "\r\n"]);
                String::new()
            }
        }
    }

    fn convert(&mut self, words: &str) -> String {
        let value = |name| words.split(' ').find_map(|word| word.strip_prefix(name));
        let options = Options {
            name: "shop".to_owned(),
            project_path: "../..".to_owned(),
            units_path: Some("deploy/shop".to_owned()),
            engine: "podman".to_owned(),
            domains: Vec::from_iter(value("domain=").and_then(Domain::parse)),
            uploads: value("uploads=").map(str::to_owned),
            postgres: value("postgres").map(|kind| {
                if kind == "=ha" {
                    Postgres::Patroni
                } else {
                    Postgres::Volume
                }
            }),
            has_redis: value("redis").is_some(),
        };
        let result = match convert(self, options) {
            Ok(result) => result,
            Err(problem) => return format!("error: {problem}\n"),
        };
        let mut printed = Vec::from_iter(result.files.keys().cloned()).join(" ") + "\n";
        printed.extend(result.notes.iter().map(|note| format!("note: {note}\n")));
        printed.extend(result.problems.iter().map(|problem| format!("{problem}\n")));
        self.written = result.files.into_iter().chain(result.additions).collect();
        printed
    }
}

#[test]
fn scenarios() {
    testkit::scenario::play("tests/scenarios", || {
        let mut scenario = Scenario::default();
        move |line: &str| scenario.play(line)
    });
}
