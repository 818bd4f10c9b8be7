//! The scripts in `integration/compatibility` give the results that the previous release has given.
//! Its README describes them.

mod cases;
mod generated;
pub(crate) mod player;
mod recording;
pub(crate) mod results;
pub(crate) mod script;

use anyhow::{Result, ensure};
use integration::Fleet;

use player::play_all;
use script::Script;

#[test]
fn results_are_those_of_the_previous_release() -> Result<()> {
    let scripts = Script::read_all(&script::directory())?;
    let present = play_all("scripts", Fleet::built()?, &Vec::from_iter(&scripts))?;
    let mut problems = Vec::new();
    for (script, present) in scripts.iter().zip(&present) {
        problems.extend(script.problems(present, &recording::read(script)?));
    }
    ensure!(problems.is_empty(), "{}", problems.join("\n"));
    Ok(())
}

mod long {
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
        let scripts = Script::read_all(&script::directory())?;
        let updates = std::env::var_os("UPDATE").is_some();
        let played = play_all("scripts-old", Fleet::previous()?, &Vec::from_iter(&scripts))?;
        for (script, mut outcomes) in scripts.iter().zip(played) {
            // A release keeps its races, so a recording is right if the release can give it. A new
            // recording also comes from this second play, which no earlier script has affected.
            if let Err(error) = compare(script, &outcomes) {
                println!("{error:#}");
                outcomes = play_all("scripts-old", Fleet::previous()?, &[script])?.remove(0);
            }
            match compare(script, &outcomes) {
                Err(_) if updates => recording::write(script, &outcomes)?,
                compared => compared?,
            }
        }
        Ok(())
    }

    fn compare(script: &Script, outcomes: &[Outcome]) -> Result<()> {
        let recorded = recording::read(script)?;
        for ((step, now), then) in script.compared_steps().zip(outcomes).zip(&recorded) {
            let place = &step.place;
            ensure!(step.accepts(now, then), "{place}: {now}-- recorded: {then}");
        }
        Ok(())
    }
}
