//! A hash of the regular files in a directory, with their names.
//!
//! A copy of the directory has the same digest, even if it has other owners, lists its entries in
//! another order, or has zeros in place of holes.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use crate::files::visit_all;

/// Files are hashed in aligned chunks of this size. A chunk with only zeros is left out. Machines of
/// different releases must use the same size.
const CHUNK_BYTES: u64 = 1 << 20;

/// The hashes of all files, combined with XOR.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Digest([u8; SHA256_OUTPUT_LEN]);

impl Digest {
    /// Reads a directory that does not change. Calls `check` before each chunk, and stops at its
    /// first error.
    pub(super) fn of(root: &Path, check: impl Fn() -> io::Result<()>) -> io::Result<Digest> {
        let (mut digest, mut linked) = (Digest::default(), HashMap::new());
        visit_all(root, |path, metadata| {
            if !metadata.is_file() {
                return Ok(());
            }
            let content = match linked.get(&metadata.ino()) {
                Some(content) => *content,
                None => hash_content(&File::open(path)?, metadata.len(), &check)?,
            };
            if metadata.nlink() > 1 {
                linked.insert(metadata.ino(), content);
            }
            let name = path.strip_prefix(root).map_err(io::Error::other)?;
            let mut hash = Context::new(&SHA256);
            hash.update(content.as_ref());
            hash.update(name.as_os_str().as_bytes());
            for (byte, other) in digest.0.iter_mut().zip(hash.finish().as_ref()) {
                *byte ^= other;
            }
            Ok(())
        })?;
        Ok(digest)
    }
}

fn hash_content(
    file: &File,
    length: u64,
    check: impl Fn() -> io::Result<()>,
) -> io::Result<ring::digest::Digest> {
    let mut hash = Context::new(&SHA256);
    hash.update(&length.to_be_bytes());
    let (mut position, mut chunk) = (0, Vec::new());
    loop {
        let start = match seek(file, SeekFrom::Data(position)) {
            Ok(data) => data - data % CHUNK_BYTES,
            // only a hole follows
            Err(Errno::NXIO) => return Ok(hash.finish()),
            Err(error) => return Err(error.into()),
        };
        check()?;
        position = length.min(start + CHUNK_BYTES);
        chunk.resize((position - start).try_into().map_err(io::Error::other)?, 0);
        file.read_exact_at(&mut chunk, start)?;
        if chunk.iter().any(|byte| *byte != 0) {
            hash.update(&start.to_be_bytes());
            hash.update(&chunk);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const MIB: u64 = 1 << 20;

    /// The digest of a directory with the file `name`, which has 4 MiB and these parts.
    fn digest(name: &str, parts: &[(u64, &[u8])]) -> io::Result<Digest> {
        let directory = tempfile::tempdir()?;
        fs::create_dir(directory.path().join("inner"))?;
        fs::write(directory.path().join("inner/empty"), "")?;
        std::os::unix::fs::symlink("/dev/zero", directory.path().join("link"))?;
        let file = File::create(directory.path().join(name))?;
        file.set_len(4 * MIB)?;
        for (offset, bytes) in parts {
            file.write_all_at(bytes, *offset)?;
        }
        Digest::of(directory.path(), || Ok(()))
    }

    #[test]
    fn holes_and_zeros_are_equal() -> io::Result<()> {
        let (zeros, data) = (vec![0; 4 << 20], (MIB + 9000, &b"data"[..]));
        assert_eq!(digest("a", &[data])?, digest("a", &[(0, &zeros), data])?);
        Ok(())
    }

    #[test]
    fn lost_and_misplaced_data_differ() -> io::Result<()> {
        let original = digest("a", &[(0, b"one"), (MIB, b"two")])?;
        for (name, parts) in [
            ("a", &[(0, &b"one"[..])][..]),
            ("a", &[(0, b"one"), (2 * MIB, b"two")]),
            ("a", &[(0, b"one"), (MIB, b"two"), (4 * MIB, b"\0")]),
            ("inner/a", &[(0, b"one"), (MIB, b"two")]),
        ] {
            assert_ne!(digest(name, parts)?, original, "{name} {parts:?}");
        }
        Ok(())
    }

    #[test]
    fn a_failed_check_gives_no_digest() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        fs::write(directory.path().join("a"), "data")?;
        let full = || Err(io::ErrorKind::StorageFull.into());
        assert!(Digest::of(directory.path(), full).is_err());
        Ok(())
    }
}
