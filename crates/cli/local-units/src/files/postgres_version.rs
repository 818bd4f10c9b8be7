//! The major version of PostgreSQL, for the units that ship `@postgres`.
//!
//! The file `postgres-version` beside the units declares it. Without that file, the first `apply`
//! takes it from the machines, and later ones keep it. The units then assert that version's server, so
//! placement and the status check it like any other need.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Context;
use api_types::v2::MachineSummary;
use client::Client;
use terminal::output;
use unitfile::{UnitFile, UnitName};

use crate::local_file::{self, MAX_SOURCE_BYTES, cannot_read};

/// The name of the file that declares the version.
pub(super) const DECLARATION: &str = "postgres-version";

const VARIABLE: &str = "POSTGRES_VERSION=";
const ASSUMED: &str = " POSTGRES_VERSION_ASSUMED=";

/// The version in a unit file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Pin {
    major: u16,
    /// No person has declared it, so the programs upgrade nothing.
    is_assumed: bool,
}

impl Pin {
    pub(super) fn of(file: &UnitFile) -> Option<Pin> {
        let lines = file.values("Service", "Environment");
        let line = lines.filter_map(|it| it.strip_prefix(VARIABLE)).last()?;
        let (major, assumed) = line.split_once(ASSUMED)?;
        Some(Pin {
            major: major.parse().ok()?,
            is_assumed: !assumed.is_empty(),
        })
    }

    /// The sections of a drop-in.
    pub(super) fn sections(self) -> String {
        let (major, assumed) = (self.major, if self.is_assumed { "yes" } else { "" });
        format!(
            "[Unit]\nAssertFileIsExecutable=/usr/lib/postgresql/{major}/bin/postgres\n\
             [Service]\nEnvironment={VARIABLE}{major}{ASSUMED}{assumed}\n"
        )
    }
}

/// Returns the version of the units of one directory; none if it is in doubt.
///
/// # Errors
/// The declaration is not valid.
pub(super) async fn choose(
    client: &Client,
    directory: &Path,
    units: &[(&UnitName, &UnitFile)],
) -> anyhow::Result<Option<Pin>> {
    let (mut exists, mut pinned) = (false, None);
    for (name, file) in units {
        let stored = client
            .unit(&client.namespace().qualify(name.as_str()))
            .await;
        let stored = stored.ok().flatten();
        exists |= stored.is_some();
        let stored = stored.and_then(|unit| Pin::of(&client::unit_file(&unit).ok()?));
        // an export has the version in its unit files
        pinned = Pin::of(file).or(stored);
        if pinned.is_some() {
            break;
        }
    }
    let path = directory.join(DECLARATION);
    if let Some(major) = read_declaration(&path)? {
        if let Some(later) = pinned.filter(|it| it.major > major && !it.is_assumed) {
            output::eprint(&format!(
                "{}: note: if the database has been upgraded to {}, this does not take it back; \
                 the guide to PostgreSQL shows the way",
                path.display(),
                later.major
            ));
        }
        let is_assumed = false;
        return Ok(Some(Pin { major, is_assumed }));
    }
    if pinned.is_some() {
        return Ok(pinned);
    }
    let machines = client.machine_summaries().await.unwrap_or_default();
    let (installed, is_assumed) = (count_installed(&machines), true);
    let major = assume(&installed, exists);
    if major.is_none() && !installed.is_empty() {
        output::eprint(&format!(
            "{}: note: the machines have several versions of PostgreSQL; write that of the \
             database into this file, so that placement checks it",
            path.display()
        ));
    }
    Ok(major.map(|major| Pin { major, is_assumed }))
}

fn read_declaration(path: &Path) -> anyhow::Result<Option<u16>> {
    if !path.exists() {
        return Ok(None);
    }
    let bytes = local_file::read_found(path, MAX_SOURCE_BYTES).with_context(cannot_read(path))?;
    let major = unitfile::decode_lossy(&bytes).trim().parse().ok();
    let major = major.with_context(|| {
        format!("{DECLARATION} must have only a major version of PostgreSQL, such as 17")
    })?;
    Ok(Some(major))
}

/// The number of machines that have each version.
fn count_installed(machines: &[MachineSummary]) -> BTreeMap<u16, usize> {
    let versions = || machines.iter().flat_map(|it| &it.postgres).copied();
    let count = |major| (major, versions().filter(|it| *it == major).count());
    BTreeSet::from_iter(versions())
        .into_iter()
        .map(count)
        .collect()
}

/// A new database gets the latest of the most common versions. An existing one could have any.
fn assume(installed: &BTreeMap<u16, usize>, exists: bool) -> Option<u16> {
    let best = installed
        .iter()
        .max_by_key(|(major, count)| (**count, **major));
    best.filter(|_| !exists || installed.len() == 1)
        .map(|(major, _)| *major)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_version_is_assumed_only_without_doubt() {
        for (installed, exists, assumed) in [
            (&[][..], false, None),
            (&[(15, 3)], true, Some(15)),
            (&[(15, 3), (17, 3)], false, Some(17)),
            (&[(15, 3), (17, 1)], false, Some(15)),
            (&[(15, 3), (17, 3)], true, None),
        ] {
            let installed = installed.iter().copied().collect();
            assert_eq!(assume(&installed, exists), assumed, "{installed:?}");
        }
    }

    #[test]
    fn a_pin_is_found_again() {
        for is_assumed in [false, true] {
            let pin = Pin {
                major: 17,
                is_assumed,
            };
            let file = UnitFile::parse(pin.sections().as_bytes()).unwrap();
            assert_eq!(Pin::of(&file), Some(pin));
        }
    }

    #[test]
    fn a_declaration_is_read_as_people_save_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, major) in [
            (&b"17\r\n"[..], Some(17)),
            (b"\xef\xbb\xbf 17", Some(17)),
            (b"\xff\xfe1\x007\x00\r\x00\n\x00", Some(17)),
            (b"17.4", None),
            (b"", None),
        ] {
            std::fs::write(&file, text).unwrap();
            assert_eq!(read_declaration(file.path()).ok().flatten(), major);
        }
    }
}
