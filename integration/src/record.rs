//! The record of a lab (`lab.json`), through which other processes find it.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};

use crate::Process;
use crate::router::{RouterPort, Uplink};

/// The record of a lab.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The name of the lab, which is part of the names of its directory, namespaces and control
    /// groups.
    pub(crate) name: String,
    /// The seed of the machine ids.
    pub(crate) seed: String,
    /// The process whose end removes the lab; `None` if it is kept.
    pub(crate) owner: Option<Process>,
    /// The number of machines, `m1` to `mN`.
    pub(crate) machines: usize,
    /// Whether the machines run the host's docker, and not the script that stands in for it.
    #[serde(default)]
    pub(crate) docker: bool,
    /// The Debian release of the machines; `None` for the host's own.
    #[serde(default)]
    pub(crate) release: Option<String>,
    /// The uplinks of the machines, of which the last one repeats; empty without a router.
    #[serde(default)]
    pub(crate) uplinks: Vec<Uplink>,
}

impl Record {
    /// Creates the record of a new lab. Fails if the name is in use.
    pub(crate) fn claim(name: &str, seed: &str, release: Option<String>) -> Result<Record> {
        check_name(name)?;
        let _lock = lock()?;
        if let Some(taken) = Self::read(name)? {
            bail!(
                "the lab {name:?} exists already ({}); remove it with: cargo xtask lab down --name {name}",
                taken.describe_owner()
            );
        }
        let record = Record {
            name: name.to_owned(),
            seed: seed.to_owned(),
            owner: Some(Process::current()?),
            machines: 0,
            docker: false,
            release,
            uplinks: Vec::new(),
        };
        fs::create_dir_all(record.folder())
            .with_context(|| format!("making {}", record.folder().display()))?;
        record.write()?;
        Ok(record)
    }

    /// Where a machine is connected to the router, if the lab has one.
    pub(crate) fn router_port(&self, number: usize) -> Option<RouterPort> {
        Some(RouterPort {
            uplink: *self.uplinks.iter().take(number).next_back()?,
            number: number.try_into().ok()?,
        })
    }

    fn describe_owner(&self) -> String {
        self.owner.map_or("kept".to_owned(), |owner| {
            format!("of process {}", owner.pid)
        })
    }

    /// Reads the record of a lab; `None` if it does not exist.
    pub(crate) fn read(name: &str) -> Result<Option<Record>> {
        let path = home().join(name).join("lab.json");
        let text = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            text => text.with_context(|| format!("reading {}", path.display()))?,
        };
        serde_json::from_slice(&text)
            .map(Some)
            .with_context(|| format!("reading {}", path.display()))
    }

    /// Writes the record atomically.
    pub(crate) fn write(&self) -> Result<()> {
        let path = self.folder().join("lab.json");
        replace(&path, &serde_json::to_vec_pretty(self)?)
    }

    /// The folder of the lab.
    pub(crate) fn folder(&self) -> PathBuf {
        home().join(&self.name)
    }
}

/// Replaces a file atomically.
pub(crate) fn replace(path: &Path, content: &[u8]) -> Result<()> {
    let draft = path.with_extension("draft");
    fs::write(&draft, content)
        .and_then(|()| fs::rename(&draft, path))
        .with_context(|| format!("writing {}", path.display()))
}

/// The directory of all labs: `$FLOTILLA_LAB_DIR`, or `/var/lib/flotilla-lab`.
pub fn home() -> PathBuf {
    std::env::var_os("FLOTILLA_LAB_DIR")
        .map_or_else(|| "/var/lib/flotilla-lab".into(), PathBuf::from)
}

/// The records of all labs, by name.
pub(crate) fn all() -> Result<Vec<Record>> {
    let entries = match fs::read_dir(home()) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.with_context(|| format!("reading {}", home().display()))?,
    };
    let mut names: Vec<_> = entries
        .flatten()
        .filter_map(|entry| entry.file_name().into_string().ok())
        .collect();
    names.sort();
    // a lab may be removed between listing and reading
    names
        .iter()
        .filter(|name| check_name(name).is_ok())
        .filter_map(|name| Record::read(name).transpose())
        .collect()
}

/// Locks the directory of all labs until the file is dropped.
pub(crate) fn lock() -> Result<File> {
    let path = home().join(".lock");
    fs::create_dir_all(home()).with_context(|| format!("making {}", home().display()))?;
    let file = File::create(&path).with_context(|| format!("opening {}", path.display()))?;
    file.lock()
        .with_context(|| format!("locking {}", path.display()))?;
    Ok(file)
}

/// Checks that a lab's name can be part of file names, host names and namespace names.
fn check_name(name: &str) -> Result<()> {
    let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let good = (1..=32).contains(&name.len())
        && name.bytes().all(plain)
        && !name.starts_with('-')
        && !name.ends_with('-');
    ensure!(
        good,
        "invalid name {name:?}: use 1 to 32 of a-z, 0-9 and -, but no - at the beginning or end"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::check_name;

    #[test]
    fn names_must_be_valid_in_paths_and_host_names() {
        for good in ["a", "power-loss", "power-loss-4711", "3"] {
            assert!(check_name(good).is_ok(), "{good}");
        }
        for bad in [
            "",
            "-",
            "a-",
            "..",
            "a/b",
            "a.b",
            "Lab",
            "a b",
            &"a".repeat(33),
        ] {
            assert!(check_name(bad).is_err(), "{bad:?}");
        }
    }
}
