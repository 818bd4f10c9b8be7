//! Reads contents from the store. A read of a whole content verifies it, and discards it if it is
//! damaged.
//!
//! A *content* is the bytes of one shipped file, and is sent in *parts* of up to 1 MiB. A large
//! content is an *object*, with a file of its own. Small contents share a file, a *pack*, which a
//! *sweep* rewrites to delete the unused ones.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use api_types::v2::MissingContent;
use model::content::{Content, Hasher, MAX_PART};
use nix::errno::Errno;

use super::ContentStore;
use super::index::{FileId, Location};

/// Turns contents into parts for another machine or a client. It skips the contents that the store
/// lacks, and the rest of one that turns out to be damaged.
pub struct PartReader {
    store: Arc<ContentStore>,
    wanted: VecDeque<MissingContent>,
    current: Option<OpenContent>,
}

/// A content that is being read.
struct OpenContent {
    content: Content,
    location: Location,
    file: File,
    offset: u64,
    /// `None` if the reading has not begun at the beginning. The receiver verifies in any case.
    hasher: Option<Hasher>,
}

impl ContentStore {
    /// Writes a content to `to`.
    ///
    /// # Errors
    /// `to` fails, or the content is missing or damaged (`InvalidData`). A part of it may have been
    /// written then.
    pub fn copy_to(&self, content: Content, to: &mut dyn Write) -> io::Result<()> {
        let mut open = self.open(content, 0)?;
        let mut buffer = vec![0; content.part_length(0)];
        loop {
            let part = &mut buffer[..content.part_length(open.offset)];
            self.read_part(&mut open, part)?;
            to.write_all(part)?;
            if open.offset == content.size {
                return Ok(());
            }
        }
    }

    fn open(&self, content: Content, offset: u64) -> io::Result<OpenContent> {
        loop {
            let Some(location) = self.index().location(content) else {
                let message = format!("content {} is missing", content.digest.short());
                return Err(io::Error::new(io::ErrorKind::InvalidData, message));
            };
            let error = match File::open(location.file(content.digest).path(&self.directory)) {
                Ok(file) => {
                    return Ok(OpenContent {
                        content,
                        location,
                        file,
                        offset: offset.min(content.size),
                        hasher: (offset == 0).then(Hasher::default),
                    });
                }
                Err(error) => error,
            };
            // try again only if the location has changed, as when a sweep has rewritten the pack
            if self.index().location(content) == Some(location) {
                return Err(self.discard_if_damaged(content, location, error));
            }
        }
    }

    /// Fills `part` with the next bytes. The last part is returned only if the digest matches.
    fn read_part(&self, open: &mut OpenContent, part: &mut [u8]) -> io::Result<()> {
        let (content, location) = (open.content, open.location);
        let read = open.file.read_exact_at(part, location.start + open.offset);
        read.map_err(|error| self.discard_if_damaged(content, location, error))?;
        open.offset += part.len() as u64;
        if let Some(hasher) = &mut open.hasher {
            hasher.update(part);
        }
        let whole = open.hasher.take_if(|_| open.offset == content.size);
        match whole.map(Hasher::finish) {
            Some(digest) if digest != content.digest => {
                Err(self.discard(content, location, "it has another SHA-256"))
            }
            _ => Ok(()),
        }
    }

    /// Discards a content if the error shows that its file is missing or damaged, and returns the
    /// error to report. Other errors, such as a lack of memory or descriptors, discard nothing.
    fn discard_if_damaged(
        &self,
        content: Content,
        location: Location,
        error: io::Error,
    ) -> io::Error {
        const DAMAGE: [Errno; 4] = [Errno::ENOENT, Errno::EIO, Errno::EBADMSG, Errno::EUCLEAN];
        match error.raw_os_error().map(Errno::from_raw) {
            Some(errno) if DAMAGE.contains(&errno) => self.discard(content, location, errno.desc()),
            Some(_) => error,
            None => self.discard(content, location, "it is cut off"),
        }
    }

    fn discard(&self, content: Content, location: Location, reason: &str) -> io::Error {
        let (digest, file) = (content.digest, location.file(content.digest));
        let path = file.path(&self.directory);
        let mut index = self.index();
        if index.location(content) == Some(location) {
            tracing::warn!(%digest, path = %path.display(), reason, "discarding a damaged content");
            index.contents.remove(&digest);
            // any manifest may list this content, so forget which manifests are complete
            index.manifests.values_mut().for_each(|it| *it = None);
            index.damaged += 1;
            if let FileId::Object(_) = file {
                index.files.remove(&file);
                // ignore a failure: the next fetch overwrites the file
                _ = fs::remove_file(&path);
            }
        }
        let message = format!("content {} is damaged: {reason}", digest.short());
        io::Error::new(io::ErrorKind::InvalidData, message)
    }
}

impl PartReader {
    /// Reads these contents in order.
    pub fn new(store: Arc<ContentStore>, wanted: Vec<MissingContent>) -> Self {
        PartReader {
            store,
            wanted: wanted.into(),
            current: None,
        }
    }

    /// Returns the next whole parts, about a megabyte of them. Empty at the end.
    pub fn read(&mut self) -> Vec<u8> {
        let mut parts = Vec::new();
        while (parts.len() as u64) < MAX_PART
            && let Some(mut open) = self.current.take().or_else(|| self.open_next())
        {
            let length = parts.len();
            let part = open.content.append_part(open.offset, &mut parts);
            match self.store.read_part(&mut open, part) {
                Ok(()) => self.current = (open.offset < open.content.size).then_some(open),
                Err(_) => parts.truncate(length),
            }
        }
        parts
    }

    fn open_next(&mut self) -> Option<OpenContent> {
        let mut wanted = std::iter::from_fn(|| self.wanted.pop_front());
        wanted.find_map(|it| self.store.open(it.content(), it.offset).ok())
    }
}
