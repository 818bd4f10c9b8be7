//! `cargo xtask earlier-stories`: runs the stories of earlier releases with the present programs.
//!
//! A story is a test on real machines. The present stories are adapted whenever the product
//! changes. The stories of a release stay as they were, so they show whether scripts for that
//! release still work.

mod expected;
mod suite;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Result, ensure};
use clap::Args;
use integration::Version;

use self::expected::{ExpectedFailures, LIST, Verdict};
use self::suite::Suite;
use crate::deps;
use crate::steps::{all_passed, processors, step};
use crate::stories::{self, STORIES_PER_PROCESSOR, Story};
use crate::test::programs;

/// The releases whose stories run, newest first.
const RELEASES: [Version; 4] = [Version::V1_6, Version::V1_5, Version::V1_4, Version::V1_3];

/// Options of `cargo xtask earlier-stories`.
#[derive(Args, Default)]
pub(crate) struct Options {
    /// Run only the stories whose names contain one of these texts
    #[arg(value_name = "FILTER")]
    filters: Vec<String>,
    /// Run only the stories of this release
    #[arg(long, value_parser = RELEASES.map(|it| it.number))]
    release: Option<String>,
    /// Leave out the stories whose names contain this text, such as long::
    #[arg(long, value_name = "TEXT")]
    skip: Vec<String>,
}

/// Runs the stories with a new build, or with the programs in `$FLOTILLA_PROFILE`.
///
/// # Errors
/// A story has failed that is not in the list of expected failures, or a story in the list has passed.
pub(crate) fn run(options: &Options) -> Result<()> {
    ensure!(
        nix::unistd::geteuid().is_root(),
        "tests on real machines need root"
    );
    deps::ensure(&[deps::BUILD])?;
    if std::env::var_os("FLOTILLA_PROFILE").is_none() {
        programs::build_for_stories()?;
    }
    step("programs for real machines", stories::prepare_short)?;
    let is_selected = |version: &Version| options.release.iter().all(|it| it == version.number);
    all_passed(RELEASES.into_iter().filter(is_selected).map(|version| {
        step(&format!("stories of {}", version.number), || {
            run_release(version, options)
        })
    }))
}

fn run_release(version: Version, options: &Options) -> Result<()> {
    let suite = Suite::build(version)?;
    let mut selected = suite.stories()?;
    let (total, expected) = (selected.len(), ExpectedFailures::read(version, &selected)?);
    selected.retain(|story| !options.skip.iter().any(|text| story.0.contains(text)));
    if !options.filters.is_empty() {
        selected = stories::select(&selected, &options.filters)?;
    }
    ensure!(!selected.is_empty(), "no story is selected");
    let judge = |story: &Story| {
        let verdict = expected.judge(story, suite.run(story)?);
        println!("{}: {verdict}", story.0);
        Ok(verdict)
    };
    let (mut counts, mut surprises) = (BTreeMap::<Verdict, usize>::new(), Vec::new());
    for (story, mut verdict) in judge_in_parallel(&selected, &judge)? {
        // repeat a failed story alone: it may need an idle host, and a released story cannot be
        // corrected
        if verdict == Verdict::Failed && judge(story)? == Verdict::Passed {
            verdict = Verdict::PassedAlone;
        }
        *counts.entry(verdict).or_default() += 1;
        if matches!(verdict, Verdict::Failed | Verdict::PassedButListed) {
            surprises.push(format!("{verdict}: {}", suite.log(story).display()));
        }
    }
    println!(
        "\n{} of the {total} stories of {}:",
        selected.len(),
        version.number
    );
    for (verdict, count) in counts {
        println!("{count:>5} {verdict}");
    }
    ensure!(
        surprises.is_empty(),
        "correct the product, or {LIST}:\n{}",
        surprises.join("\n")
    );
    Ok(())
}

fn judge_in_parallel<'a>(
    stories: &'a [Story],
    judge: &(impl Fn(&Story) -> Result<Verdict> + Sync),
) -> Result<Vec<(&'a Story, Verdict)>> {
    let next = AtomicUsize::new(0);
    let work = || {
        let taken = std::iter::from_fn(|| stories.get(next.fetch_add(1, Ordering::Relaxed)));
        Vec::from_iter(taken.map(|story| judge(story).map(|verdict| (story, verdict))))
    };
    std::thread::scope(|scope| {
        let threads =
            Vec::from_iter((0..STORIES_PER_PROCESSOR * processors()).map(|_| scope.spawn(work)));
        threads
            .into_iter()
            .flat_map(|thread| {
                thread
                    .join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            })
            .collect()
    })
}
