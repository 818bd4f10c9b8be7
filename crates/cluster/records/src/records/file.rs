//! `file/<hash>`: a unit file.

use std::sync::Arc;

use model::FileRecord;
use model::{Cluster, RecordChange};
use serde::{Deserialize, Serialize};
use unitfile::{Hash, UnitFile};

use super::{DecodeError, DecodedChange, Record, Stored};

/// Written by the API together with a unit that uses it, and by machines that have the file when
/// the records have lost it. The leader deletes files that no unit uses.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct File {
    text: String,
}

impl From<&UnitFile> for File {
    fn from(file: &UnitFile) -> Self {
        File {
            text: file.to_string(),
        }
    }
}

impl Stored<File> {
    /// Returns `known` with the revision of this record, if the record has the same text.
    pub(crate) fn reuse(&self, hash: Hash, known: &FileRecord) -> Option<FileRecord> {
        let is_same = Hash::of(&self.value.text) == hash;
        is_same.then(|| FileRecord {
            file: Arc::clone(&known.file),
            revision: self.mod_revision,
        })
    }

    fn parse(&self, hash: Hash) -> Result<FileRecord, DecodeError> {
        let file = UnitFile::from_canonical(&self.value.text)?;
        if file.hash() != hash {
            return Err(format!("the text's hash is {}", file.hash()).into());
        }
        Ok(FileRecord {
            file: Arc::new(file),
            revision: self.mod_revision,
        })
    }
}

impl Record for File {
    const PREFIX: &'static str = "file/";
    type Id = Hash;

    fn change(hash: Hash, record: Option<Stored<Self>>) -> DecodedChange {
        let file = record.map(|record| record.parse(hash)).transpose()?;
        Ok(Some(RecordChange::File(hash, file)))
    }

    fn last_known(hash: Hash, cluster: &Cluster) -> Option<RecordChange> {
        let file = cluster.files.get(&hash)?.clone();
        Some(RecordChange::File(hash, Some(file)))
    }
}
