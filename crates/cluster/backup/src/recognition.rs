//! Tells a backup from other files, without a key. Users have files of age and of redb too.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, Read};

use age::EncryptError;
use age_core::format::{FileKey, Stanza};

use crate::encryption::BINARY;
use crate::entries::{HEADER, STORE_HEADER};

/// The tag of the [`Label`].
const TAG: &str = "fleet-backup";

/// The names of the store's tables, as one page of redb lists them.
const TABLES: &[u8] = b"leaseslogmetarecords";

/// How much is searched at a time. No page of redb crosses a multiple of this size.
const PART: u64 = 1 << 20;

/// Adds an empty stanza to the header of an encrypted backup. age skips unknown stanzas.
pub(crate) struct Label;

impl age::Recipient for Label {
    fn wrap_file_key(&self, _: &FileKey) -> Result<(Vec<Stanza>, HashSet<String>), EncryptError> {
        let stanza = Stanza {
            tag: TAG.to_owned(),
            args: Vec::new(),
            body: Vec::new(),
        };
        Ok((vec![stanza], HashSet::new()))
    }
}

/// Whether a file that begins with `start` is a backup, or a member's copy of the store. `open` is
/// called only if the first bytes do not decide. Encrypted backups count from release 1.7.0 on.
///
/// # Errors
/// The file cannot be read.
pub fn is_backup(start: &[u8], open: impl FnOnce() -> io::Result<File>) -> io::Result<bool> {
    let wanted = if start.starts_with(STORE_HEADER) {
        TABLES.to_vec()
    } else if start.starts_with(BINARY) {
        format!("\n-> {TAG}\n").into_bytes()
    } else {
        return Ok(start.starts_with(HEADER));
    };
    let (mut file, mut part) = (open()?, Vec::new());
    while file.by_ref().take(PART).read_to_end(&mut part)? > 0 {
        if part.windows(wanted.len()).any(|it| it == wanted) {
            return Ok(true);
        }
        part.clear();
    }
    Ok(false)
}
