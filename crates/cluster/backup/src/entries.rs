//! The plaintext of a backup: the records, and the files of units.
//!
//! The backup of a cluster without files is just what the store has written, as are automatic
//! backups and those of earlier releases. Otherwise the file is a sequence of entries, each a line
//! and the number of bytes that it states:
//!
//! ```text
//! fleet backup 2
//! records SHA256 SIZE
//! content SHA256 SIZE
//! manifest SHA256 SIZE
//! end
//! ```
//!
//! A *content* is the bytes of one shipped file, and a *manifest* lists the files of a unit. A
//! manifest follows all its contents, and each content occurs once.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, Write};
use std::path::Path;

use anyhow::{Context, bail, ensure};
use model::content::{Content, Digest, Hasher, MAX_PART, Part};

use crate::Identity;
use crate::encryption::{Input, plaintext};

pub(crate) const HEADER: &[u8] = b"fleet backup 2\n";
/// How the file of the store begins: it is a database of redb.
pub(crate) const STORE_HEADER: &[u8] = b"redb";
const END: &str = "end\n";
const DAMAGED: &str = "the backup is damaged or incomplete";

/// Longer than any line of an entry.
const MAX_LINE: u64 = 128;

/// Writes a backup with files.
pub struct Writer<W> {
    file: W,
    contents: HashSet<Digest>,
}

/// A backup that was found complete and undamaged.
pub struct Backup {
    /// What the store has written.
    pub records: Vec<u8>,
    /// The manifests, which [`manifest`](Self::manifest) returns.
    pub manifests: Vec<Content>,
    file: BufReader<Box<dyn Input>>,
    /// Where the bytes of each content and manifest begin.
    starts: HashMap<Digest, u64>,
}

impl<W: Write> Writer<W> {
    /// Begins a backup with the records.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn new(mut file: W, records: &[u8]) -> io::Result<Self> {
        file.write_all(HEADER)?;
        let mut writer = Writer {
            file,
            contents: HashSet::new(),
        };
        writer.add("records", records)?;
        Ok(writer)
    }

    /// Whether a content was written completely.
    pub fn has(&self, content: &Digest) -> bool {
        self.contents.contains(content)
    }

    /// Adds the next part of a content.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn add_part(&mut self, part: Part<'_>) -> io::Result<()> {
        if part.offset == 0 {
            self.begin("content", part.content)?;
        }
        self.file.write_all(part.bytes)?;
        if part.is_last() {
            self.contents.insert(part.content.digest);
        }
        Ok(())
    }

    /// Adds a manifest whose contents were written.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn add_manifest(&mut self, manifest: &[u8]) -> io::Result<()> {
        self.add("manifest", manifest)
    }

    /// Writes the end.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn finish(mut self) -> io::Result<()> {
        self.file.write_all(END.as_bytes())?;
        self.file.flush()
    }

    fn add(&mut self, kind: &str, bytes: &[u8]) -> io::Result<()> {
        self.begin(kind, Content::of(bytes))?;
        self.file.write_all(bytes)
    }

    fn begin(&mut self, kind: &str, Content { digest, size }: Content) -> io::Result<()> {
        writeln!(self.file, "{kind} {digest} {size}")
    }
}

impl Backup {
    /// Reads a backup, and verifies all its entries. One without files may come from a pipe. The
    /// identities are used only if it is encrypted.
    ///
    /// # Errors
    /// The file cannot be read or decrypted, or is damaged.
    pub fn open(path: &Path, identities: &[Identity]) -> anyhow::Result<Backup> {
        let file = File::open(path)?;
        let is_file = file.metadata()?.is_file();
        let mut backup = Backup {
            records: Vec::new(),
            manifests: Vec::new(),
            file: BufReader::new(plaintext(file, identities)?),
            starts: HashMap::new(),
        };
        let mut header = backup.file.by_ref().take(HEADER.len() as u64);
        header.read_to_end(&mut backup.records).context(DAMAGED)?;
        if backup.records != HEADER {
            ensure!(
                backup.records.starts_with(STORE_HEADER),
                "the file is not a backup; \"fleetctl cluster backup\" writes one"
            );
            backup
                .file
                .read_to_end(&mut backup.records)
                .context(DAMAGED)?;
            return Ok(backup);
        }
        backup.records.clear();
        ensure!(
            is_file,
            "a backup with files cannot be restored from a pipe"
        );
        backup.read_entries().context(DAMAGED)?;
        Ok(backup)
    }

    fn read_entries(&mut self) -> anyhow::Result<()> {
        let file = &mut self.file;
        let mut buffer = vec![0; MAX_PART as usize];
        loop {
            let mut line = String::new();
            file.by_ref().take(MAX_LINE).read_line(&mut line)?;
            if line == END {
                return Ok(());
            }
            let start = file.stream_position()?;
            let entry = parse_entry(&line);
            let (kind, content) = entry.with_context(|| format!("no entry before byte {start}"))?;
            let mut hasher = Hasher::default();
            for offset in (0..content.size).step_by(buffer.len()) {
                let part = &mut buffer[..content.part_length(offset)];
                file.read_exact(part)?;
                hasher.update(part);
                if kind == "records" {
                    self.records.extend_from_slice(part);
                }
            }
            let is_intact = hasher.finish() == content.digest;
            ensure!(is_intact, "the entry at byte {start} has another SHA-256");
            match kind {
                "manifest" => self.manifests.push(content),
                "records" | "content" => {}
                _ => bail!("unknown entry before byte {start}"),
            }
            self.starts.insert(content.digest, start);
        }
    }

    /// Whether the backup has a content.
    pub fn has(&self, content: &Digest) -> bool {
        self.starts.contains_key(content)
    }

    /// Fills `part` with the bytes of a content, from `offset` on.
    ///
    /// # Errors
    /// The backup lacks the content, or the file has changed.
    pub fn read(&mut self, content: &Digest, offset: u64, part: &mut [u8]) -> io::Result<()> {
        let start = self.starts.get(content).ok_or(io::ErrorKind::NotFound)?;
        // a relative seek keeps what is already decrypted
        let distance = (start + offset).wrapping_sub(self.file.stream_position()?);
        self.file.seek_relative(distance.cast_signed())?;
        self.file.read_exact(part)
    }

    /// Returns the bytes of one of the manifests.
    ///
    /// # Errors
    /// As [`read`](Self::read).
    pub fn manifest(&mut self, manifest: Content) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; manifest.size as usize];
        self.read(&manifest.digest, 0, &mut bytes)?;
        Ok(bytes)
    }
}

fn parse_entry(line: &str) -> Option<(&str, Content)> {
    let (kind, rest) = line.strip_suffix('\n')?.split_once(' ')?;
    let (digest, size) = rest.split_once(' ')?;
    let (digest, size) = (digest.parse().ok()?, size.parse().ok()?);
    Some((kind, Content { digest, size }))
}
