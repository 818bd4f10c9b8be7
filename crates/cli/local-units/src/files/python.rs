//! Keeps the compiled modules of Python valid on the machines.
//!
//! The header of a `.pyc` file identifies its source by modification time and size, or by hash (PEP
//! 552). Shipped files lose their times, so Python would ignore a module of the first kind.
//! fleetctl ships a copy with the hash instead.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use siphasher::sip::{SipHasher13, SipHasher24};
use tempfile::{NamedTempFile, TempPath};

/// The magic number, the flags, and the time and size or the hash.
const HEADER_SIZE: usize = 16;
/// The flags of a module that Python compares with the hash of its source.
const CHECKED_HASH: u32 = 0b11;
/// The magic number of Python 3.7, the first version that knows hashes.
const FIRST_WITH_HASH: u16 = 3394;
/// The first magic number of Python 3.11, which hashes with `SipHasher13`.
const FIRST_WITH_FEWER_ROUNDS: u16 = 3450;

/// Returns a copy of a compiled module with the hash of its source in the header. `None` for other
/// files, and for a module whose header does not have the present time and size of its source.
pub(super) fn with_hash(module: &Path) -> io::Result<Option<TempPath>> {
    let Some((source, found)) =
        source_of(module).and_then(|path| Some((path.clone(), path.metadata().ok()?)))
    else {
        return Ok(None);
    };
    let mut bytes = fs::read(module)?;
    // the expected header after the magic number: no flags, and the lower 32 bits of time and size
    let timed = [0, found.mtime() as u32, found.len() as u32].map(u32::to_le_bytes);
    let [low, high, b'\r', b'\n', ..] = bytes[..] else {
        return Ok(None);
    };
    let version = u16::from_le_bytes([low, high]);
    if version < FIRST_WITH_HASH || bytes.get(4..HEADER_SIZE) != Some(timed.as_flattened()) {
        return Ok(None);
    }
    let key = u32::from_le_bytes([low, high, b'\r', b'\n']).into();
    let text = fs::read(source)?;
    let hash = if version < FIRST_WITH_FEWER_ROUNDS {
        SipHasher24::new_with_keys(key, 0).hash(&text)
    } else {
        SipHasher13::new_with_keys(key, 0).hash(&text)
    };
    bytes[4..8].copy_from_slice(&CHECKED_HASH.to_le_bytes());
    bytes[8..HEADER_SIZE].copy_from_slice(&hash.to_le_bytes());
    let mut copy = NamedTempFile::new()?;
    copy.write_all(&bytes)?;
    Ok(Some(copy.into_temp_path()))
}

/// `a/__pycache__/b.cpython-311.pyc` is compiled from `a/b.py`.
fn source_of(module: &Path) -> Option<PathBuf> {
    let cache = module.parent().filter(|it| it.ends_with("__pycache__"))?;
    let name = module.file_name()?.to_str()?.strip_suffix(".pyc")?;
    Some(cache.with_file_name(format!("{}.py", name.split_once('.')?.0)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::fs::{self, File};
    use std::time::{Duration, UNIX_EPOCH};

    use super::with_hash;

    #[test]
    fn only_a_valid_module_gets_the_hash_that_python_computes() {
        let directory = tempfile::tempdir().unwrap();
        let source = directory.path().join("a.py");
        let module = directory.path().join("__pycache__/a.cpython-311.pyc");
        fs::create_dir(module.parent().unwrap()).unwrap();
        fs::write(&source, "answer = 42\n").unwrap();
        fs::write(&module, b"\xa7\r\r\n\0\0\0\0\x07\0\0\0\x0c\0\0\0code").unwrap();
        assert!(with_hash(&module).unwrap().is_none());

        let time = UNIX_EPOCH + Duration::from_secs(7);
        File::open(&source).unwrap().set_modified(time).unwrap();
        let copy = fs::read(with_hash(&module).unwrap().unwrap()).unwrap();
        // from importlib.util.source_hash of Python 3.11
        assert_eq!(
            copy,
            b"\xa7\r\r\n\x03\0\0\0\xff\x61\x93\x1f\x27\x10\xae\x19code"
        );
    }
}
