//! Plays the scenarios. `FILE| TEXT` adds a line to a file of the project, `convert OPTION...` prints
//! the result in short, `show FILE` prints one of its files, and `grep A|B FILE` some lines. `new`
//! begins another project.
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
        self.project.contains_key(path) || !self.list(path).is_empty()
    }

    fn list(&self, path: &str) -> Vec<String> {
        let prefix = format!("{path}/");
        let inside = self
            .project
            .keys()
            .filter_map(|it| it.strip_prefix(prefix.trim_start_matches('/')));
        let names = BTreeSet::from_iter(inside.filter_map(|it| it.split('/').next()));
        names.into_iter().map(str::to_owned).collect()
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
            "new" => {
                *self = Scenario::default();
                String::new()
            }
            "grep" => {
                let (part, file) = rest.split_once(' ').unwrap();
                let lines = self.written[file]
                    .lines()
                    .filter(|line| part.split('|').any(|it| line.contains(it)));
                lines.flat_map(|line| [line, "\n"]).collect()
            }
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
        let values = |name| {
            Vec::from_iter(
                words
                    .split(' ')
                    .filter_map(|it| it.strip_prefix(name))
                    .map(str::to_owned),
            )
        };
        let options = Options {
            name: "shop".to_owned(),
            project_path: "../..".to_owned(),
            units_path: Some("deploy/shop".to_owned()),
            engine: "podman".to_owned(),
            domains: Vec::from_iter(value("domain=").and_then(Domain::parse)),
            uploads: values("uploads="),
            assets: values("assets="),
            dockerfile: value("dockerfile").map_or(Dockerfile::IfPresent, |_| Dockerfile::Write),
            build_arguments: values("arg="),
            build_secrets: values("secret="),
            earlier: Earlier {
                units: value("again")
                    .map(|_| self.written.clone())
                    .unwrap_or_default(),
                has_written_dockerfile: false,
            },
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
