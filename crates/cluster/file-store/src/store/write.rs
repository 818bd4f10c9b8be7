//! Adds contents to the store.
//!
//! A *content* is the bytes of one shipped file, and arrives in *parts*. Contents that fit into one
//! part are written together to one file, a *pack*. A larger content grows in `incoming/` until it
//! is complete.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Instant;

use model::content::{Content, Digest, Hasher, MAX_PART, PART_HEADER, Part};
use os::file::sync_parent;

use super::index::{FileId, INCOMING, Location, Stamp, StoredFile, incoming_path};
use super::{ContentStore, create_parent};
use crate::Error;

/// A large content is flushed after this many bytes. One flush of gigabytes would delay the writes
/// of the cluster's store, which shares the disk.
const FLUSH_INTERVAL: u64 = 32 << 20;

impl ContentStore {
    /// Stores parts. A content counts as present once all of it is verified and on the disk. Parts
    /// that have arrived before are skipped, so that two transfers of a content do not interfere.
    ///
    /// # Errors
    /// There is no space, the disk fails, or the parts do not add up to their content.
    pub fn receive(&self, parts: &[Part<'_>]) -> Result<(), Error> {
        let _shared = self.exclude_sweep();
        let is_new = |part: &&Part<'_>| self.missing_content(part.content).is_some();
        let parts = Vec::from_iter(parts.iter().filter(is_new));
        if parts.is_empty() {
            return Ok(());
        }
        self.check_space(parts.iter().map(|part| part.bytes.len() as u64).sum())?;
        let mut small = Vec::new();
        for part in parts {
            if part.content.size > MAX_PART {
                self.append(part)?;
            } else if Content::of(part.bytes) == part.content {
                small.push(*part);
            } else {
                return Err(Error::Mismatch(part.content.digest));
            }
        }
        self.write_pack(&small)
    }

    /// Writes whole contents that are verified.
    pub(super) fn write_pack(&self, parts: &[Part<'_>]) -> Result<(), Error> {
        if parts.is_empty() {
            return Ok(());
        }
        let pack = {
            let mut index = self.index();
            index.last_pack += 1;
            index.last_pack
        };
        let length = parts.iter().map(|part| PART_HEADER + part.bytes.len());
        let mut bytes = Vec::with_capacity(length.sum());
        let mut contents = Vec::with_capacity(parts.len());
        for part in parts {
            let (size, start) = (part.content.size, (bytes.len() + PART_HEADER) as u64);
            contents.push((part.content.digest, Location { size, pack, start }));
            let space = part.content.append_part(0, &mut bytes);
            space.copy_from_slice(part.bytes);
        }
        let path = self.directory.join(format!("{INCOMING}/pack{pack}"));
        let write = || {
            create_parent(&path)?;
            let mut file = File::create(&path)?;
            file.write_all(&bytes)?;
            self.commit(&file, &path, FileId::Pack(pack), contents)
        };
        write().map_err(|error| {
            // fails if the file was not created
            _ = fs::remove_file(&path);
            Error::io(&path)(error)
        })
    }

    /// Appends a part to the incomplete file of a large content. Deletes that file if it turns out
    /// not to match the digest.
    fn append(&self, part: &Part<'_>) -> Result<(), Error> {
        let content = part.content;
        let shared = {
            let mut index = self.index();
            index.incoming.entry(content).or_default().hashed.clone()
        };
        let mut hashed = shared.lock();
        if self.missing_content(content).is_none() {
            // another transfer has completed it meanwhile
            self.index().incoming.remove(&content);
            return Ok(());
        }
        let path = incoming_path(&self.directory, content);
        let result = self.extend(&path, part, &mut hashed);
        if let Err(Error::Mismatch(_)) = result {
            *hashed = Default::default();
            fs::remove_file(&path).map_err(Error::io(&path))?;
        }
        let size = Stamp::of(&path).size;
        let mut index = self.index();
        if index.location(content).is_some() {
            index.incoming.remove(&content);
        } else if let Some(incoming) = index.incoming.get_mut(&content) {
            incoming.size = size;
        }
        result
    }

    /// Appends the bytes of `part` that the file at `path` does not have yet. Verifies and commits
    /// the file when it is complete. `hashed` is the number of bytes hashed so far, and their
    /// hasher.
    fn extend(
        &self,
        path: &Path,
        part: &Part<'_>,
        hashed: &mut (u64, Hasher),
    ) -> Result<(), Error> {
        let (Content { digest, size }, failed) = (part.content, Error::io(path));
        let mut options = File::options();
        options.read(true).append(true).create(true);
        let opened = create_parent(path).and_then(|()| options.open(path));
        let mut file = opened.map_err(&failed)?;
        catch_up(&file, hashed).map_err(&failed)?;
        let (arrived, hasher) = hashed;
        // if the file has 150 bytes and the part begins at 100, the part's first 50 bytes are known
        let known = arrived.checked_sub(part.offset).ok_or(Error::Gap(digest))?;
        let known = usize::try_from(known).unwrap_or(usize::MAX);
        let new = part.bytes.get(known..).unwrap_or_default();
        file.write_all(new).map_err(&failed)?;
        hasher.update(new);
        let flushes = *arrived / FLUSH_INTERVAL;
        *arrived += new.len() as u64;
        if *arrived < size {
            if *arrived / FLUSH_INTERVAL > flushes {
                file.sync_data().map_err(&failed)?;
            }
            return Ok(());
        }
        if *arrived > size || hasher.clone().finish() != digest {
            return Err(Error::Mismatch(digest));
        }
        let contents = vec![(digest, Location::object(size))];
        self.commit(&file, path, FileId::Object(digest), contents)
            .map_err(&failed)
    }

    /// Flushes a file, gives it its name, and adds its contents to the index.
    fn commit(
        &self,
        file: &File,
        temporary: &Path,
        id: FileId,
        contents: Vec<(Digest, Location)>,
    ) -> io::Result<()> {
        let path = id.path(&self.directory);
        file.sync_data()?;
        create_parent(&path)?;
        fs::rename(temporary, &path)?;
        sync_parent(&path)?;
        let (stamp, verified) = (Stamp::of(&path), Some(Instant::now()));
        let mut index = self.index();
        index.files.insert(id, StoredFile { stamp, verified });
        index.contents.extend(contents);
        Ok(())
    }
}

/// Hashes the bytes of a file that an earlier fleetd or a failed write has left.
fn catch_up(file: &File, hashed: &mut (u64, Hasher)) -> io::Result<()> {
    let size = file.metadata()?.len();
    if hashed.0 > size {
        *hashed = Default::default();
    }
    let (position, hasher) = hashed;
    while *position < size {
        let mut bytes = vec![0; (size - *position).min(MAX_PART) as usize];
        file.read_exact_at(&mut bytes, *position)?;
        hasher.update(&bytes);
        *position += bytes.len() as u64;
    }
    Ok(())
}
