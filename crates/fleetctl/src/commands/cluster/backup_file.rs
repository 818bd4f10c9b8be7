//! The file of `fleetctl cluster backup`: the records, and the files of units.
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
//! A manifest follows all its contents, and each content occurs once.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use client::LocalContent;
use fleet::content::{Content, Digest, Hasher, MAX_PART, Part};

const HEADER: &[u8] = b"fleet backup 2\n";
const END: &str = "end\n";

/// Longer than any line of an entry.
const MAX_LINE: u64 = 128;

/// Writes a backup with files.
pub(super) struct Writer<W> {
    file: W,
    contents: HashSet<Digest>,
}

/// A backup that was found complete and undamaged.
pub(super) struct Backup {
    /// What the store has written.
    pub(super) records: Vec<u8>,
    /// The manifests, which [`read`](Self::read) returns.
    pub(super) manifests: Vec<Content>,
    path: PathBuf,
    /// Where the bytes of each content and manifest begin.
    starts: HashMap<Digest, u64>,
}

impl<W: Write> Writer<W> {
    pub(super) fn new(mut file: W, records: &[u8]) -> io::Result<Self> {
        file.write_all(HEADER)?;
        let mut writer = Writer {
            file,
            contents: HashSet::new(),
        };
        writer.add("records", records)?;
        Ok(writer)
    }

    /// Whether a content was written completely.
    pub(super) fn has(&self, content: &Digest) -> bool {
        self.contents.contains(content)
    }

    /// Adds the next part of a content.
    pub(super) fn add_part(&mut self, part: Part<'_>) -> io::Result<()> {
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
    pub(super) fn add_manifest(&mut self, manifest: &[u8]) -> io::Result<()> {
        self.add("manifest", manifest)
    }

    pub(super) fn finish(mut self) -> io::Result<()> {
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
    /// Reads a backup, and verifies all its entries. One without files may come from a pipe.
    pub(super) fn open(path: &Path) -> anyhow::Result<Backup> {
        let mut file = BufReader::new(File::open(path)?);
        let mut backup = Backup {
            records: Vec::new(),
            manifests: Vec::new(),
            path: path.to_owned(),
            starts: HashMap::new(),
        };
        let mut header = file.by_ref().take(HEADER.len() as u64);
        header.read_to_end(&mut backup.records)?;
        if backup.records != HEADER {
            file.read_to_end(&mut backup.records)?;
            return Ok(backup);
        }
        backup.records.clear();
        let is_file = file.get_ref().metadata()?.is_file();
        ensure!(
            is_file,
            "a backup with files cannot be restored from a pipe"
        );
        let entries = backup.read_entries(&mut file);
        entries.context("the backup is damaged or incomplete")?;
        Ok(backup)
    }

    fn read_entries(&mut self, file: &mut BufReader<File>) -> anyhow::Result<()> {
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

    /// Where a content is.
    pub(super) fn locate(&self, content: &Digest) -> Option<LocalContent> {
        let (path, start) = (self.path.clone(), *self.starts.get(content)?);
        Some(LocalContent { path, start })
    }

    /// Returns the bytes of one of the manifests.
    pub(super) fn read(&self, manifest: Content) -> io::Result<Vec<u8>> {
        let start = self.starts.get(&manifest.digest);
        let start = start.ok_or(io::ErrorKind::NotFound)?;
        let mut bytes = vec![0; manifest.size as usize];
        File::open(&self.path)?.read_exact_at(&mut bytes, *start)?;
        Ok(bytes)
    }
}

fn parse_entry(line: &str) -> Option<(&str, Content)> {
    let (kind, rest) = line.strip_suffix('\n')?.split_once(' ')?;
    let (digest, size) = rest.split_once(' ')?;
    let (digest, size) = (digest.parse().ok()?, size.parse().ok()?);
    Some((kind, Content { digest, size }))
}
