//! Builds and runs the stories of one release, in `target/earlier-stories`.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;
use std::{env, iter};

use anyhow::{Context, Result};
use integration::{Fleet, Version};

use crate::build::{run_in_workspace, target_dir};
use crate::previous_release;
use crate::stories::{self, Story};
use crate::test::programs;

/// Copies what installs the present programs into the source code at `$0`. The examples stay.
const COPY_INSTALLATION: &str = r#"cp -R --parents SECURITY.md packaging integration/setup-machine.sh $(find unitfiles -maxdepth 1 -type f) "$0""#;

/// What the released stories print if the programs of a still earlier release are missing.
const LACKS_RELEASE: &str = "build it with: cargo xtask previous-release";

/// How a story has ended.
#[derive(Clone, Copy)]
pub(super) enum Outcome {
    Passed,
    Failed,
    Ignored,
    LacksRelease,
}

/// The built stories of a release, with its guides and examples.
pub(super) struct Suite {
    source: PathBuf,
    test_program: PathBuf,
    /// The directory with the present fleetd and fleetctl.
    programs: PathBuf,
    /// Keeps a second run out. The releases share a target directory, in which each build replaces
    /// the program `conformance`.
    _lock: File,
}

impl Suite {
    pub(super) fn build(version: Version) -> Result<Suite> {
        let programs = Fleet::built()?.programs().canonicalize()?;
        let home = std::path::absolute(target_dir().join("earlier-stories"))?;
        let source = home.join(version.number);
        fs::create_dir_all(&source).with_context(|| format!("making {}", source.display()))?;
        let lock = File::create(home.join("lock"))?;
        lock.try_lock()
            .context("another \"cargo xtask earlier-stories\" is running")?;
        fs::remove_dir_all(&source)?;
        let releases = source.join("target/releases");
        fs::create_dir_all(&releases)?;
        fs::create_dir(source.join("logs"))?;
        for release in Version::RELEASED {
            symlink(release.folder(), releases.join(release.number))?;
        }
        previous_release::unpack(version.commit, &source)?;
        run_in_workspace(
            Command::new("sh")
                .args(["-c", COPY_INSTALLATION])
                .arg(&source),
        )?;
        // the stories expect the programs to print the version of their own package
        let manifest = source.join("integration/Cargo.toml");
        let present = concat!("\nversion = \"", env!("CARGO_PKG_VERSION"), "\"");
        fs::write(
            &manifest,
            fs::read_to_string(&manifest)?.replace("\nversion.workspace = true", present),
        )?;
        let test_program = programs::build_stories_of(&source, &home.join("target"))?;
        programs::flush()?;
        Ok(Suite {
            source,
            test_program,
            programs,
            _lock: lock,
        })
    }

    pub(super) fn stories(&self) -> Result<Vec<Story>> {
        stories::listed_by(&mut Command::new(&self.test_program))
    }

    /// The file with the output of all attempts of a story.
    pub(super) fn log(&self, story: &Story) -> PathBuf {
        // GitHub refuses an artifact with a colon in a file's name
        self.source.join("logs").join(story.0.replace("::", "-"))
    }

    pub(super) fn run(&self, story: &Story) -> Result<Outcome> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log(story))?;
        let mut command = Command::new(&self.test_program);
        if story.is_in("virtual_machine") {
            // these stories expect qemu on the search path
            let path = env::var_os("PATH").unwrap_or_default();
            let path = iter::once(integration::emulator()?).chain(env::split_paths(&path));
            command.env("PATH", env::join_paths(path)?);
        }
        let status = command
            .args(["--exact", &story.0])
            .current_dir(self.source.join("integration"))
            .env("FLOTILLA_PROFILE", &self.programs)
            // a story that builds something would test the code of its own release
            .env("CARGO", "false")
            .env_remove("CARGO_TARGET_DIR")
            .env_remove("UPDATE")
            .stdout(log.try_clone()?)
            .stderr(log)
            .status()
            .with_context(|| format!("running {}", story.0))?;
        let output = fs::read(self.log(story))?;
        let output = String::from_utf8_lossy(&output);
        Ok(match status.success() {
            true if output.contains("ok. 1 passed") => Outcome::Passed,
            true => Outcome::Ignored,
            false if output.contains(LACKS_RELEASE) => Outcome::LacksRelease,
            false => Outcome::Failed,
        })
    }
}
