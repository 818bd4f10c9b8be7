//! The directory of a set: what `fleetctl apply` would send.

use std::collections::BTreeMap;
use std::sync::Arc;

use deployment_plan::DesiredUnit;
use model::credentials::with_credential_versions;
use model::deployment::{CredentialAction, DeployedCredential};
use model::requirements::{instance_file, instances};
use model::{DesiredState, Kind};
use unitfile::{UnitFile, UnitName, UnitOption};

use test_cluster::unit;

/// The versions of credentials by name.
pub(super) type Credentials = BTreeMap<String, String>;

#[derive(Default)]
pub(super) struct Directory {
    /// The file of an instance is a drop-in of its template.
    files: BTreeMap<UnitName, Vec<UnitOption>>,
    credentials: Credentials,
}

impl Directory {
    pub(super) fn write(&mut self, name: &str, options: &[&str]) {
        let options = options.iter().map(|pair| option(pair));
        self.files.insert(unit(name), options.collect());
    }

    pub(super) fn write_credential(&mut self, name: &str, version: &str) {
        self.credentials.insert(name.to_owned(), version.to_owned());
    }

    pub(super) fn remove(&mut self, name: &str) {
        assert!(self.files.remove(name).is_some() || self.credentials.remove(name).is_some());
    }

    pub(super) fn units(&self) -> BTreeMap<UnitName, DesiredUnit> {
        let mut units = BTreeMap::new();
        let mut add = |name: UnitName, options: Vec<UnitOption>, state| {
            let file = UnitFile::from_options(options).unwrap();
            let file = Arc::new(with_credential_versions(&file, &self.credentials));
            let state = Some(state);
            units.insert(name, DesiredUnit { file, state });
        };
        for (name, options) in &self.files {
            if name.is_template() {
                add(name.clone(), options.clone(), DesiredState::Inactive);
                let template = UnitFile::from_options(options.clone()).unwrap();
                for number in 1..=instances(&template).unwrap_or(0) {
                    let name = unit(&name.as_str().replace('@', &format!("@{number}")));
                    let mut options = instance_file(&template).options().to_vec();
                    options.extend(self.files.get(&name).into_iter().flatten().cloned());
                    add(name, options, DesiredState::Launched);
                }
            } else if name.instance().is_none() {
                add(name.clone(), options.clone(), DesiredState::Launched);
            }
        }
        let kinds = units.iter().map(|(name, unit)| Kind::of(name, &unit.file));
        let activated: Vec<_> = kinds
            .filter_map(|it| it.activated_unit().cloned())
            .collect();
        for name in activated {
            units.get_mut(&name).unwrap().state = Some(DesiredState::Loaded);
        }
        units
    }

    pub(super) fn credential_names(&self) -> Vec<String> {
        self.credentials.keys().cloned().collect()
    }

    /// Compares the credentials with the `latest` ones of the cluster.
    pub(super) fn credentials(&self, latest: &Credentials, prune: bool) -> Vec<DeployedCredential> {
        let mut all = latest.clone();
        all.extend(self.credentials.clone());
        let compare = |(name, version): (String, String)| DeployedCredential {
            action: match self.credentials.get(&name) {
                None if prune => CredentialAction::Delete,
                None => CredentialAction::Unchanged,
                own if own == latest.get(&name) => CredentialAction::Unchanged,
                Some(_) => CredentialAction::Set,
            },
            is_first: !latest.contains_key(&name),
            name,
            version,
            size: 1,
        };
        all.into_iter().map(compare).collect()
    }
}

fn option(pair: &str) -> UnitOption {
    let (name, value) = pair.split_once('=').unwrap();
    let section = match name {
        "After" | "Before" | "Requires" | "BindsTo" => "Unit",
        "Type" | "ExecStart" | "LoadCredential" | "RemainAfterExit" => "Service",
        "V" | "Fails" | "Lock" | "Takes" | "Role" => "Service",
        _ => "X-Fleet",
    };
    UnitOption {
        section: section.into(),
        name: name.into(),
        value: value.into(),
    }
}
