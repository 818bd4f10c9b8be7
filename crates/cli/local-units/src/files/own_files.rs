//! Recognizes Flotilla's own keys and backups. fleetctl writes them to the working directory, which
//! is often a project, and every user of the cluster can read what a unit ships.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use flate2::read::GzDecoder;
use identity::{JoinToken, UserFile};
use model::volume::BACKUP_KEY;

/// The bits that let the group and all other users read a file.
pub(crate) const OTHERS_MAY_READ: u32 = 0o044;

/// How much of a file [`OwnFile::of`] reads. A user file is much smaller.
const START: u64 = 64 << 10;

/// The number of hexadecimal digits in a key of the backups.
const KEY_DIGITS: usize = 40;

/// The output of `cluster token` is shorter than this.
const MAX_TOKEN_FILE: usize = 2 << 10;

/// The first bytes of a file of gzip.
const GZIP: &[u8] = b"\x1f\x8b";

/// A file that is never shipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OwnFile {
    /// From `cluster user add` or `cluster create`.
    UserFile,
    /// From `cluster backup`.
    Backup,
    /// From `volume target`.
    BackupKey,
    /// From `cluster token`.
    JoinToken,
}

impl OwnFile {
    /// Recognizes a file by its content.
    pub(crate) fn of(path: &Path) -> io::Result<Option<OwnFile>> {
        let mut start = Vec::new();
        File::open(path)?.take(START).read_to_end(&mut start)?;
        OwnFile::with_start(path, &start)
    }

    /// As [`of`](Self::of), for a file whose first bytes were read already.
    pub(super) fn with_start(path: &Path, start: &[u8]) -> io::Result<Option<OwnFile>> {
        let text = start.trim_ascii();
        let is_key =
            |digits: &[u8]| digits.len() == KEY_DIGITS && digits.iter().all(u8::is_ascii_hexdigit);
        let after_prefix = text
            .strip_prefix(BACKUP_KEY.as_bytes())
            .and_then(|rest| rest.strip_prefix(b"-"));
        if after_prefix.is_some_and(is_key) {
            return Ok(Some(OwnFile::BackupKey));
        }
        if start.starts_with(GZIP) {
            // the input ends early, and a damaged file is the user's own
            let mut inner = Vec::new();
            _ = GzDecoder::new(start).take(START).read_to_end(&mut inner);
            let is_backup = backup::is_backup(&inner, || File::open(path))?;
            return Ok(is_backup.then_some(OwnFile::Backup));
        }
        let words = str::from_utf8(text)
            .unwrap_or_default()
            .split(['"', ' ', '\n']);
        let mut tokens = words.filter(|word| word.contains('.'));
        if text.len() < MAX_TOKEN_FILE && tokens.any(|word| word.parse::<JoinToken>().is_ok()) {
            return Ok(Some(OwnFile::JoinToken));
        }
        if text.starts_with(b"{") && serde_json::from_slice::<UserFile>(text).is_ok() {
            return Ok(Some(OwnFile::UserFile));
        }
        let is_backup = backup::is_backup(start, || File::open(path))?;
        Ok(is_backup.then_some(OwnFile::Backup))
    }
}

impl fmt::Display for OwnFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            OwnFile::UserFile => "the login of a user of the cluster",
            OwnFile::Backup => "a backup of the cluster",
            OwnFile::BackupKey => "the key of the cluster's backups",
            OwnFile::JoinToken => "a token for joining the cluster",
        })
    }
}
