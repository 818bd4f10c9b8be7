//! Deletes the contents that no kept manifest lists, and looks for damaged ones.
//!
//! A *content* is the bytes of one shipped file, and a *manifest* lists the files of a unit. Small
//! contents share a file, a *pack*. To delete one of them, a sweep writes the rest to a new pack.

use std::collections::{BTreeMap, HashSet};
use std::io;
use std::path::Path;
use std::sync::PoisonError;
use std::time::{Duration, Instant};

use model::content::{Content, Digest, PART_HEADER, Part};

use super::ContentStore;
use super::index::{FileId, Stamp, incoming_path};
use crate::Error;

/// Interval at which a file is verified although nothing has written to it.
const SCRUB_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// The bytes of unchanged files after which one [scrub](ContentStore::scrub) ends.
const SCRUB_BYTES: u64 = 128 << 20;

impl ContentStore {
    /// Stops keeping a manifest. The next [sweep](Self::sweep) deletes its contents.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn release(&self, manifest: &Digest) -> Result<(), Error> {
        let _exclusive = self.sweeping.write();
        remove(&self.marker(manifest))?;
        let mut index = self.index();
        index.manifests.remove(manifest);
        index.has_garbage = true;
        Ok(())
    }

    /// Deletes the contents that no kept manifest lists. Returns at once if there can be none.
    ///
    /// # Errors
    /// A manifest cannot be read, or the directory cannot be written. The next sweep continues.
    pub fn sweep(&self) -> Result<(), Error> {
        if !self.index().has_garbage {
            return Ok(());
        }
        let _exclusive = self
            .sweeping
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        let Some(listed) = self.listed_contents()? else {
            return Ok(());
        };
        let incoming = Vec::from_iter(self.index().incoming.keys().copied());
        for content in incoming.iter().filter(|it| !listed.contains(&it.digest)) {
            remove(&incoming_path(&self.directory, *content))?;
            self.index().incoming.remove(content);
        }
        for file in self.forget_unlisted(&listed) {
            self.save_contents_of(file)?;
            remove(&file.path(&self.directory))?;
            self.index().files.remove(&file);
        }
        self.index().has_garbage = false;
        Ok(())
    }

    /// The kept manifests and their contents. `None` if a manifest turns out to be damaged.
    fn listed_contents(&self) -> Result<Option<HashSet<Digest>>, Error> {
        let manifests = Vec::from_iter(self.index().manifests.keys().copied());
        let mut listed = HashSet::from_iter(manifests.iter().copied());
        for digest in manifests.into_iter().filter(|it| self.find(*it).is_some()) {
            match self.manifest(digest) {
                Ok(Some(manifest)) => listed.extend(manifest.contents().map(|it| it.digest)),
                Ok(None) => return Ok(None),
                Err(Error::InvalidManifest { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Some(listed))
    }

    /// Removes the contents that are not `listed` from the index, and returns the files that have
    /// unused bytes. Completely unused files come first: deleting them frees the space for
    /// rewriting the partly used packs.
    fn forget_unlisted(&self, listed: &HashSet<Digest>) -> Vec<FileId> {
        let mut index = self.index();
        index.contents.retain(|digest, _| listed.contains(digest));
        index.contents.shrink_to_fit();
        let mut used: BTreeMap<FileId, u64> = BTreeMap::new();
        for (digest, location) in &index.contents {
            let header = if location.pack == 0 { 0 } else { PART_HEADER };
            *used.entry(location.file(*digest)).or_default() += header as u64 + location.size;
        }
        let has_garbage = |id: &FileId, size| match id {
            FileId::Object(_) => !used.contains_key(id),
            FileId::Pack(_) => used.get(id) != Some(&size),
        };
        let files = index.files.iter();
        let files = files.filter(|(id, file)| has_garbage(id, file.stamp.size));
        let mut files = Vec::from_iter(files.map(|(id, _)| *id));
        files.sort_by_key(|id| used.contains_key(id));
        files
    }

    /// Writes the remaining contents of a pack to a new one.
    fn save_contents_of(&self, file: FileId) -> Result<(), Error> {
        let contents = self.index().contents_of(file);
        let mut read = Vec::new();
        for (digest, location) in contents {
            let (size, mut bytes) = (location.size, Vec::new());
            match self.copy_to(Content { digest, size }, &mut bytes) {
                Ok(()) => read.push((Content { digest, size }, bytes)),
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {}
                Err(error) => return Err(Error::io(&file.path(&self.directory))(error)),
            }
        }
        let parts = read.iter().map(|(content, bytes)| Part {
            content: *content,
            offset: 0,
            bytes,
        });
        self.write_pack(&Vec::from_iter(parts))
    }

    /// Verifies the files that something has changed or deleted, and some of those that were not
    /// verified for a day. Discards the damaged contents.
    pub fn scrub(&self) {
        let files = Vec::from_iter(self.index().files.keys().copied());
        let mut budget = SCRUB_BYTES;
        for id in files {
            let stamp = Stamp::of(&id.path(&self.directory));
            let contents = {
                let mut index = self.index();
                let Some(file) = index.files.get_mut(&id) else {
                    continue;
                };
                let is_due = file.verified.is_none_or(|at| at.elapsed() > SCRUB_INTERVAL);
                let needs_check = file.stamp != stamp || (is_due && budget > 0);
                if !needs_check {
                    continue;
                }
                (file.stamp, file.verified) = (stamp, Some(Instant::now()));
                index.contents_of(id)
            };
            budget = budget.saturating_sub(stamp.size);
            for (digest, location) in contents {
                let size = location.size;
                // reading discards a damaged content, and logs it
                _ = self.copy_to(Content { digest, size }, &mut io::sink());
            }
        }
    }
}

fn remove(path: &Path) -> Result<(), Error> {
    os::file::remove(path).map_err(Error::io(path))
}
