//! Where each content is, as read from the directory.
//!
//! A *content* is the bytes of one shipped file. A large content is an *object*, with a file of its
//! own. Small contents that arrived together share one file, a *pack*.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use api_types::v2::MissingContent;
use model::content::{Content, Digest, Hasher, MAX_PART, PART_HEADER, Part};
use parking_lot::Mutex;

use super::Holding;

pub(super) const MANIFESTS: &str = "manifests";
pub(super) const INCOMING: &str = "incoming";
const OBJECTS: &str = "objects";
const PACKS: &str = "packs";

/// What the directory contains.
#[derive(Default)]
pub(super) struct Index {
    pub(super) contents: HashMap<Digest, Location>,
    pub(super) files: BTreeMap<FileId, StoredFile>,
    pub(super) incoming: BTreeMap<Content, Incoming>,
    /// The manifests that are kept. `None` until their contents were looked up.
    pub(super) manifests: BTreeMap<Digest, Option<Holding>>,
    /// The number of the latest pack.
    pub(super) last_pack: u64,
    /// Whether the disk may have contents that no manifest lists.
    pub(super) has_garbage: bool,
    pub(super) damaged: u64,
}

/// Where a content is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Location {
    pub(super) size: u64,
    /// The number of its pack; 0 if the content is an object.
    pub(super) pack: u64,
    /// Where its bytes begin in the file.
    pub(super) start: u64,
}

/// A file with complete contents.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FileId {
    Object(Digest),
    Pack(u64),
}

pub(super) struct StoredFile {
    pub(super) stamp: Stamp,
    /// When its contents were last verified; `None` if not since fleetd started.
    pub(super) verified: Option<Instant>,
}

/// What changes when something writes to a file.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Stamp {
    pub(super) size: u64,
    /// The file's ctime: seconds and nanoseconds.
    changed: (i64, i64),
}

/// The beginning of a large content.
#[derive(Default)]
pub(super) struct Incoming {
    pub(super) size: u64,
    /// How many bytes of the file were hashed, and their hash. Locked while the file is written.
    pub(super) hashed: Arc<Mutex<(u64, Hasher)>>,
}

impl Location {
    pub(super) fn object(size: u64) -> Self {
        let (pack, start) = (0, 0);
        Location { size, pack, start }
    }

    pub(super) fn file(&self, digest: Digest) -> FileId {
        match self.pack {
            0 => FileId::Object(digest),
            number => FileId::Pack(number),
        }
    }
}

impl FileId {
    pub(super) fn path(&self, directory: &Path) -> PathBuf {
        match self {
            FileId::Object(digest) => directory.join(format!("{OBJECTS}/{digest}")),
            FileId::Pack(number) => directory.join(format!("{PACKS}/{number}")),
        }
    }
}

impl Stamp {
    /// The default if the file does not exist.
    pub(super) fn of(path: &Path) -> Stamp {
        fs::metadata(path).map_or_else(
            |_| Stamp::default(),
            |metadata| Stamp {
                size: metadata.len(),
                changed: (metadata.ctime(), metadata.ctime_nsec()),
            },
        )
    }
}

pub(super) fn incoming_path(directory: &Path, content: Content) -> PathBuf {
    directory.join(format!("{INCOMING}/{}-{}", content.digest, content.size))
}

impl Index {
    /// Reads the directory. What cannot be read counts as missing, and is fetched again.
    pub(super) fn load(directory: &Path) -> Index {
        let mut index = Index::default();
        let manifests = list(directory, MANIFESTS).filter_map(|name| name.parse().ok());
        index.manifests = manifests.map(|digest| (digest, None)).collect();
        for digest in list(directory, OBJECTS).filter_map(|name| name.parse().ok()) {
            let size = index.add_file(directory, FileId::Object(digest));
            index.contents.insert(digest, Location::object(size));
        }
        let packs = list(directory, PACKS).filter_map(|name| name.parse().ok());
        let mut packs: Vec<u64> = packs.filter(|number| *number > 0).collect();
        // load the packs in order, so that the replacement of a damaged content takes precedence
        packs.sort_unstable();
        for number in packs {
            let size = index.add_file(directory, FileId::Pack(number));
            let path = FileId::Pack(number).path(directory);
            if let Err(error) = index.load_pack(&path, number, size) {
                tracing::warn!(path = %path.display(), %error, "ignoring the rest of a damaged pack");
            }
            index.last_pack = number;
        }
        for name in list(directory, INCOMING) {
            let path = directory.join(INCOMING).join(&name);
            match parse_incoming(&name) {
                Some(content) => {
                    index.incoming.entry(content).or_default().size = Stamp::of(&path).size;
                }
                // delete an unfinished pack; a failure only wastes a few megabytes
                None => _ = fs::remove_file(path),
            }
        }
        index.has_garbage = index.bytes() > 0;
        index
    }

    fn add_file(&mut self, directory: &Path, id: FileId) -> u64 {
        let (stamp, verified) = (Stamp::of(&id.path(directory)), None);
        self.files.insert(id, StoredFile { stamp, verified });
        stamp.size
    }

    fn load_pack(&mut self, path: &Path, pack: u64, file_size: u64) -> io::Result<()> {
        let mut file = BufReader::new(File::open(path)?);
        let (mut header, mut end) = ([0; PART_HEADER], 0);
        while end < file_size {
            file.read_exact(&mut header)?;
            let start = end + PART_HEADER as u64;
            let fits = |size| size <= MAX_PART && start + size <= file_size;
            let (digest, size) = match Part::header(&header) {
                Some((Content { digest, size }, 0)) if fits(size) => (digest, size),
                _ => return Err(io::ErrorKind::InvalidData.into()),
            };
            self.contents.insert(digest, Location { size, pack, start });
            file.seek_relative(size as i64)?;
            end = start + size;
        }
        Ok(())
    }

    pub(super) fn bytes(&self) -> u64 {
        let files = self.files.values().map(|file| file.stamp.size);
        files.chain(self.incoming.values().map(|it| it.size)).sum()
    }

    pub(super) fn location(&self, content: Content) -> Option<Location> {
        let location = self.contents.get(&content.digest).copied();
        location.filter(|location| location.size == content.size)
    }

    pub(super) fn missing(&self, content: Content) -> Option<MissingContent> {
        if self.location(content).is_some() {
            return None;
        }
        let arrived = self.incoming.get(&content).map_or(0, |it| it.size);
        Some(MissingContent::new(content, arrived.min(content.size)))
    }

    pub(super) fn set_holding(&mut self, manifest: &Digest, holding: Holding) {
        if let Some(known) = self.manifests.get_mut(manifest) {
            *known = Some(holding);
        }
    }

    /// The contents of a file.
    pub(super) fn contents_of(&self, file: FileId) -> Vec<(Digest, Location)> {
        let copied = |(digest, location): (&Digest, &Location)| (*digest, *location);
        match file {
            FileId::Object(digest) => {
                let found = self.contents.get_key_value(&digest).map(copied);
                Vec::from_iter(found.filter(|(_, location)| location.pack == 0))
            }
            FileId::Pack(number) => {
                let all = self.contents.iter().map(copied);
                all.filter(|(_, location)| location.pack == number)
                    .collect()
            }
        }
    }
}

fn parse_incoming(name: &str) -> Option<Content> {
    let (digest, size) = name.split_once('-')?;
    Some(Content {
        digest: digest.parse().ok()?,
        size: size.parse().ok()?,
    })
}

fn list(directory: &Path, name: &str) -> impl Iterator<Item = String> + use<> {
    let path = directory.join(name);
    let entries = fs::read_dir(&path).inspect_err(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(path = %path.display(), %error, "cannot read the contents of files");
        }
    });
    let entries = entries.into_iter().flatten().map_while(Result::ok);
    entries.filter_map(|entry| entry.file_name().into_string().ok())
}
