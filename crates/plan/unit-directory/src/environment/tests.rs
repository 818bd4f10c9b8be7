//! Plays `tests/environment`: the variables of the set `shop`. Each deployment succeeds at once.
//!
//! | line | effect |
//! |---|---|
//! | `PATH: LINE; LINE`, `rm PREFIX` | writes a file of the directory; removes files |
//! | `apply [PATH] [OPTION]...` | applies the directory, which is at `PATH` |
//! | `store NAME LINE; LINE` | stores a credential outside of any set |
//! | `set [--credential=NAME] NAME=VALUE... -NAME...` | sets and removes variables |
//! | `undo` | returns to the previous deployment |
//! | `failed JOB`, `state UNIT` | lets the last deployment fail, which leaves its job loaded; prints a desired state |
//! | `list`, `show CREDENTIAL` | prints the variables; the text of a credential |

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::sync::Arc;

use api_types::v2::{ApplyRequest, Credential, VariablesRequest};
use api_types::warning::{Warning, plain_verdict};
use deployment_plan::{Effect, Origin, Request};
use model::deployment::CredentialAction;
use model::{Cluster, DesiredState, FileRecord, Phase, RecordChange, UnitRecord};

use super::Environment;
use crate::{
    Found, KnownCredentials, Plan, Refusal, SourceFile, Surroundings, UnitDirectory,
    translate_quadlets,
};

const SET: &str = "shop";

#[test]
fn scenarios() {
    testkit::scenario::play("tests/environment", || {
        let mut player = Player::default();
        move |line| {
            player
                .play(line)
                .unwrap_or_else(|it| format!("refused: {it}\n"))
        }
    });
}

#[derive(Default)]
struct Player {
    files: BTreeMap<String, String>,
    cluster: Cluster,
    latest: BTreeMap<String, Credential>,
    /// The values of all credentials. The index is the version.
    values: Vec<Vec<u8>>,
}

impl Player {
    fn play(&mut self, line: &str) -> Result<String, Refusal> {
        match Vec::from_iter(line.split(' ')).as_slice() {
            ["apply", options @ ..] => return self.apply(options),
            ["set", words @ ..] => return self.edit(words),
            ["undo"] => return self.undo(),
            ["failed", job] => {
                let mut record = self.cluster.sets[SET].clone();
                record.deployments[0].phase = Phase::Failed;
                self.cluster
                    .apply(RecordChange::Set(SET.into(), Some(record)));
                let name = unitfile::UnitName::parse(job).unwrap();
                let mut unit =
                    UnitRecord::new(self.cluster.units[&name].hash, DesiredState::Loaded);
                unit.set = Some(SET.into());
                self.cluster.apply(RecordChange::Unit(name, Some(unit)));
            }
            ["state", unit] => return Ok(format!("{:?}\n", self.cluster.units[*unit].desired)),
            ["list"] => {
                let variables = self.environment().variables().unwrap().into_iter();
                return Ok(String::from_iter(variables.map(|it| {
                    let mark = if it.overridden { " (overridden)" } else { "" };
                    format!("{} in {}{mark}\n", it.name, it.credential)
                })));
            }
            ["show", name] => {
                let text = String::from_utf8_lossy(self.value(&self.latest[*name].version));
                return Ok(text.trim_end().replace('\n', "; ") + "\n");
            }
            ["store", name, text @ ..] => {
                let version = self.version(text.join(" ").replace("; ", "\n").as_bytes());
                self.store(name, &version, "");
            }
            ["rm", prefix] => self.files.retain(|path, _| !path.starts_with(prefix)),
            _ => {
                let (path, text) = line.split_once(':').unwrap();
                let text = text.trim().replace("; ", "\n") + "\n";
                self.files.insert(path.to_owned(), text);
            }
        }
        Ok(String::new())
    }

    fn apply(&mut self, options: &[&str]) -> Result<String, Refusal> {
        let mut files = Vec::from_iter(self.files.iter().map(|(path, text)| SourceFile {
            content: text.clone().into_bytes(),
            ..SourceFile::new(path.into()).unwrap()
        }));
        let around = Surroundings {
            look: &|_| Found::Missing,
            is_used: &|_| false,
            present: &BTreeMap::new(),
            outside: &BTreeMap::new(),
        };
        translate_quadlets(&mut files, &around);
        let path = options.iter().find(|option| option.starts_with('/'));
        let request = ApplyRequest {
            files: files.into_iter().map(Into::into).collect(),
            prune: options.contains(&"--prune"),
            take_over: options.contains(&"--take-over"),
            keep_credentials: options.contains(&"--keep-credentials"),
            directory: path.unwrap_or(&"/first").to_string(),
            ..ApplyRequest::default()
        };
        let directory = &mut UnitDirectory::from_request(&request.files)?;
        let mut environment = self.environment();
        let mut warnings = environment.keep_overrides(directory, &request, &self.cluster)?;
        self.read(&mut environment);
        let copy = ("alice", request.directory.as_str());
        warnings.extend(environment.stale_values(directory, copy, &self.cluster));
        let mut known = self.known();
        known.versions = Some(self.versions(directory.credentials.clone()));
        let plan = Plan::apply(
            SET,
            directory,
            &request,
            self.origin(),
            &self.cluster,
            &known,
        )?;
        environment.add_values_of(directory);
        warnings.extend(environment.lost_variables(&plan.deployment));
        Ok(self.deploy(plan, warnings))
    }

    fn edit(&mut self, words: &[&str]) -> Result<String, Refusal> {
        let mut request = VariablesRequest::default();
        for word in words {
            match word.split_once('=') {
                Some(("--credential", name)) => request.credential = name.to_owned(),
                Some((name, value)) => {
                    let value = value.replace("\\n", "\n");
                    request.values.insert(name.to_owned(), value);
                }
                None => request.remove.extend([word[1..].to_owned()]),
            }
        }
        let environment = self.environment();
        let edit = environment.edit(&request, &self.cluster)?;
        let versions = self.versions(edit.values());
        let plan =
            environment.plan(edit, &versions, self.origin(), &self.cluster, &self.known())?;
        Ok(self.deploy(plan, Vec::new()))
    }

    fn undo(&mut self) -> Result<String, Refusal> {
        let mut request = Request::undo(&self.cluster, SET, None, &[], self.origin()).unwrap();
        let mut environment = self.environment();
        environment.want_values_of(&request);
        self.read(&mut environment);
        environment.return_adopted(&mut request);
        let mut plan = Plan::undo(request, false, &self.cluster, &self.known())?;
        plan.findings.clear();
        let warnings = environment.lost_variables(&plan.deployment);
        Ok(self.deploy(plan, warnings))
    }

    /// Records a deployment as succeeded. Returns the warnings, and the units with a new version.
    fn deploy(&mut self, plan: Plan, mut warnings: Vec<Warning>) -> String {
        warnings.extend(plain_verdict(&plan.findings).unwrap());
        let mut printed = String::from_iter(warnings.iter().map(|it| format!("{it}\n")));
        let mut plan = plan.deployment;
        let changed = plan.content.units.iter().filter(|it| it.has_new_version());
        let changed = Vec::from_iter(changed.map(|unit| unit.name.as_str()));
        printed += &format!("updated: [{}]\n", changed.join(" "));
        for unit in plan
            .content
            .units
            .iter()
            .filter(|it| it.exists_afterwards())
        {
            let file = plan.files[&unit.hash].clone();
            let stored = FileRecord { file, revision: 1 };
            self.cluster
                .apply(RecordChange::File(unit.hash, Some(stored)));
            let mut record = UnitRecord::new(unit.hash, unit.desired());
            record.set = Some(plan.set.clone());
            self.cluster
                .apply(RecordChange::Unit(unit.name.clone(), Some(record)));
        }
        for credential in &plan.content.credentials {
            match credential.action {
                CredentialAction::Set => self.store(&credential.name, &credential.version, SET),
                CredentialAction::Delete => printed += &format!("pruned: {}\n", credential.name),
                CredentialAction::Unchanged => {}
            }
        }
        if plan.effect == Effect::Record {
            let part = (Arc::clone(&plan.deployment.id), 0);
            self.cluster.apply(RecordChange::DeploymentPart(
                part,
                Some(Arc::new(plan.content)),
            ));
            (plan.deployment.parts, plan.deployment.phase) = (1, Phase::Succeeded);
            let mut record = self.cluster.sets.get(SET).cloned().unwrap_or_default();
            record.push(plan.deployment);
            self.cluster
                .apply(RecordChange::Set(SET.into(), Some(record)));
        }
        printed
    }

    fn origin(&self) -> Origin {
        let count = self.cluster.sets.get(SET).map(|it| it.deployments.len());
        Origin {
            id: count.unwrap_or(0).to_string().into(),
            author: "alice".into(),
            ..Origin::default()
        }
    }

    fn known(&self) -> KnownCredentials {
        KnownCredentials::new(self.latest.values().cloned().collect())
    }

    fn environment(&self) -> Environment {
        let mut environment = Environment::new(&self.cluster, SET, &self.known());
        self.read(&mut environment);
        environment
    }

    fn read(&self, environment: &mut Environment) {
        for (name, version) in environment.take_wanted() {
            environment.add_value(&name, &version, self.value(&version));
        }
    }

    fn value(&self, version: &str) -> &[u8] {
        &self.values[version.parse::<usize>().unwrap()]
    }

    fn version(&mut self, value: &[u8]) -> String {
        self.values.push(value.to_vec());
        let first = self.values.iter().position(|known| known == value);
        first.unwrap().to_string()
    }

    fn versions(
        &mut self,
        values: impl IntoIterator<Item = (String, Vec<u8>)>,
    ) -> BTreeMap<String, String> {
        let values = values.into_iter();
        values.map(|(name, it)| (name, self.version(&it))).collect()
    }

    fn store(&mut self, name: &str, version: &str, set: &str) {
        let credential = Credential {
            name: name.to_owned(),
            version: version.to_owned(),
            set: set.to_owned(),
            ..Credential::default()
        };
        self.latest.insert(name.to_owned(), credential);
    }
}
