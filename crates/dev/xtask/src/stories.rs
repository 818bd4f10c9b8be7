//! `cargo xtask stories`: runs the tests on real machines.
//!
//! A story runs in continuous integration unless it is in a module named `long`.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use clap::Args;
use integration::{ONLY_HOST_SYSTEM, Version};

use crate::steps::{both, processors, step};
use crate::test::programs::{self, cargo_test};
use crate::{deps, previous_release};

/// The subjects whose short stories `cargo xtask test` runs: the two promises, the data, and one path
/// through each main feature. Their machines run the host's system, so that the command needs no other.
const MAIN_SUBJECTS: [&str; 15] = [
    "alarms",
    "compatibility",
    "conformance",
    "deployments",
    "exec",
    "fencing",
    "front",
    "lost_machines",
    "namespaces",
    "network",
    "power_fencing",
    "unit_lifecycle",
    "volume_backups",
    "volumes",
    "web_page",
];

/// The stories for each processor that run at the same time. More would saturate the processors,
/// and save little time.
pub(crate) const STORIES_PER_PROCESSOR: usize = 3;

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
}

/// A test in `integration/tests/stories`, by its path: `volumes::long::a_volume_changes_its_mode`.
#[derive(Clone)]
pub(crate) struct Story(pub(crate) String);

impl Story {
    /// The first module of its path.
    pub(crate) fn subject(&self) -> &str {
        self.0.split("::").next().unwrap_or_default()
    }

    /// Whether a module in its path, or the test itself, has this name.
    pub(crate) fn is_in(&self, module: &str) -> bool {
        self.0.split("::").any(|name| name == module)
    }

    /// Whether its path has the word "upgrade". Such a story may run any earlier release.
    pub(crate) fn is_about_upgrade(&self) -> bool {
        self.0
            .split([':', '_'])
            .any(|word| matches!(word, "upgrade" | "upgrades"))
    }

    pub(crate) fn is_long(&self) -> bool {
        self.is_in("long")
    }

    /// Whether its time limits hold only while no other story runs.
    pub(crate) fn needs_idle_host(&self) -> bool {
        self.is_in("alone") || self.is_in("virtual_machine")
    }
}

/// Runs the short stories.
///
/// # Errors
/// A story failed, or a filter selects no story.
pub(crate) fn run(options: &Options) -> Result<()> {
    ensure!(
        options.list || nix::unistd::geteuid().is_root(),
        "tests on real machines need root"
    );
    let mut stories = list()?;
    stories.retain(|story| !story.is_long());
    if options.others {
        stories.retain(|story| !MAIN_SUBJECTS.contains(&story.subject()));
    }
    if !options.filters.is_empty() {
        stories = select(&stories, &options.filters).context(
            "\"cargo xtask stories --list\" names the stories; CONTRIBUTING.md shows how to run a long one",
        )?;
    }
    if options.list {
        stories.iter().for_each(|story| println!("{}", story.0));
        return Ok(());
    }
    step("programs for real machines", prepare_short)?;
    run_on(None, &stories)
}

/// Runs the short stories of the main subjects.
pub(crate) fn run_main() -> Result<()> {
    let mut stories = list()?;
    stories.retain(|story| !story.is_long() && MAIN_SUBJECTS.contains(&story.subject()));
    for subject in MAIN_SUBJECTS {
        let exists = stories.iter().any(|story| story.subject() == subject);
        ensure!(
            exists,
            "{subject} has no story; correct MAIN_SUBJECTS in {}",
            file!()
        );
    }
    let mut harness = harness(&stories)?;
    if std::env::var_os("FLOTILLA_RELEASE").is_none() {
        harness.env(ONLY_HOST_SYSTEM, "1");
    }
    run_harness(&mut harness, "real machines")
}

/// Installs what [`run_main`] and the demo use.
pub(crate) fn prepare_main() -> Result<()> {
    deps::ensure(&[
        deps::LAB,
        deps::SHOP,
        deps::MAIN_STORIES,
        deps::BROWSER,
        deps::EVERYDAY,
    ])
}

/// Installs and builds what the short stories use. While stories run, that would slow them down.
pub(crate) fn prepare_short() -> Result<()> {
    let install = || {
        prepare_main()?;
        deps::ensure(&[
            deps::SHORT_STORIES,
            deps::DEFAULT_CLIENTS,
            deps::PATRONI,
            deps::RELEASES,
        ])?;
        integration::api_tools()?;
        integration::create_common_releases()
    };
    both(install, || previous_release::build(&[Version::PREVIOUS]))
}

/// Builds the stories and the programs that they run, and returns all stories.
///
/// # Errors
/// The build fails, or continuous integration would run no story of a subject.
pub(crate) fn list() -> Result<Vec<Story>> {
    deps::ensure(&[deps::BUILD])?;
    programs::build_for_stories()?;
    let mut command = cargo_test();
    command.args(["--quiet", "--test=machines", "--"]);
    let stories = listed_by(&mut command)?;
    let untested = subjects_without_short_story(&stories).join(", ");
    ensure!(
        untested.is_empty(),
        "continuous integration would run no story of {untested}; move one out of the module `long`"
    );
    Ok(stories)
}

/// Returns the stories of a test program.
pub(crate) fn listed_by(command: &mut Command) -> Result<Vec<Story>> {
    let output = command
        .arg("--list")
        .stderr(Stdio::inherit())
        .output()
        .context("listing the stories")?;
    ensure!(
        output.status.success(),
        "cannot list the stories ({})",
        output.status
    );
    let lines = String::from_utf8_lossy(&output.stdout);
    let names = lines.lines().filter_map(|line| line.strip_suffix(": test"));
    Ok(Vec::from_iter(names.map(|name| Story(name.to_owned()))))
}

fn subjects_without_short_story(stories: &[Story]) -> Vec<&str> {
    let mut subjects = BTreeSet::from_iter(stories.iter().map(Story::subject));
    for story in stories.iter().filter(|story| !story.is_long()) {
        subjects.remove(story.subject());
    }
    Vec::from_iter(subjects)
}

/// Returns the stories whose names contain one of the filters.
///
/// # Errors
/// A filter selects nothing. The test harness would report that as a success.
pub(crate) fn select(stories: &[Story], filters: &[impl AsRef<str>]) -> Result<Vec<Story>> {
    let filters = || filters.iter().map(AsRef::as_ref);
    for filter in filters() {
        let is_used = stories.iter().any(|story| story.0.contains(filter));
        ensure!(is_used, "no story matches {filter:?}");
    }
    let is_selected = |story: &&Story| filters().any(|filter| story.0.contains(filter));
    Ok(stories.iter().filter(is_selected).cloned().collect())
}

/// Runs stories on machines with a Debian release, or with the host's system.
pub(crate) fn run_on(release: Option<&str>, stories: &[Story]) -> Result<()> {
    let mut harness = harness(stories)?;
    harness.envs(release.map(|release| ("FLOTILLA_RELEASE", release)));
    run_harness(&mut harness, release.unwrap_or("real machines"))
}

/// The command that runs these stories.
fn harness(stories: &[Story]) -> Result<Command> {
    // without a name, the harness would run all stories
    ensure!(!stories.is_empty(), "no story is selected");
    let threads = format!("--test-threads={}", STORIES_PER_PROCESSOR * processors());
    let mut command = cargo_test();
    command.args(["--test=machines", "--", &threads, "--exact"]);
    command.args(stories.iter().map(|story| &story.0));
    Ok(command)
}

fn run_harness(harness: &mut Command, machines: &str) -> Result<()> {
    programs::flush()?;
    step(&format!("stories on {machines}"), || {
        let status = harness.status().context("running cargo")?;
        ensure!(
            status.success(),
            "{status}; the failed stories are listed above"
        );
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stories() -> [Story; 3] {
        [
            "jobs::a_long_job",
            "jobs::long::on_etcd",
            "guides::long::tutorial",
        ]
        .map(|name| Story(name.to_owned()))
    }

    #[test]
    fn a_subject_with_only_long_stories_is_found() {
        assert_eq!(subjects_without_short_story(&stories()), ["guides"]);
    }

    #[test]
    fn each_filter_must_select_a_story() {
        assert!(select(&stories(), &["jobs", "etcd"]).is_ok_and(|selected| selected.len() == 2));
        assert!(select(&stories(), &["jobs", "tutorail"]).is_err());
    }
}
