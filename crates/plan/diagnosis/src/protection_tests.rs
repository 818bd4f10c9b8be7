//! Plays the scenarios in `tests/protection`, with the lines of [`TestCluster`] and these:
//!
//! - `backup UNIT MACHINE`, `last-user MACHINE VOLUME UNIT`, `no-room MACHINE` and `gone VOLUME` write
//!   what machines report,
//! - `damaged UNIT` records a failure of `restic check`,
//! - `protection` prints the volumes, and the verdict of `cluster status` for three voters,
//! - `without MACHINE...` prints what their loss would cost.

#![allow(clippy::unwrap_used)]

use api_types::v2::{ClusterStatus, Member, StoreRole};
use model::volume::{BackupRecord, Inventory, VolumeChange, VolumeRecord};
use scheduler::Explainer;
use test_cluster::{TestCluster, machine_id, unit};

#[test]
fn protection_matches_scenarios() {
    testkit::scenario::play("tests/protection", || {
        let mut test = TestCluster::default();
        move |text: &str| line(&mut test, text)
    });
}

fn line(test: &mut TestCluster, line: &str) -> String {
    let (status, mut lines) = (status(test), Vec::new());
    let (volumes, records) = (status.volumes_at_risk.iter(), &mut test.cluster.volumes);
    match Vec::from_iter(line.split_whitespace())[..] {
        ["backup", name, machine] => {
            let record = BackupRecord {
                backup: model::volume::BackupJob {
                    time: 1,
                    ..Default::default()
                },
                machines: vec![machine_id(machine)],
                ..BackupRecord::default()
            };
            records.apply(VolumeChange::Backup(unit(name), Some(record)));
        }
        ["damaged", name] => {
            let mut record = records.backups[&unit(name)].clone();
            record.check.damage = Some("a pack is missing".to_owned());
            records.apply(VolumeChange::Backup(unit(name), Some(record)));
        }
        ["last-user", machine, volume, name] => {
            let mut inventory = records
                .inventories
                .get(machine)
                .cloned()
                .unwrap_or_default();
            inventory
                .volumes
                .entry(volume.parse().unwrap())
                .or_default()
                .unit = Some(unit(name));
            records.apply(VolumeChange::Inventory(
                machine_id(machine),
                Some(inventory),
            ));
        }
        ["no-room", machine] => {
            let inventory = Inventory {
                room: Some(1 << 20),
                ..records.inventories[machine].clone()
            };
            records.apply(VolumeChange::Inventory(
                machine_id(machine),
                Some(inventory),
            ));
        }
        ["gone", volume] => {
            let name = volume.parse().unwrap();
            let record = VolumeRecord {
                lost: true,
                ..records.managed(&name).unwrap().clone()
            };
            records.apply(VolumeChange::Volume(name, Some(record)));
        }
        ["protection"] => {
            for it in volumes {
                let state = it.describe_state(str::to_owned, |it| it.to_string());
                let copies = if it.is_only_copy() { ", only copy" } else { "" };
                lines.push(format!(
                    "{} ({state}{copies}): {} {}",
                    it.name,
                    it.protection,
                    it.successors.join(" ")
                ));
                lines.extend(it.problems.iter().map(|it| format!("  problem: {it}")));
                lines.extend(it.limits.iter().map(|it| format!("  limit: {it}")));
            }
            lines.extend(
                Some(crate::status::verdict(&status, str::to_owned))
                    .filter(|it| it.contains("may fail")),
            );
        }
        ["without", ref machines @ ..] => {
            let losses = volumes.filter_map(|it| it.describe_loss(machines));
            lines.extend(
                losses
                    .chain(crate::status::outage_without(&status, machines))
                    .map(|it| format!("{line}: {it}")),
            );
        }
        _ => return test.line(line),
    }
    lines
        .iter()
        .map(|it| it.trim_end().to_owned() + "\n")
        .collect()
}

fn status(test: &TestCluster) -> ClusterStatus {
    let voter = |id: &str| Member {
        machine_id: id.to_owned(),
        store_role: Some(StoreRole::Voter),
        online: Some(test.cluster.machines.contains_key(id)),
        ..Member::default()
    };
    ClusterStatus {
        members: ["ma", "mb", "mc"].map(voter).into(),
        writable: true,
        volumes_at_risk: crate::volumes(
            &test.cluster,
            &mut Explainer::new(&test.cluster, &test.context),
            test.context.now,
        ),
        ..ClusterStatus::default()
    }
}
