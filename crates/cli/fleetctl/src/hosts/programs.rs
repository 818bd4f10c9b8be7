//! Caddy and restic, which a system may lack, or have in a version that is too old.

use std::fmt;
use std::path::{Path, PathBuf};

use super::package::Processor;

/// The endings of release files such as `restic_0.17.3_linux_amd64.bz2`. A file without one is the
/// unpacked program.
const EXTENSIONS: [&str; 3] = [".tar.gz", ".bz2", ""];

/// A program that Flotilla drives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Program {
    Caddy,
    Restic,
}

/// What a machine has of a program, or could get from its distribution.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Supply {
    /// A version that is recent enough, or one that cannot be judged.
    Good,
    TooOld(Version),
    Absent,
}

/// The first two numbers of a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version(u32, u32);

/// A release of a program on this computer.
pub(super) struct Download {
    pub(super) program: Program,
    pub(super) path: PathBuf,
    pub(super) extension: &'static str,
}

impl Program {
    /// The name of its file.
    pub(super) fn name(self) -> &'static str {
        match self {
            Program::Caddy => "caddy",
            Program::Restic => "restic",
        }
    }

    fn earliest(self) -> Version {
        match self {
            Program::Caddy => Version(2, 6),
            Program::Restic => Version(0, 14),
        }
    }

    /// Judges a line of `inspect.sh` or `offers.sh`, such as `installed restic 0.12.1 compiled with go1.17`.
    pub(super) fn supply(self, line: &str) -> Supply {
        match line.split_whitespace().find_map(Version::parse) {
            _ if ["", "absent"].contains(&line) => Supply::Absent,
            Some(version) if version < self.earliest() => Supply::TooOld(version),
            _ => Supply::Good,
        }
    }

    /// Judges its line in the output of `offers.sh`.
    pub(super) fn offered_in(self, offers: &str) -> Supply {
        let mut lines = offers.lines().filter_map(|line| line.split_once(' '));
        let own = lines.find(|(name, _)| *name == self.name());
        own.map_or(Supply::Good, |(_, offer)| self.supply(offer))
    }

    /// Finds the latest release for a processor in a directory, by the name that its makers give it.
    pub(super) fn download_in(self, directory: &Path, processor: &Processor) -> Option<Download> {
        let found = os::file::entries(directory).filter_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            let rest = name.strip_prefix(self.name())?;
            let (version, extension) = rest.split_once(&format!("_linux_{}", processor.debian))?;
            // other programs have names such as `resticprofile`
            let version = match version {
                "" => None,
                text => Some(Version::parse(text.strip_prefix('_')?)?),
            };
            let download = Download {
                program: self,
                path: entry.path(),
                extension: EXTENSIONS.into_iter().find(|known| *known == extension)?,
            };
            version
                .is_none_or(|version| version >= self.earliest())
                .then_some((version, download))
        });
        found
            .max_by_key(|(version, _)| *version)
            .map(|(_, download)| download)
    }

    /// Says what is missing, and where to put it.
    pub(super) fn describe_lack(
        self,
        supply: Supply,
        directory: &Path,
        processor: &Processor,
    ) -> String {
        let (name, earliest) = (self.name(), self.earliest());
        let (purpose, extension) = match self {
            Program::Caddy => ("the front needs", ".tar.gz"),
            Program::Restic => ("backups of volumes need", ".bz2"),
        };
        let present = match supply {
            Supply::TooOld(version) => format!("only {version}"),
            _ => "none".to_owned(),
        };
        format!(
            "{purpose} {name} {earliest} or later, and the system has {present}; install it there, or put \
             its release {name}_VERSION_linux_{}{extension} into \"{}\"",
            processor.debian,
            directory.display()
        )
    }
}

impl Version {
    fn parse(word: &str) -> Option<Version> {
        let mut numbers = word.trim_start_matches('v').split('.').map(str::parse);
        Some(Version(numbers.next()?.ok()?, numbers.next()?.ok()?))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_version_that_is_known_to_be_old_is_replaced() {
        let old = "installed restic 0.12.1 compiled with go1.17 on linux/amd64";
        assert_eq!(Program::Restic.supply(old), Supply::TooOld(Version(0, 12)));
        for line in [
            "installed v2.10.0 h1:x",
            "offered 2.6.2-5",
            "installed (devel)",
            "unknown",
        ] {
            assert_eq!(Program::Caddy.supply(line), Supply::Good, "{line}");
        }
        assert_eq!(Program::Caddy.supply(""), Supply::Absent);
    }

    #[test]
    fn an_offer_is_found_by_the_name_of_its_program() {
        let offers = "restic offered 0.12.1-2\ncaddy absent";
        assert_eq!(Program::Caddy.offered_in(offers), Supply::Absent);
        assert_eq!(
            Program::Restic.offered_in(offers),
            Supply::TooOld(Version(0, 12))
        );
        assert_eq!(Program::Caddy.offered_in(""), Supply::Good);
    }
}
