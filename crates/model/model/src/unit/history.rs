//! How the record of a unit keeps its earlier versions.

use std::sync::Arc;

use unitfile::Hash;

use crate::{MAX_EARLIER_VERSIONS, UnitRecord, UnknownFields, Version, Versions};

impl UnitRecord {
    /// The unit files of all versions, the present one first.
    pub fn unit_files(&self) -> impl Iterator<Item = Hash> + '_ {
        let earlier = self.versions.iter().flat_map(|versions| &versions.earlier);
        std::iter::once(self.hash).chain(earlier.map(|version| version.hash))
    }

    /// Submits a version. A different present one becomes the latest earlier version.
    pub fn replace_version(&mut self, version: Version) {
        let previous = match self.versions.take() {
            Some(versions) => Arc::unwrap_or_clone(versions),
            None => Versions {
                present: Version {
                    hash: self.hash,
                    time: 0,
                    author: "".into(),
                    unknown_fields: UnknownFields::default(),
                },
                earlier: Vec::new(),
            },
        };
        let mut earlier = previous.earlier;
        earlier.insert(0, previous.present);
        // a version that returns, such as with `fleetctl undo`, is listed once
        earlier.retain(|earlier| earlier.hash != version.hash);
        earlier.truncate(MAX_EARLIER_VERSIONS);
        self.hash = version.hash;
        self.versions = Some(Arc::new(Versions {
            present: version,
            earlier,
        }));
    }

    /// Removes a withdrawn version from the earlier ones, so that `fleetctl undo` does not return to it.
    pub fn forget_version(&mut self, hash: Hash) {
        if let Some(versions) = &mut self.versions {
            let earlier = &mut Arc::make_mut(versions).earlier;
            earlier.retain(|version| version.hash != hash);
        }
    }

    /// Returns to an earlier version as if the later ones had never been submitted.
    pub fn restore_version(&mut self, hash: Hash) {
        self.hash = hash;
        let Some(versions) = self.versions.take() else {
            return;
        };
        let mut remaining = versions.iter().skip_while(|version| version.hash != hash);
        self.versions = remaining.next().map(|present| {
            Arc::new(Versions {
                present: present.clone(),
                earlier: remaining.cloned().collect(),
            })
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DesiredState;

    fn version(text: &str) -> Version {
        Version {
            hash: Hash::of(text),
            time: 7,
            author: "alice".into(),
            unknown_fields: UnknownFields::default(),
        }
    }

    fn record(versions: &[&str]) -> UnitRecord {
        let mut record = UnitRecord::new(Hash::of(versions[0]), DesiredState::Launched);
        for text in &versions[1..] {
            record.replace_version(version(text));
        }
        record
    }

    fn hashes(record: &UnitRecord) -> Vec<Hash> {
        let versions = record.versions.iter().flat_map(|versions| versions.iter());
        versions.map(|version| version.hash).collect()
    }

    fn hashes_of(texts: &[&str]) -> Vec<Hash> {
        texts.iter().map(|text| Hash::of(text)).collect()
    }

    #[test]
    fn replaced_versions_are_kept_up_to_a_limit() {
        let record = record(&["1", "2", "3", "4", "5", "6", "7"]);
        assert_eq!(hashes(&record), hashes_of(&["7", "6", "5", "4", "3", "2"]));
    }

    #[test]
    fn returning_version_is_listed_once() {
        let record = record(&["1", "2", "3", "2"]);
        assert_eq!(hashes(&record), hashes_of(&["2", "3", "1"]));
    }

    #[test]
    fn restored_version_forgets_later_ones() {
        let mut restored = record(&["1", "2", "3"]);
        restored.restore_version(Hash::of("2"));
        assert_eq!(restored, record(&["1", "2"]));
        restored.restore_version(Hash::of("unknown"));
        assert_eq!(restored.versions, None);
    }
}
