//! The list of a unit's files. It is a content like the files themselves.
//!
//! The text has a header, and then a line for each entry in the order of the paths. Tabs separate
//! the fields:
//!
//! ```text
//! fleet files 1
//! d  bin
//! x  bin/web   DIGEST  SIZE
//! l  current   bin/web
//! f  web.toml  DIGEST  SIZE
//! ```
//!
//! `x` is an executable file. The text cannot express owners, other permissions, times or devices, so
//! the same files have the same manifest in every checkout.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use unitfile::quote::quoted;

use super::path::{PathError, check_link, check_path};
use crate::content::Content;
use crate::limits::{self, LimitExceeded};

const HEADER: &str = "fleet files 1\n";

/// How many links Linux follows in one path.
const MAX_LINKS: usize = 40;

/// The files of a unit. All its paths and links stay within one directory.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Manifest {
    entries: BTreeMap<String, Entry>,
}

/// What a path is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    /// A directory.
    Directory,
    /// A regular file.
    File {
        /// Its digest and size.
        content: Content,
        /// Whether it has the executable bits.
        executable: bool,
    },
    /// A symbolic link with this target.
    Link(String),
}

/// How a path differs between two manifests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Difference<'a> {
    /// The path.
    pub path: &'a str,
    /// What it was; none if it is new.
    pub old: Option<&'a Entry>,
    /// What it is; none if it was removed.
    pub new: Option<&'a Entry>,
}

/// Why a manifest is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    /// The text is no manifest, or is one of a later release.
    #[error("line {0} of the list of files is malformed")]
    Malformed(usize),
    /// A path or a link is not allowed.
    #[error("{}: {}", quoted(_0), _1)]
    Path(String, PathError),
    /// The manifest does not have the parent of a path as a directory.
    #[error("{} is not in a directory of the list of files", quoted(_0))]
    NoDirectory(String),
    /// There are too many files, or one is too large.
    #[error(transparent)]
    Limit(#[from] LimitExceeded),
}

impl Manifest {
    /// Creates a manifest. Each directory that contains an entry must be an entry, too.
    ///
    /// # Errors
    /// The first entry that is not allowed.
    pub fn new(entries: BTreeMap<String, Entry>) -> Result<Manifest, ManifestError> {
        limits::FILES.check(entries.len())?;
        for (path, entry) in &entries {
            let invalid = |error| ManifestError::Path(path.clone(), error);
            check_path(path).map_err(invalid)?;
            if let Some((parent, _)) = path.rsplit_once('/')
                && entries.get(parent) != Some(&Entry::Directory)
            {
                return Err(ManifestError::NoDirectory(path.clone()));
            }
            match entry {
                Entry::Directory => {}
                Entry::File { content, .. } => limits::check_file(path, content.size)?,
                Entry::Link(target) => drop(check_link(path, target).map_err(invalid)?),
            }
        }
        Ok(Manifest { entries })
    }

    /// Reads and validates the text of a manifest.
    ///
    /// # Errors
    /// The text is malformed, or has an entry that is not allowed.
    pub fn parse(bytes: &[u8]) -> Result<Manifest, ManifestError> {
        limits::MANIFEST.check(bytes.len())?;
        let text = str::from_utf8(bytes).ok().filter(|it| it.ends_with('\n'));
        let lines = text.and_then(|text| text.strip_prefix(HEADER));
        let lines = lines.ok_or(ManifestError::Malformed(1))?;
        let mut entries = Vec::new();
        let mut previous: Option<&str> = None;
        for (line, number) in lines.split_terminator('\n').zip(2..) {
            let (path, entry) = parse_line(line).ok_or(ManifestError::Malformed(number))?;
            let is_in_order = previous.is_none_or(|previous| previous < path);
            if !is_in_order {
                return Err(ManifestError::Malformed(number));
            }
            limits::FILES.check(entries.len() + 1)?;
            entries.push((path.to_owned(), entry));
            previous = Some(path);
        }
        Manifest::new(BTreeMap::from_iter(entries))
    }

    /// Returns the text whose digest names the manifest.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut text = HEADER.to_owned();
        for (path, entry) in &self.entries {
            // writing to a string cannot fail
            let _ = match entry {
                Entry::Directory => writeln!(text, "d\t{path}"),
                Entry::File {
                    content: Content { digest, size },
                    executable,
                } => {
                    let kind = if *executable { 'x' } else { 'f' };
                    writeln!(text, "{kind}\t{path}\t{digest}\t{size}")
                }
                Entry::Link(target) => writeln!(text, "l\t{path}\t{target}"),
            };
        }
        text.into_bytes()
    }

    /// The entries by path. A directory precedes its entries.
    pub fn entries(&self) -> &BTreeMap<String, Entry> {
        &self.entries
    }

    /// The contents of the regular files, in the order of their paths.
    pub fn contents(&self) -> impl Iterator<Item = Content> + '_ {
        self.entries.values().filter_map(Entry::content)
    }

    /// Follows the links in a path. Returns the path and the entry at which it ends; none if nothing
    /// is there.
    pub fn resolve(&self, path: &str) -> Option<(String, &Entry)> {
        // a stack, with the next component at its end
        let mut remaining: Vec<&str> = path.rsplit('/').collect();
        let mut resolved: Vec<&str> = Vec::new();
        let mut links = 0;
        while let Some(name) = remaining.pop() {
            match name {
                "" | "." => {}
                ".." if resolved.is_empty() => return None,
                ".." => {
                    resolved.pop();
                }
                name => {
                    resolved.push(name);
                    if let Entry::Link(target) = self.entries.get(&resolved.join("/"))? {
                        links += 1;
                        if links > MAX_LINKS {
                            return None;
                        }
                        // the target takes the place of the link's name
                        resolved.pop();
                        remaining.extend(target.rsplit('/'));
                    }
                }
            }
        }
        let path = resolved.join("/");
        // only the root directory has no entry
        let entry = self.entries.get(&path).unwrap_or(&Entry::Directory);
        Some((path, entry))
    }

    /// Returns the paths that are different in `new`, in their order.
    pub fn differences<'a>(&'a self, new: &'a Manifest) -> Vec<Difference<'a>> {
        let added = new.entries.keys();
        let added = added.filter(|path| !self.entries.contains_key(*path));
        let compare = |path: &'a String| Difference {
            path,
            old: self.entries.get(path),
            new: new.entries.get(path),
        };
        let all = self.entries.keys().chain(added).map(compare);
        let mut differences: Vec<Difference<'a>> = all.filter(|it| it.old != it.new).collect();
        differences.sort_by_key(|difference| difference.path);
        differences
    }
}

impl Entry {
    /// Returns the content of a regular file.
    pub fn content(&self) -> Option<Content> {
        match self {
            Entry::File { content, .. } => Some(*content),
            Entry::Directory | Entry::Link(_) => None,
        }
    }
}

/// Prints a line such as `bin/web changed`.
impl fmt::Display for Difference<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let change = match (self.old, self.new) {
            (None, _) => "added",
            (_, None) => "removed",
            (
                Some(old),
                Some(Entry::File {
                    content,
                    executable,
                }),
            ) if old.content() == Some(*content) => {
                if *executable {
                    "made executable"
                } else {
                    "no longer executable"
                }
            }
            _ => "changed",
        };
        write!(f, "{} {change}", self.path)
    }
}

fn parse_line(line: &str) -> Option<(&str, Entry)> {
    let mut fields = line.split('\t');
    let (kind, path) = (fields.next()?, fields.next()?);
    let entry = match kind {
        "d" => Entry::Directory,
        "f" | "x" => Entry::File {
            content: Content {
                digest: fields.next()?.parse().ok()?,
                size: fields.next()?.parse().ok()?,
            },
            executable: kind == "x",
        },
        "l" => Entry::Link(fields.next()?.to_owned()),
        _ => return None,
    };
    fields.next().is_none().then_some((path, entry))
}
