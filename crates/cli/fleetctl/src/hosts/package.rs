//! Finds the package for a machine among the files of this computer.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use clap::Args;

/// Where the packages are.
#[derive(Debug, Args)]
pub(crate) struct PackageOptions {
    /// A .deb or .rpm of Flotilla, or a directory with one for each kind of machine
    #[arg(long, value_name = "FILE|DIR", default_value = ".")]
    package: PathBuf,
}

/// A file that `cargo xtask package` has built.
pub(crate) struct Package {
    pub(crate) path: PathBuf,
    pub(crate) version: String,
}

impl PackageOptions {
    /// Returns the only package whose name ends with `suffix`.
    pub(super) fn find(&self, suffix: &str) -> Result<Package> {
        let (given, place) = (&self.package, self.package.display());
        let files = if given.is_file() {
            vec![given.clone()]
        } else {
            let entries = given
                .read_dir()
                .with_context(|| format!("cannot read {place}"))?;
            entries.flatten().map(|it| it.path()).collect()
        };
        let mut found = files.into_iter().filter_map(|path| {
            let name = path.file_name()?.to_str()?.strip_prefix("flotilla")?;
            let version = name
                .strip_prefix(['-', '_'])?
                .strip_suffix(suffix)?
                .to_owned();
            Some(Package { path, version })
        });
        match (found.next(), found.next()) {
            (Some(only), None) => Ok(only),
            (None, _) => {
                bail!("no flotilla*{suffix} at \"{place}\"; name its directory with --package")
            }
            _ => bail!("\"{place}\" has several flotilla*{suffix}; name one with --package"),
        }
    }
}
