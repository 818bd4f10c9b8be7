//! A store with a full disk, a store that hangs, and one that was restored from a backup.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, wait_for};

use crate::eventually::{TIMEOUT, wait_until_destroyed};
use crate::support::{
    KEY_PREFIX, SLEEP, TTL, ensure_undisturbed, etcdctl, run_story, running_units, start_jobs,
    start_test_unit, write_megabytes,
};

/// The store stops, and fleetd with it. systemd restarts fleetd until the disk has space again.
#[test]
fn fleetd_recovers_when_the_full_disk_of_its_store_has_space_again() -> Result<()> {
    run_story("odd-store-full-s", 2, Backing::EmbeddedStore, |cluster| {
        const STORE: &str = "/var/lib/fleet/store";
        let before = start_jobs(cluster, 4)?;
        let machine = cluster.machine("m1")?;
        let first = machine.main_pid("fleet.service")?;
        machine.give_small_disk(STORE, 8)?;
        wait_for("another fleetd", Duration::from_secs(20), || {
            let pid = machine.main_pid("fleet.service");
            match pid.map_err(|error| format!("{error:#}"))? {
                pid if pid != first && pid != "0" => Ok(()),
                pid => Err(format!("MainPID={pid}")),
            }
        })?;
        cluster.wait_for_members(2)?;

        wait_for("fleetd to say so", Duration::from_secs(120), || {
            let stuffed = write_megabytes(cluster, 8);
            let words = [
                "the embedded store failed",
                STORE,
                "No space left on device",
            ];
            match machine.journal("fleet.service") {
                Ok(text) if has_line_with(&text, &words) => Ok(()),
                other => Err(format!("{:?} {stuffed:?}", other.err())),
            }
        })?;
        ensure_undisturbed(cluster, &before)?;
        machine.grow_disk(STORE, 256)?;
        cluster.wait_for_members(2)?;
        start_test_unit(cluster, "last.service")?;
        ensure_undisturbed(cluster, &before)
    })
}

fn has_line_with(journal: &str, words: &[&str]) -> bool {
    journal
        .lines()
        .any(|line| words.iter().all(|word| line.contains(word)))
}

/// Revisions go backwards, and the backup lacks some running units. They keep running until they
/// are imported.
fn an_etcd_restored_from_a_backup_stops_no_unit() -> Result<()> {
    run_story("odd-restored-e", 2, Backing::Etcd, |cluster| {
        start_jobs(cluster, 4)?;
        let etcd = cluster.lab.etcd();
        etcd.stop()?;
        etcd.back_up()?;
        etcd.start()?;
        cluster.wait_for_members(2)?;

        // a machine and units that the backup does not have
        cluster.grow(3, &crate::support::fleet()?)?;
        for number in 1..=3 {
            let pinned = format!("{SLEEP}[X-Fleet]\nMachineMetadata=name=m{number}\n");
            cluster.start(&format!("late-{number}.service"), &pinned)?;
        }
        let mut before = running_units(cluster)?;
        cluster.fleetctl("destroy job@4.service")?;
        wait_until_destroyed(cluster, "job@4.service")?;
        // the leader is not the one of the backup
        etcdctl(cluster, &["del", &format!("{KEY_PREFIX}leader")])?;

        etcd.kill()?;
        etcd.restore()?;
        etcd.start()?;
        cluster.wait_for_members(3)?;
        // it was launched when the backup was made
        cluster.wait_active("job@4.service")?;
        before.remove("job@4.service");
        start_test_unit(cluster, "last.service")?;
        ensure_undisturbed(cluster, &before)?;
        cluster.fleetctl("import --from-machines")?;
        cluster.fleetctl("stop late-1.service")?;
        before.remove("late-1.service");
        ensure_undisturbed(cluster, &before)
    })
}

/// etcd accepts connections, but does not answer.
#[test]
fn the_api_answers_503_while_etcd_hangs() -> Result<()> {
    run_story("odd-etcd-hangs-e", 2, Backing::Etcd, |cluster| {
        let before = start_jobs(cluster, 2)?;
        cluster.lab.etcd().freeze()?;
        for path in ["units", "units/job@1.service", "machines", "state"] {
            let answer = get_from_api(cluster, &format!("fleet/v1/{path}"))?;
            // curl's own measurement excludes the start of the program
            let took: f64 = answer.lines().nth_back(1).unwrap_or_default().parse()?;
            ensure!(
                took < REQUEST_TIMEOUT + 1.0,
                "{path} took {took:.1} s: {answer}"
            );
            ensure!(
                answer.contains("unable to communicate with etcd") && answer.ends_with("503"),
                "{path}: {answer}"
            );
        }
        wait_for("the metrics to tell", Duration::from_secs(20), || {
            let metrics = get_from_api(cluster, "metrics").map_err(|error| format!("{error:#}"))?;
            let silence = metric(&metrics, "fleet_registry_last_contact_seconds");
            match silence {
                Some(silence) if silence > TTL.as_secs_f64() => Ok(()),
                other => Err(format!("last contact {other:?}")),
            }
        })?;
        ensure_undisturbed(cluster, &before)?;

        cluster.lab.etcd().thaw()?;
        cluster.wait_for_members(2)?;
        // etcd may list the machines before it revokes their expired leases, and the API answers
        // 503 while its machine joins again
        wait_for("a unit to start", TIMEOUT, || {
            start_test_unit(cluster, "last.service")
        })?;
        wait_for("the API to answer", TIMEOUT, || {
            let answer = get_from_api(cluster, "fleet/v1/units")?;
            ensure!(answer.ends_with("200"), "{answer}");
            Ok(())
        })?;
        let silence = metric(
            &get_from_api(cluster, "metrics")?,
            "fleet_registry_last_contact_seconds",
        );
        ensure!(
            silence.is_some_and(|silence| silence < TTL.as_secs_f64()),
            "{silence:?}"
        );
        ensure_undisturbed(cluster, &before)
    })
}

/// The default `etcd_request_timeout=`, in seconds.
const REQUEST_TIMEOUT: f64 = 1.0;

/// The response of the API on m1: the body, a line with the seconds taken, one with the status.
fn get_from_api(cluster: &Cluster, path: &str) -> Result<String> {
    let url = format!("http://fleet/{path}");
    let curl = [
        "curl",
        "--silent",
        "--max-time",
        "10",
        "--write-out",
        "\n%{time_total}\n%{http_code}",
    ];
    let line = curl
        .into_iter()
        .chain(["--unix-socket", "/run/fleet.sock", &url]);
    cluster.machine("m1")?.read(line)
}

fn metric(page: &str, name: &str) -> Option<f64> {
    let value = page
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
    value.parse().ok()
}

mod long {
    crate::support::tests! {
        an_etcd_restored_from_a_backup_stops_no_unit,
    }
}
