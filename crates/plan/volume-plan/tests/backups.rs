//! Plays `tests/scenarios/backups`: clusters that share one repository. Times are minutes.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;

use model::volume::BackupRecord;
use volume_plan::backups::{self, Backup};

const TARGET: &str = "target";

#[derive(Default)]
struct World {
    records: BTreeMap<String, BackupRecord>,
    repository: Vec<Backup>,
    made: usize,
    now: u64,
}

impl World {
    fn play(&mut self, line: &str) -> String {
        match Vec::from_iter(line.split(' '))[..] {
            ["clock", minutes] => self.now = seconds(minutes),
            ["lose", id] => self.repository.retain(|it| it.id != id),
            ["list"] => {
                return Vec::from_iter(self.repository.iter().map(|it| &*it.id)).join(" ") + "\n";
            }
            [cluster, ref words @ ..] => {
                let mut record = self.records.remove(cluster).unwrap_or_default();
                let printed = self.act(cluster, &mut record, words);
                self.records.insert(cluster.to_owned(), record);
                return printed.map_or(String::new(), |it| format!("{cluster}: {it}\n"));
            }
            [] => {}
        }
        String::new()
    }

    fn act(&mut self, cluster: &str, record: &mut BackupRecord, words: &[&str]) -> Option<String> {
        let find = |id: &str| self.repository.iter().position(|it| it.id == id).unwrap();
        match *words {
            ["backs-up", count, "every", minutes] => {
                for _ in 0..count.parse().unwrap() {
                    self.back_up(cluster, record, seconds(minutes));
                }
            }
            ["backs-up-with-1.3.0"] => {
                let backup = self.next_backup(cluster, 60);
                record.backup.time = backup.time;
                self.repository.push(backup);
            }
            ["restores", id] => {
                backups::restored(record, &self.repository[find(id)], &self.repository, TARGET)
            }
            ["removes", id] => {
                let deleted = self.repository.remove(find(id));
                backups::removed(record, &[deleted], &self.repository);
            }
            ["starts-empty"] => backups::diverge(record, None),
            ["replaces-lost-holder"] => backups::diverge(record, Some(format!("{cluster}'"))),
            ["copies-records-of", other] => *record = self.records[other].clone(),
            ["fails-to-verify"] => record.verification.problem = "damaged".to_owned(),
            ["fails-to-back-up"] => record.backup.problem = "locked".to_owned(),
            ["chooses"] => {
                let latest = backups::latest(record, &self.repository, TARGET);
                return Some(latest.map_or_else(|it| format!("{it:?}"), |it| it.id.clone()));
            }
            ["schedules", calendar, next] => {
                let next = (next != "never")
                    .then(|| seconds(next))
                    .ok_or("no time".to_owned());
                backups::reschedule(&mut record.backup, &[calendar.to_owned()], &next, self.now);
                let action = if backups::is_due(&record.backup, self.now) {
                    "runs"
                } else {
                    "waits"
                };
                let fault = record.fault(self.now).unwrap_or("no fault".to_owned());
                return Some(format!(
                    "due at {}, {action}, {fault}",
                    record.backup.due / 60
                ));
            }
            _ => panic!("unknown action {words:?}"),
        }
        None
    }

    fn next_backup(&mut self, cluster: &str, pause: u64) -> Backup {
        (self.now, self.made) = (self.now + pause, self.made + 1);
        Backup {
            id: format!("{cluster}{}", self.made),
            time: self.now,
            ..Backup::default()
        }
    }

    fn back_up(&mut self, cluster: &str, record: &mut BackupRecord, pause: u64) {
        let mut backup = self.next_backup(cluster, pause);
        backup.position = backups::begin(record, &self.repository, TARGET, cluster);
        backups::made(record, &backup);
        self.repository.push(backup);
        let expired = Vec::from_iter(
            backups::expired(record, &self.repository, &[])
                .into_iter()
                .cloned(),
        );
        let needed = Vec::from_iter(expired.iter().map(|it| it.id.as_str()));
        assert!(backups::expired(record, &self.repository, &needed).is_empty());
        self.repository.retain(|it| !expired.contains(it));
    }
}

fn seconds(minutes: &str) -> u64 {
    60 * minutes.parse::<u64>().unwrap()
}

#[test]
fn scenarios() {
    testkit::scenario::play("tests/scenarios/backups", || {
        let mut world = World::default();
        move |line: &str| world.play(line)
    });
}
