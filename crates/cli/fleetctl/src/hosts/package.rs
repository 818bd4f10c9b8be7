//! Finds the package for a machine among the files of this computer.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::Args;

/// Where the packages are.
#[derive(Debug, Args)]
pub(crate) struct PackageOptions {
    /// A package of Flotilla, or a directory with one for each kind of machine
    #[arg(long, value_name = "FILE|DIR", default_value = ".")]
    package: PathBuf,
}

/// A file that `cargo xtask package` has built.
pub(crate) struct Package {
    pub(crate) path: PathBuf,
    pub(crate) version: String,
    pub(super) kind: Kind,
}

/// The kinds of packages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Deb,
    Rpm,
    /// An archive with the programs.
    Tar,
    /// A system extension.
    Raw,
}

/// The processor of a machine.
pub(super) struct Processor {
    /// As `uname -m` calls it.
    machine: String,
    /// As Debian and Go call it.
    pub(super) debian: String,
}

impl Processor {
    /// Parses `x86_64 amd64` or `x86_64`: the kernel's name for the processor, and optionally
    /// Debian's.
    pub(super) fn parse(line: &str) -> Processor {
        let (machine, debian) = line.split_once(' ').unwrap_or((line, ""));
        let debian = match (debian, machine) {
            ("", "x86_64") => "amd64",
            ("", "aarch64") => "arm64",
            ("", other) | (other, _) => other,
        };
        Processor {
            machine: machine.to_owned(),
            debian: debian.to_owned(),
        }
    }
}

impl Kind {
    pub(super) fn named(name: &str) -> Option<Kind> {
        let mut all = [Kind::Deb, Kind::Rpm, Kind::Tar, Kind::Raw].into_iter();
        all.find(|kind| kind.name() == name)
    }

    /// Its name in the scripts.
    pub(super) fn name(self) -> &'static str {
        match self {
            Kind::Deb => "deb",
            Kind::Rpm => "rpm",
            Kind::Tar => "tar",
            Kind::Raw => "raw",
        }
    }

    /// Whether a package manager installs it, together with the programs that it recommends.
    pub(super) fn has_manager(self) -> bool {
        matches!(self, Kind::Deb | Kind::Rpm)
    }

    /// How the name of its file ends.
    fn suffix(self, Processor { machine, debian }: &Processor) -> String {
        match self {
            Kind::Deb => format!("_{debian}.deb"),
            Kind::Rpm => format!(".{machine}.rpm"),
            Kind::Tar => format!("-{machine}.tar.gz"),
            Kind::Raw => format!("-{machine}.raw"),
        }
    }
}

impl PackageOptions {
    /// Returns the package for the first of `kinds` that has one. Several of that kind are an
    /// error.
    pub(super) fn find(&self, kinds: &[Kind], processor: &Processor) -> Result<Package> {
        let (given, place) = (&self.package, self.package.display());
        let files = if given.is_file() {
            vec![given.clone()]
        } else {
            let entries = given
                .read_dir()
                .with_context(|| format!("cannot read {place}"))?;
            entries.flatten().map(|entry| entry.path()).collect()
        };
        for &kind in kinds {
            let suffix = kind.suffix(processor);
            let mut found = files.iter().filter_map(|path| {
                let name = path.file_name()?.to_str()?.strip_prefix("flotilla")?;
                let version = name.strip_prefix(['-', '_'])?.strip_suffix(&suffix)?;
                Some(Package {
                    path: path.clone(),
                    version: version.replace('~', "-"),
                    kind,
                })
            });
            match (found.next(), found.next()) {
                (Some(only), None) => return Ok(only),
                (None, _) => {}
                _ => bail!("\"{place}\" has several flotilla*{suffix}; name one with --package"),
            }
        }
        let wanted = kinds
            .iter()
            .map(|kind| format!("flotilla*{}", kind.suffix(processor)));
        let wanted = Vec::from_iter(wanted).join(" or ");
        bail!("no {wanted} at \"{place}\"; name its directory with --package")
    }

    /// The directory with the packages.
    pub(crate) fn directory(&self) -> &Path {
        match self.package.parent() {
            _ if !self.package.is_file() => &self.package,
            Some(parent) if parent != Path::new("") => parent,
            _ => Path::new("."),
        }
    }
}
