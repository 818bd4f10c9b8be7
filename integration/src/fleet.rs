//! Installs fleet on machines of the lab, with `setup-machine.sh`.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::cargo::workspace;
use crate::{release, shell};

/// A released version of Flotilla.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Version {
    /// Such as `1.0.0`.
    pub number: &'static str,
    /// The commit that it was built from.
    pub commit: &'static str,
}

impl Version {
    /// The latest release. No test runs the programs of an earlier one.
    pub const PREVIOUS: Version = Version {
        number: "1.7.0",
        commit: "8ce4e23f",
    };

    /// Where `cargo xtask previous-release` puts its `source` and its `programs`, for all clones on
    /// this host.
    pub fn folder(self) -> PathBuf {
        release::home().join(format!("flotilla-{}", self.number))
    }
}

/// The programs and the configuration to install.
#[derive(Debug, Clone)]
pub struct Fleet {
    programs: PathBuf,
    /// The source code of the programs, with `setup-machine.sh` and the unit files.
    source: PathBuf,
    conf: Vec<String>,
    enable: bool,
    docs: bool,
}

impl Fleet {
    /// The programs that cargo has built last, with an empty fleet.conf.
    ///
    /// They are taken from cargo's target directory, profile `$FLOTILLA_PROFILE` (else `debug`).
    ///
    /// # Errors
    /// The programs have not been built.
    pub fn built() -> Result<Fleet> {
        let profile = std::env::var("FLOTILLA_PROFILE").unwrap_or_else(|_| "debug".to_owned());
        Self::from_folder(crate::target_dir().join(profile))
    }

    /// The programs in a directory.
    ///
    /// # Errors
    /// A program is missing.
    pub fn from_folder(programs: impl Into<PathBuf>) -> Result<Fleet> {
        let programs = programs.into();
        for program in ["fleetd", "fleetctl"] {
            let built = programs.join(program).exists();
            ensure!(
                built,
                "{program} is not in {}; build it with: cargo build -p fleetd -p fleetctl",
                programs.display()
            );
        }
        Ok(Fleet {
            programs,
            source: workspace(),
            conf: Vec::new(),
            enable: true,
            docs: false,
        })
    }

    /// The programs of the previous release, with their own unit files.
    ///
    /// # Errors
    /// The programs have not been built, or a main story asks for them.
    pub fn previous() -> Result<Fleet> {
        ensure!(
            std::env::var_os(release::ONLY_HOST_SYSTEM).is_none(),
            "\"cargo xtask test\" does not build the previous release; move the story to a subject that is not in MAIN_SUBJECTS"
        );
        let folder = Version::PREVIOUS.folder();
        let fleet = Self::from_folder(folder.join("programs"));
        Ok(Fleet {
            source: folder.join("source"),
            ..fleet.context("the previous release; build it with: cargo xtask previous-release")?
        })
    }

    /// Adds a line to fleet.conf: `agent_ttl="5s"`.
    #[must_use]
    pub fn conf(mut self, line: impl Into<String>) -> Fleet {
        self.conf.push(line.into());
        self
    }

    /// fleetd does not start with the machine.
    #[must_use]
    pub fn disabled(mut self) -> Fleet {
        self.enable = false;
        self
    }

    /// Also installs manual pages, shell completions and examples, which take most of the time of an
    /// installation.
    #[must_use]
    pub fn with_docs(mut self) -> Fleet {
        self.docs = true;
        self
    }

    /// The folder with `fleetd` and `fleetctl`.
    pub fn programs(&self) -> &Path {
        &self.programs
    }

    pub(crate) fn program_files(&self) -> [PathBuf; 2] {
        ["fleetd", "fleetctl"].map(|program| self.programs.join(program))
    }

    /// Installs fleet on a root file system. Adds `address` as `public_ip=` to fleet.conf if that is
    /// missing.
    pub(crate) fn install(&self, root: &Path, address: Option<IpAddr>) -> Result<()> {
        let mut script = Command::new("/bin/sh");
        script
            .arg(self.source.join("integration/setup-machine.sh"))
            .arg("--link")
            .args((!self.docs).then_some("--no-docs"))
            .args(self.enable.then_some("--enable"));
        script
            .arg("--root")
            .arg(root)
            .arg("--programs")
            .arg(&self.programs);
        script.arg("--unitfiles").arg(self.source.join("unitfiles"));
        for line in self.lines(address) {
            script.arg("--conf").arg(line);
        }
        shell::read(&mut script)
            .context("installing fleet")
            .map(drop)
    }

    fn lines(&self, address: Option<IpAddr>) -> Vec<String> {
        let mut lines = self.conf.clone();
        if let Some(address) = address
            && !lines
                .iter()
                .any(|line| line.trim_start().starts_with("public_ip"))
        {
            lines.push(format!("public_ip=\"{address}\""));
        }
        lines
    }
}
