//! The machine's notes about its volumes. They take precedence over records that were restored from
//! a backup.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::PathBuf;

use model::volume::VolumeName;
use os::file::replace_durably;
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, watch};
use unitfile::UnitName;
use volume_plan::Custody;

use crate::place::{Layout, Volume};

/// What the machine has noted about one volume.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Entry {
    /// The unit that has used it last.
    pub(crate) unit: Option<UnitName>,
    /// When that unit came to the machine, in seconds since the Unix epoch.
    pub(crate) used: u64,
    /// Whether that unit is still assigned to the machine.
    pub(crate) is_in_use: bool,
    pub(crate) layout: Layout,
    /// Which generation of the volume the machine holds or claims.
    pub(crate) custody: Custody,
    /// Whether the machine may have an incoming directory or snapshots.
    pub(crate) has_copy: bool,
    /// The boot in which the machine has last heard from the holder, or was the holder.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) contact_boot_id: Option<String>,
}

pub(crate) type Entries = BTreeMap<VolumeName, Entry>;

/// The notes, in memory and in a file.
#[derive(Debug)]
pub(crate) struct Ledger {
    path: PathBuf,
    pub(crate) entries: watch::Sender<Entries>,
    writing: Mutex<()>,
}

impl Entry {
    /// Whether the notes call for a keeper, the loop that plans and takes the steps of a volume.
    pub(crate) fn is_managed(&self) -> bool {
        self.custody != Custody::default() || self.has_copy
    }
}

impl Ledger {
    /// Creates a ledger without entries.
    pub(crate) fn new(path: PathBuf) -> Ledger {
        Ledger {
            path,
            entries: watch::Sender::default(),
            writing: Mutex::default(),
        }
    }

    /// Reads the file, if it exists.
    pub(crate) fn load(&self) -> io::Result<()> {
        let entries = match fs::read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Entries::new()),
            bytes => bytes.and_then(|json| Ok(serde_json::from_slice(&json)?)),
        };
        self.entries
            .send_replace(entries.map_err(|error| self.error("read", &error))?);
        Ok(())
    }

    pub(crate) fn get(&self, name: &VolumeName) -> Entry {
        self.entries.borrow().get(name).cloned().unwrap_or_default()
    }

    pub(crate) fn volume(&self, name: &VolumeName) -> Volume {
        Volume {
            name: name.clone(),
            layout: self.get(name).layout,
        }
    }

    /// Changes one entry.
    pub(crate) async fn update(
        &self,
        name: &VolumeName,
        change: impl FnOnce(&mut Entry),
    ) -> io::Result<()> {
        self.update_all(|all| change(all.entry(name.clone()).or_default()))
            .await
    }

    /// Changes entries. The change shows only after it is on the disk.
    pub(crate) async fn update_all(&self, change: impl FnOnce(&mut Entries)) -> io::Result<()> {
        let _writing = self.writing.lock().await;
        let mut entries = self.entries.borrow().clone();
        change(&mut entries);

        if entries != *self.entries.borrow() {
            let (path, text) = (self.path.clone(), serde_json::to_vec_pretty(&entries)?);
            let written =
                os::task::spawn_blocking(move || replace_durably(&path, text, 0o644)).await?;
            written.map_err(|error| self.error("write", &error))?;
            self.entries.send_replace(entries);
        }
        Ok(())
    }

    fn error(&self, verb: &str, error: &io::Error) -> io::Error {
        io::Error::other(format!("cannot {verb} {}: {error}", self.path.display()))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    /// As 1.3.0 writes it. Every later release must read it.
    const STORED: &str = r#"{"/var/lib/db": {"unit": "db.service", "used": 1798344000, "is_in_use": true,
        "layout": {"is_private": true, "is_for_container": false}, "has_copy": true,
        "custody": {"held": {"origin": 7, "generation": 3}, "released": true, "size": 1024,
          "claim": {"stamp": {"origin": 7, "generation": 4}, "source": {"Replica": {"size": 1024}},
            "reason": "Copy"}}}}"#;

    #[test]
    fn the_notes_of_earlier_releases_are_read_whole() {
        for stored in [
            include_str!("../../../server/fleetd/tests/releases/1.4.0/volumes.json"),
            include_str!("../../../server/fleetd/tests/releases/1.5.0/volumes.json"),
            include_str!("../../../server/fleetd/tests/releases/1.6.0/volumes.json"),
            include_str!("../../../server/fleetd/tests/releases/1.7.0/volumes.json"),
        ] {
            let entries: Entries = serde_json::from_str(stored).unwrap();
            let stored: serde_json::Value = serde_json::from_str(stored).unwrap();
            assert_eq!(serde_json::to_value(entries).unwrap(), stored);
        }
    }

    #[tokio::test]
    async fn notes_survive_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("volumes.json");
        fs::write(&path, STORED).unwrap();
        let ledger = Ledger::new(path.clone());
        ledger.load().unwrap();
        let name = "/var/lib/db".parse().unwrap();
        ledger.update(&name, |entry| entry.used += 1).await.unwrap();

        let parse = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
        let expected = STORED.replace("1798344000", "1798344001");
        assert_eq!(parse(&fs::read_to_string(path).unwrap()), parse(&expected));
    }
}
