#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;

use store::{Options, Store};

use super::*;

fn time(text: &str) -> Timestamp {
    text.parse().unwrap()
}

fn names(directory: &Path) -> BTreeSet<String> {
    let entries = fs::read_dir(directory).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.collect()
}

/// Backs up a store at these times, and returns the names of the files that remain.
async fn back_up_at(times: &[&str], existing: &[&str]) -> BTreeSet<String> {
    let directory = tempfile::tempdir().unwrap();
    let backups = directory.path().join("backups");
    let options = Options {
        dir: directory.path().join("store"),
        name: "m1".to_owned(),
        client_urls: Vec::new(),
        quota_bytes: 1 << 20,
        cluster: None,
    };
    let target = Target::new(&Config {
        store_dir: options.dir.clone(),
        ..Config::default()
    });
    let store = Store::open(options).await.unwrap();
    fs::create_dir(&backups).unwrap();
    for name in existing {
        fs::write(backups.join(name), "").unwrap();
    }
    for now in times {
        let path = back_up(&store, &target, time(now)).await.unwrap();
        store::check_backup(&path).await.unwrap();
    }
    store.close().await.unwrap();
    names(&backups)
}

/// How long fleetd waits after a start at `now`.
fn pause(existing: &[&str], now: &str) -> Duration {
    let directory = tempfile::tempdir().unwrap();
    for name in existing {
        fs::write(directory.path().join(name), "").unwrap();
    }
    time_left(&list(directory.path(), time(now)), time(now))
}

#[tokio::test]
async fn keeps_the_last_five_and_the_last_one_of_each_day_for_a_week() {
    let days = (1..=9).flat_map(|day| [(day, 6), (day, 18)]);
    let existing: Vec<String> = days
        .map(|(day, hour)| format!("2026-03-{day:02}T{hour:02}0000Z.backup"))
        // fleetd deletes no file of an operator
        .chain(["before-upgrade.backup".to_owned()])
        .collect();
    let existing: Vec<&str> = existing.iter().map(String::as_str).collect();
    let kept = back_up_at(&["2026-03-10T06:00:00Z"], &existing).await;
    let expected = [
        "2026-03-04T180000Z.backup",
        "2026-03-05T180000Z.backup",
        "2026-03-06T180000Z.backup",
        "2026-03-07T180000Z.backup",
        "2026-03-08T060000Z.backup",
        "2026-03-08T180000Z.backup",
        "2026-03-09T060000Z.backup",
        "2026-03-09T180000Z.backup",
        "2026-03-10T060000Z.backup",
        "before-upgrade.backup",
    ];
    assert_eq!(kept, expected.map(str::to_owned).into());
}

#[tokio::test]
async fn backups_with_wrong_dates_do_not_displace_others() {
    let existing = [
        "2026-03-01T060000Z.backup",
        "2026-03-02T060000Z.backup",
        "2031-01-01T060000Z.backup",
        "2031-01-01T180000Z.backup",
        "2031-01-02T060000Z.backup",
    ];
    let restarts = [10, 11, 12, 13, 14, 15].map(|minute| format!("2026-03-03T06:{minute}:00Z"));
    let kept = back_up_at(&restarts.each_ref().map(String::as_str), &existing).await;
    let earlier_days = &existing[..2];
    assert!(
        earlier_days.iter().all(|name| kept.contains(*name)),
        "{kept:?}"
    );
    assert!(!kept.contains(existing[2]), "{kept:?}");
    assert!(kept.contains("2026-03-03T061500Z.backup"), "{kept:?}");
}

#[test]
fn a_clock_that_was_wrong_causes_one_backup_and_no_long_pause() {
    let ahead = "2031-01-01T060000Z.backup";
    assert_eq!(pause(&[ahead], "2026-03-03T06:00:00Z"), Duration::ZERO);
    let corrected = [ahead, "2026-03-03T060000Z.backup"];
    let hour = Duration::from_secs(3600);
    assert_eq!(pause(&corrected, "2026-03-03T07:00:00Z"), INTERVAL - hour);
    // behind
    assert_eq!(pause(&corrected, "1970-01-01T00:00:10Z"), Duration::ZERO);
    assert_eq!(pause(&[], "2026-03-03T07:00:00Z"), Duration::ZERO);
    assert_eq!(pause(&corrected, "2026-03-05T07:00:00Z"), Duration::ZERO);
}

#[test]
fn the_changes_of_a_new_cluster_are_backed_up_soon() {
    let first = [Backup::parse("2026-03-03T060000Z.backup".into()).unwrap()];
    let minutes = |now| interval_for_changes(&first, time(now)).as_secs() / 60;
    assert_eq!(minutes("2026-03-03T06:00:00Z"), 1);
    assert_eq!(minutes("2026-03-03T06:08:00Z"), 8);
    assert_eq!(minutes("2026-03-09T06:00:00Z"), 60);
}
