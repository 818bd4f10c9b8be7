//! `cargo xtask stories`: runs the tests on real machines.

mod load;
mod queue;
mod suite;

use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use clap::Args;
use integration::ONLY_HOST_SYSTEM;

pub(crate) use self::suite::{Story, Suite};
use crate::build::target_dir;
use crate::steps::{both, step};
use crate::test::programs::{self, TestProgram};
use crate::{deps, previous_release};

/// Options of `cargo xtask stories`.
#[derive(Args)]
pub(crate) struct Options {
    /// Run only the stories whose names contain one of these texts
    #[arg(value_name = "FILTER")]
    filters: Vec<String>,
    /// Print the names of the stories instead of running them
    #[arg(long)]
    list: bool,
    /// Leave out the main stories, which `cargo xtask test` runs
    #[arg(long)]
    others: bool,
    /// Include the long stories of `cargo xtask test --all`
    #[arg(long)]
    all: bool,
    /// Include the long stories, and those of `cargo xtask test --nightly`
    #[arg(long, conflicts_with = "all")]
    nightly: bool,
}

/// Runs the stories that the options select.
///
/// # Errors
/// A story failed, or a filter selects no story.
pub(crate) fn run(options: &Options) -> Result<()> {
    ensure!(
        options.list || nix::unistd::geteuid().is_root(),
        "tests on real machines need root"
    );
    let last = match options {
        Options { nightly: true, .. } => Suite::Nightly,
        Options { all: true, .. } => Suite::Long,
        _ => Suite::Short,
    };
    let mut stories = Stories::build()?
        .only(|story| story.suite() <= last && !(options.others && story.suite() == Suite::Main));
    if !options.filters.is_empty() {
        stories = stories.matching(&options.filters).context(
            "--list names the stories; --all includes the long ones, and --nightly all others",
        )?;
    }
    if options.list {
        stories.list.iter().for_each(|story| println!("{story}"));
        return Ok(());
    }
    stories.prepare()?;
    stories.run_on(None)
}

/// Some stories, and their program.
pub(crate) struct Stories {
    program: TestProgram,
    list: Vec<Story>,
}

impl Stories {
    /// Builds the stories and the programs that they run, and returns all stories.
    ///
    /// # Errors
    /// The build fails, or the stories do not fit the tables of [`suite`].
    pub(crate) fn build() -> Result<Stories> {
        deps::ensure_build()?;
        let program = programs::build_for_stories()?;
        let mut command = Command::new(&program.path);
        let output = command.arg("--list").stderr(Stdio::inherit()).output()?;
        ensure!(output.status.success(), "cannot list the stories");
        let lines = String::from_utf8(output.stdout)?;
        let names = lines.lines().filter_map(|line| line.strip_suffix(": test"));
        let list = Vec::from_iter(names.map(Story::new));
        suite::check(&list)?;
        Ok(Stories { program, list })
    }

    pub(crate) fn only(mut self, is_kept: impl FnMut(&Story) -> bool) -> Stories {
        self.list.retain(is_kept);
        self
    }

    /// Keeps the stories whose names contain one of the filters.
    ///
    /// # Errors
    /// A filter selects nothing.
    pub(crate) fn matching(self, filters: &[impl AsRef<str>]) -> Result<Stories> {
        suite::ensure_each_matches(&self.list, filters)?;
        Ok(self.only(|story| story.matches(filters)))
    }

    /// Installs and builds what the stories use. While stories run, that would slow them down.
    pub(crate) fn prepare(&self) -> Result<()> {
        let last = self.list.iter().map(Story::suite).max();
        step("programs for real machines", || {
            prepare(last.unwrap_or(Suite::Main))
        })
    }

    /// Runs the stories on machines with a Debian release, or with the host's system.
    ///
    /// # Errors
    /// A story failed, or there is none.
    pub(crate) fn run_on(&self, release: Option<&str>) -> Result<()> {
        ensure!(!self.list.is_empty(), "no story is selected");
        let mut variables = Vec::from_iter(release.map(|release| ("FLOTILLA_RELEASE", release)));
        let is_main = self.list.iter().all(|story| story.suite() == Suite::Main);
        if is_main && release.is_none() && std::env::var_os("FLOTILLA_RELEASE").is_none() {
            variables.push((ONLY_HOST_SYSTEM, "1"));
        }
        let home = target_dir()
            .join("stories")
            .join(release.unwrap_or_default());
        programs::flush()?;
        step(
            &format!("stories on {}", release.unwrap_or("real machines")),
            || queue::run(&self.program, &self.list, &variables, &home),
        )
    }
}

/// Installs and builds what the stories of a suite and of the earlier ones use.
pub(crate) fn prepare(suite: Suite) -> Result<()> {
    deps::ensure(&[
        deps::LAB,
        deps::SHOP,
        deps::MAIN_STORIES,
        deps::BROWSER,
        deps::EVERYDAY,
    ])?;
    if suite == Suite::Main {
        return Ok(());
    }
    let install = || {
        deps::ensure(&[
            deps::SHORT_STORIES,
            deps::DEFAULT_CLIENTS,
            deps::PATRONI,
            deps::RELEASES,
        ])?;
        integration::api_tools()?;
        integration::create_common_releases()?;
        if suite >= Suite::Long {
            deps::ensure(&[deps::LONG_STORIES])?;
            integration::backup_programs()?;
        }
        if suite == Suite::Nightly {
            deps::ensure(&[deps::VAGRANT, deps::VIRTUAL_MACHINE])?;
        }
        Ok(())
    };
    both(install, previous_release::build)
}
