//! Plays the files in `tests/scenarios`.
//!
//! | line | effect |
//! |---|---|
//! | `unit NAME SET SECTION.OPTION=VALUE...` | adds a unit that runs on `m1`; the set `-` is none |
//! | `deployed` | records the present units as the last successful deployment |
//! | `stop NAME`, `destroy NAME`, `prune NAME` | as the commands, and as `apply --prune` |
//! | `is NAME ACTIVITY REASON` | sets what a unit does |
//! | `visit STATUS` | sets what visitors of all domains get |
//! | `log SERVICE LINE` | adds to the journal of a service |
//! | `volume NAME UNIT IMAGE FREE_MIB` | adds a replicated volume |
//! | `resolve NAME`, `service NAME` | prints the meaning for a command that takes an application, or one service |
//! | `status NAME` | prints the verdict and the causes |
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;

use api_types::v2::{Deployment, DomainStatus, UnitSummary};
use serde_json::{Value, from_value, json};
use unitfile::{UnitFile, UnitName};

use crate::{Catalog, Facts, Lists, Target, Unclear};

#[derive(Default)]
struct Player {
    files: BTreeMap<UnitName, UnitFile>,
    /// For each unit, the fields of its summary and of its status.
    units: BTreeMap<String, Value>,
    deployment: Option<Deployment>,
    visit: Option<u16>,
    logs: BTreeMap<UnitName, Vec<String>>,
    volumes: Vec<Value>,
    disks: Vec<Value>,
}

impl Player {
    fn play(&mut self, line: &str) -> String {
        match Vec::from_iter(line.split(' '))[..] {
            ["resolve", name] => return meaning(name, self.catalog().resolve(name, None)),
            ["service", name] => {
                let found = self.catalog().resolve_service(name, None, |_| true);
                return meaning(name, found);
            }
            ["status", name] => return self.status(name),
            ["unit", name, set, ref options @ ..] => self.add(name, set, options),
            ["deployed"] => {
                let units = Vec::from_iter(self.units.values().cloned());
                let deployment = json!({"number": 1, "state": "succeeded", "units": units});
                self.deployment = from_value(deployment).unwrap();
            }
            ["stop", name] => {
                let unit = self.units.get_mut(name).unwrap();
                (unit["desiredState"], unit["running"]) = (json!("loaded"), json!(false));
                unit["states"][0]["activity"] = json!("stopped");
            }
            ["prune", name] => {
                self.units.get_mut(name).unwrap()["action"] = json!("remove");
                self.play("deployed");
                self.units.remove(name);
            }
            ["destroy", name] => _ = self.units.remove(name).unwrap(),
            ["is", name, activity, ref reason @ ..] => {
                let state = &mut self.units.get_mut(name).unwrap()["states"][0];
                (state["activity"], state["ending"]) = (json!(activity), json!(reason.join(" ")));
            }
            ["visit", status] => self.visit = status.parse().ok(),
            ["log", service, ref words @ ..] => {
                let log = self.logs.entry(UnitName::parse(service).unwrap());
                log.or_default().push(words.join(" "));
            }
            ["volume", name, unit, image, free] => {
                let space = json!({"freeBytes": free.parse::<u64>().unwrap() << 20});
                let volume =
                    json!({"name": name, "units": [unit], "machineID": "m1", "state": "in-use"});
                self.volumes.push(volume);
                let disk = json!({"path": name, "volume": image, "current": space});
                self.disks.push(disk);
            }
            _ => panic!("unknown line: {line}"),
        }
        String::new()
    }

    fn add(&mut self, name: &str, set: &str, options: &[&str]) {
        let lines = options.iter().map(|option| {
            let (section, line) = option.split_once('.').unwrap();
            format!("[{section}]\n{line}\n")
        });
        let file = UnitFile::parse(String::from_iter(lines).as_bytes()).unwrap();
        self.files.insert(UnitName::parse(name).unwrap(), file);
        let unit = json!({
            "name": name, "set": set.trim_matches('-'), "machineID": "m1",
            "desiredState": "launched", "running": true,
            "states": [{"machineID": "m1", "activity": "running"}],
        });
        self.units.insert(name.to_owned(), unit);
    }

    fn catalog(&self) -> Catalog {
        let summaries: Vec<UnitSummary> =
            from_value(self.units.values().cloned().collect()).unwrap();
        Catalog::new(&summaries, &self.files, [])
    }

    fn domains(&self, catalog: &Catalog) -> Vec<DomainStatus> {
        let mut domains = BTreeMap::<String, DomainStatus>::new();
        for unit in catalog.units() {
            for url in unit
                .domains
                .iter()
                .map(|it| format!("http://{}", it.host()))
            {
                let domain = domains.entry(url.clone()).or_default();
                let is_ready = self.units[unit.name.as_str()]["states"][0]["activity"] == "running";
                domain.units.insert(unit.name.to_string(), is_ready);
                domain.visit = from_value(json!({"status": self.visit.unwrap_or(200)})).unwrap();
                domain.url = url;
            }
        }
        domains.into_values().collect()
    }

    fn status(&self, name: &str) -> String {
        let catalog = self.catalog();
        let target = catalog.resolve(name, None).unwrap().unwrap();
        let front = json!({"machines": [{"machineID": "m1"}], "domains": self.domains(&catalog)});
        let lists = Lists {
            catalog,
            statuses: from_value(json!(self.units)).unwrap(),
            front: from_value(front).unwrap(),
            volumes: from_value(json!(self.volumes)).unwrap(),
            load: from_value(json!({"machines": [{"machineID": "m1", "disks": self.disks}]}))
                .unwrap(),
            now: 1_000_000,
            ..Lists::default()
        };
        let status = Facts {
            deployment: self.deployment.clone(),
            last_success: self.deployment.clone(),
            logs: self.logs.clone(),
            ..Facts::new(&lists, target)
        }
        .judge();
        let mut lines = vec![format!("{}: {}", status.name, status.state.as_str())];
        for cause in status.causes {
            lines.push(format!("  {}", cause.message));
            lines.extend(
                cause
                    .log
                    .map(|it| format!("    {}: {}", it.process, it.line)),
            );
            lines.push(format!("    {}", cause.remedy));
        }
        lines.extend(status.notes.iter().map(|note| format!("  note: {note}")));
        lines.join("\n") + "\n"
    }
}

fn meaning(name: &str, found: Result<Option<Target>, Unclear>) -> String {
    match found {
        Ok(Some(target)) => match target.set() {
            Some(set) => format!("{name}: the set {set}\n"),
            None => format!("{name}: {}\n", target.meaning.name()),
        },
        Ok(None) => format!("{name}: nothing\n"),
        Err(unclear) => format!("{unclear}\n"),
    }
}

#[test]
fn scenarios() {
    testkit::scenario::play("tests/scenarios", || {
        let mut player = Player::default();
        move |line: &str| player.play(line)
    });
}
