//! The metrics of the volumes that units use.

use api_types::v2::{Volume, VolumeState};

use super::Page;

pub(super) fn write(volumes: &[Volume], page: &Page) {
    let in_use = || {
        volumes
            .iter()
            .filter(|volume| volume.state == VolumeState::InUse && volume.is_managed())
    };
    let gauges = |name, help, value: fn(&Volume) -> Option<f64>| {
        let rows = in_use()
            .filter_map(|volume| Some(([&*volume.name, volume.units.first()?], value(volume)?)));
        page.gauges(name, help, &["volume", "unit"], rows);
    };
    gauges(
        "fleet_volume_problems",
        "Faults that lower the protection of a volume, as fleetctl why lists them",
        |volume| Some(volume.problems.len() as f64),
    );
    gauges(
        "fleet_volume_last_backup_timestamp_seconds",
        "Unix time of the latest backup of a volume",
        |volume| volume.backup_time.map(|time| time as f64),
    );
    gauges(
        "fleet_volume_last_verify_timestamp_seconds",
        "Unix time at which the latest backup of a volume was last read back",
        |volume| volume.verify_time.map(|time| time as f64),
    );
    gauges(
        "fleet_volume_survives_machine",
        "1 if the units of a replicated volume would continue without its machine",
        |volume| volume.is_replicated().then(|| volume.survives.into()),
    );
    gauges(
        "fleet_volume_protection",
        "What remains of a volume without its machine: 0 nothing, 1 a backup, 2 a replica, 3 a failover",
        |volume| volume.protection.known().map(|level| (level as u8).into()),
    );
    let ages = in_use().flat_map(|volume| {
        let replicas = volume.replicas.iter();
        replicas.filter_map(|replica| {
            Some((
                [&*volume.name, &replica.machine_id],
                replica.age_seconds? as f64,
            ))
        })
    });
    page.gauges(
        "fleet_volume_replica_age_seconds",
        "Time for which a replica may lack writes",
        &["volume", "machine"],
        ages,
    );
}
