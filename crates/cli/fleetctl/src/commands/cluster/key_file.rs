//! Reads the files with the keys of encrypted backups.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use anyhow::{Context, anyhow};
use backup::KeyError;

/// How much of a file is read. That is far more than any list of keys needs.
const MAX_BYTES: u64 = 1 << 20;

/// Returns the keys of all files that were given with `option`.
pub(super) fn read_keys<Key: FromStr<Err = KeyError>>(
    option: &str,
    paths: &[PathBuf],
) -> anyhow::Result<Vec<Key>> {
    let mut keys = Vec::new();
    for path in paths {
        let name = backup::printable(&path.to_string_lossy());
        keys.extend(read(path).with_context(|| format!("cannot use {option} {name}"))?);
    }
    Ok(keys)
}

fn read<Key: FromStr<Err = KeyError>>(path: &Path) -> anyhow::Result<Vec<Key>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_BYTES).read_to_end(&mut bytes)?;
    backup::parse_key_file(&unitfile::decode_lossy(&bytes)).map_err(|problem| anyhow!(problem))
}
