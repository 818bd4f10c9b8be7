//! The scripts in `integration/compatibility` give the results that each released version has given.
//! Its README describes them.

mod cases;
mod generated;
pub(crate) mod player;
mod recording;
pub(crate) mod results;
pub(crate) mod script;

use anyhow::{Result, ensure};
use integration::{Fleet, Version};

use player::play_all;
use script::Script;

/// The archive with the example units of a release, beside its recordings.
const EXAMPLES: &str = "examples.tar.gz";

#[test]
fn results_are_those_of_each_released_version() -> Result<()> {
    let scripts = Script::read_all(&script::directory())?;
    let present = play_all("scripts", Fleet::built()?, &Vec::from_iter(&scripts))?;
    let mut problems = Vec::new();
    for (script, present) in scripts.iter().zip(&present) {
        for version in Version::RELEASED {
            if !script.is_for(version) {
                continue;
            }
            let recorded = recording::read(version, script)?;
            problems.extend(script.problems(present, &recorded, version.number));
        }
    }
    ensure!(problems.is_empty(), "{}", problems.join("\n"));
    Ok(())
}

mod long {
    use std::process::Command;

    use super::recording::release_directory;
    use super::results::Outcome;
    use super::*;

    #[test]
    fn units_of_1_2_that_1_3_broke_run_again() -> Result<()> {
        let script = Script::parse("restored", include_str!("compatibility/restored.txt"))?;
        play_all("restored", Fleet::built()?, &[&script]).map(drop)
    }

    #[test]
    fn a_large_directory_is_one_deployment() -> Result<()> {
        let script = Script::parse("large", include_str!("compatibility/large.txt"))?;
        play_all("large", Fleet::built()?, &[&script]).map(drop)
    }

    /// With `UPDATE=1`, records the results that are missing or differ.
    #[test]
    fn the_released_programs_give_the_recorded_results() -> Result<()> {
        let (all, updates) = (
            Script::read_all(&script::directory())?,
            std::env::var_os("UPDATE").is_some(),
        );
        let selected = std::env::var("RELEASE").ok();
        let is_selected = |it: &Version| selected.as_ref().is_none_or(|number| number == it.number);
        ensure!(
            Version::RELEASED.iter().any(is_selected),
            "RELEASE={selected:?} names no release"
        );
        for version in Version::RELEASED.into_iter().filter(is_selected) {
            let fleet = Fleet::released(version)?;
            if updates {
                pack_examples(version)?;
            }
            let scripts = Vec::from_iter(all.iter().filter(|it| it.is_for(version)));
            let played = play_all("scripts-old", fleet.clone(), &scripts)?;
            for (script, mut outcomes) in scripts.into_iter().zip(played) {
                // nobody can remove a race from a release: a recording is right if the release can give it.
                // A new recording also comes from this second play, which no earlier script has affected.
                if let Err(error) = compare(version, script, &outcomes) {
                    println!("{error:#}");
                    outcomes = play_all("scripts-old", fleet.clone(), &[script])?.remove(0);
                }
                match compare(version, script, &outcomes) {
                    Err(_) if updates => recording::write(version, script, &outcomes)?,
                    compared => compared?,
                }
            }
        }
        Ok(())
    }

    fn compare(version: Version, script: &Script, outcomes: &[Outcome]) -> Result<()> {
        let recorded = recording::read(version, script)?;
        for ((step, now), then) in script.compared_steps().zip(outcomes).zip(&recorded) {
            let (place, number) = (&step.place, version.number);
            ensure!(
                step.accepts(now, then),
                "{place}, {number}: {now}-- recorded: {then}"
            );
        }
        Ok(())
    }

    fn pack_examples(version: Version) -> Result<()> {
        let directory = release_directory(version.number);
        if directory.join(EXAMPLES).exists() {
            return Ok(());
        }
        std::fs::create_dir_all(&directory)?;
        let mut tar = Command::new("tar");
        tar.args(["--sort=name", "-czf"])
            .arg(directory.join(EXAMPLES));
        tar.args(["examples", "shop"]);
        let status = tar
            .current_dir(version.folder().join("source/unitfiles"))
            .status()?;
        ensure!(status.success(), "tar: {status}");
        Ok(())
    }
}
