//! Plays `tests/namespaces`: directories that are deployed as several sets and in namespaces.
//!
//! | line | effect |
//! |---|---|
//! | `PATH: LINE; LINE` | writes a file of the directory |
//! | `rm PREFIX` | removes files |
//! | `apply SET [NAMESPACE] [--prune] [--allow-shared]` | prints refusals and warnings, or stores the units |
//! | `twice PATH: LINE; LINE` | applies one file as production and as staging, and forgets both |
//! | `show UNIT`, `written UNIT` | prints the stored file; the file as `cat` shows it |
//! | `networks UNIT` | prints the networks that podman's generator gets |

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;

use api_types::v2::ApplyRequest;
use api_types::warning::plain_verdict;
use deployment_plan::Origin;
use model::namespace::as_written;
use model::{Cluster, FileRecord, Namespace, RecordChange, UnitRecord};
use quadlet::{GeneratorInput, Quadlet};
use unitfile::{UnitFile, UnitName};

use crate::{
    Found, KnownCredentials, Plan, PresentUnit, Refusal, SourceFile, Surroundings, UnitDirectory,
    translate_quadlets,
};

#[test]
fn scenarios() {
    testkit::scenario::play("tests/namespaces", || {
        let mut player = Player::default();
        move |line| player.play(line)
    });
}

#[derive(Default, Clone)]
struct Player {
    files: BTreeMap<String, String>,
    cluster: Cluster,
}

impl Player {
    fn play(&mut self, line: &str) -> String {
        let one_line = |file: &UnitFile| file.to_string().replace("\n\n", "\n").replace('\n', "; ");
        match Vec::from_iter(line.split(' ')).as_slice() {
            ["apply", set, options @ ..] => match self.apply(set, options) {
                Ok(warnings) => {
                    return warnings.into_iter().map(|warning| warning + "\n").collect();
                }
                Err(refusal) => return format!("refused: {refusal}\n"),
            },
            ["twice", file @ ..] => {
                let mut copy = self.clone();
                copy.play(&file.join(" "));
                copy.apply("app", &[]).unwrap();
                return copy.play("apply app staging");
            }
            ["show", unit] => return one_line(self.file(unit)).trim_end().to_owned() + "\n",
            ["written", unit] => {
                return one_line(&as_written(self.file(unit))).trim_end().to_owned() + "\n";
            }
            ["networks", unit] => {
                let quadlet = Quadlet::of(self.file(unit)).unwrap();
                let input = GeneratorInput::new(&unit.parse().unwrap(), &quadlet, false);
                let lines = input.files.values().flat_map(|text| text.lines());
                let networks = lines.filter(|line| line.starts_with("Network"));
                return networks.flat_map(|line| [line, "\n"]).collect();
            }
            ["rm", prefix] => self.files.retain(|path, _| !path.starts_with(prefix)),
            _ => {
                let (path, text) = line.split_once(':').unwrap();
                let text = text.trim().replace("; ", "\n");
                self.files.insert(path.to_owned(), text);
            }
        }
        String::new()
    }

    fn file(&self, unit: &str) -> &UnitFile {
        &self.cluster.files[&self.cluster.units[unit].hash].file
    }

    /// The units that are in no namespace.
    fn plain_units(&self) -> BTreeMap<UnitName, PresentUnit> {
        let units = self.cluster.units.keys().map(|name| {
            let (file, machine) = (self.file(name.as_str()).clone(), None);
            (name.clone(), PresentUnit { file, machine })
        });
        units
            .filter(|(_, unit)| Namespace::of(&unit.file).is_none())
            .collect()
    }

    fn apply(&mut self, set: &str, options: &[&str]) -> Result<Vec<String>, Refusal> {
        let mut files = Vec::from_iter(self.files.iter().map(|(path, text)| SourceFile {
            content: text.clone().into_bytes(),
            ..SourceFile::new(path.into()).unwrap()
        }));
        let around = Surroundings {
            look: &|_| Found::Missing,
            is_used: &|_| false,
            present: &BTreeMap::new(),
            outside: &self.plain_units(),
        };
        let problems = translate_quadlets(&mut files, &around).problems;
        if let Some(problem) = problems.iter().find(|problem| problem.error) {
            return Err(Refusal::new(&problem.message));
        }
        let request = ApplyRequest {
            files: files.into_iter().map(Into::into).collect(),
            namespace: options.first().and_then(|option| option.parse().ok()),
            prune: options.contains(&"--prune"),
            allow_shared: options.contains(&"--allow-shared"),
            ..ApplyRequest::default()
        };
        let set = request
            .namespace
            .as_ref()
            .map_or(set.to_owned(), |namespace| namespace.qualify(set));
        let cluster = &mut self.cluster;
        let directory = UnitDirectory::from_request(&request.files)?;
        let directory = &mut directory.in_namespace(&request, &set, cluster)?;
        let (origin, credentials) = (Origin::default(), &KnownCredentials::default());
        let plan = Plan::apply(&set, directory, &request, origin, cluster, credentials)?;
        let warnings = plain_verdict(&plan.findings).map_err(Refusal::new)?;
        let plan = plan.deployment;
        for unit in plan
            .content
            .units
            .iter()
            .filter(|unit| unit.exists_afterwards())
        {
            let file = plan.files[&unit.hash].clone();
            let stored = FileRecord { file, revision: 1 };
            cluster.apply(RecordChange::File(unit.hash, Some(stored)));
            let mut record = UnitRecord::new(unit.hash, unit.desired());
            record.set = Some(plan.set.clone());
            cluster.apply(RecordChange::Unit(unit.name.clone(), Some(record)));
        }
        Ok(warnings.into_iter().map(|warning| warning.line).collect())
    }
}
