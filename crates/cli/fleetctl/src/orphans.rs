//! Units that machines run although the cluster's records do not have them.

use std::collections::BTreeMap;

use api_types::v1;
use api_types::v2::Orphan;
use client::Client;
use model::DesiredState;
use terminal::format;

use crate::transfer::ImportCandidate;

/// Describes the selected orphans and what to do about them. `None` if there are none.
pub(crate) async fn find(client: &Client, is_selected: impl Fn(&str) -> bool) -> Option<String> {
    // a server without API v2 does not list orphans
    let orphans = client.orphans().await.ok()?;
    let mut machines_by_unit: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for orphan in orphans.iter().filter(|orphan| is_selected(&orphan.name)) {
        let machines = machines_by_unit.entry(&orphan.name).or_default();
        machines.push(format::short_machine(&orphan.machine_id));
    }
    if machines_by_unit.is_empty() {
        return None;
    }
    let units: Vec<String> = machines_by_unit
        .iter()
        .map(|(unit, machines)| format!("{unit} on {}", machines.join(", ")))
        .collect();
    Some(format!(
        "Orphaned units are on machines although the cluster's store does not have them: {}.\n\
         \"fleetctl import --from-machines\" writes them back to the store, \
         \"fleetctl destroy\" stops and removes them.",
        units.join("; ")
    ))
}

/// The orphans as units to import. If several machines have a unit, a launched one is preferred.
pub(crate) fn import_candidates(orphans: Vec<Orphan>) -> Vec<ImportCandidate> {
    let mut units: BTreeMap<String, v1::Unit> = BTreeMap::new();
    for orphan in orphans {
        let other = units.get(&orphan.name);
        let other_is_launched =
            other.is_some_and(|other| other.desired_state == DesiredState::Launched.as_str());
        if other_is_launched && orphan.desired_state != DesiredState::Launched {
            continue;
        }
        let unit = v1::Unit {
            name: orphan.name.clone(),
            desired_state: orphan.desired_state.to_string(),
            machine_id: orphan.machine_id,
            options: orphan.options,
            ..v1::Unit::default()
        };
        units.insert(orphan.name, unit);
    }
    units.values().map(ImportCandidate::from_machine).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use unitfile::UnitFile;

    use super::*;

    #[test]
    fn an_orphan_with_a_credential_keeps_its_unit_file() {
        let text = b"[Service]\nLoadCredential=key\n[X-Fleet]\nCredentialVersion=key:1\n";
        let file = UnitFile::parse(text).unwrap();
        let orphan = Orphan {
            name: "a.service".to_owned(),
            machine_id: "m1".to_owned(),
            desired_state: DesiredState::Launched.into(),
            options: client::unit_options(&file),
        };
        let imported = import_candidates(vec![orphan]).remove(0).unit.unwrap();
        assert_eq!(imported.file.hash(), file.hash());
    }
}
