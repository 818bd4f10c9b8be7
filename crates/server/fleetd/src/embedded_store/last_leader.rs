//! Remembers when this machine last had a leader, even across reboots.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use store::Store;
use tokio::time::timeout;

/// The file, in the store's directory, whose modification time is the answer.
const FILE: &str = "last-leader";
/// The interval at which the file is written while there is a leader.
const INTERVAL: Duration = Duration::from_secs(10);

/// The time since the store in `dir` last had a leader; zero if that is unknown.
pub(super) fn age(dir: &Path) -> Duration {
    let time = dir.join(FILE).metadata().and_then(|it| it.modified());
    let age = time.ok().and_then(|time| time.elapsed().ok());
    age.unwrap_or_default()
}

/// Creates the file if it is missing, with the time of the store's last write. Call this before
/// opening the store, which changes that time.
pub(super) fn inherit(dir: &Path) {
    let entries = os::file::entries(dir);
    let times = entries.filter_map(|entry| entry.metadata().ok()?.modified().ok());
    if let Some(time) = times.max().filter(|_| !dir.join(FILE).exists()) {
        write(dir, time);
    }
}

/// Keeps the file current.
pub(super) async fn follow(store: Store, dir: PathBuf) {
    let mut leader = None;
    loop {
        let had_leader = leader.is_some();
        if let Ok(next) = timeout(INTERVAL, store.leader_after(leader.as_deref())).await {
            leader = next;
        }
        if had_leader || leader.is_some() {
            let dir = dir.clone();
            _ = os::task::spawn_blocking(move || write(&dir, SystemTime::now())).await;
        }
    }
}

fn write(dir: &Path, time: SystemTime) {
    // the store reports a disk that takes no writes
    _ = fs::File::create(dir.join(FILE)).and_then(|file| file.set_modified(time));
}
