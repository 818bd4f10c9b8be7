//! What the previous release accepts among random [cases](super::cases) is accepted, and gives
//! systemd the same unit.

use anyhow::{Result, ensure};
use integration::{Fleet, Version};

use super::player::play_all;
use super::recording;
use super::results::Outcome;
use super::script::Script;

#[test]
fn recorded_cases_of_the_previous_release_give_the_same_units() -> Result<()> {
    let recorded = std::fs::read_to_string(recording::path("generated"))?;
    let (cases, verdicts) = recording::parse(&recorded)?;
    compare(&cases, &verdicts)
}

fn script<'a>(cases: impl Iterator<Item = &'a String>) -> Result<Script> {
    let functions = include_str!("cases.sh").replace('\n', "\n    ");
    let steps = String::from_iter(cases.map(|case| format!("$ {case}\n")));
    Script::parse(
        "generated",
        &format!("file cases.sh\n    {functions}\n{steps}"),
    )
}

/// Plays the cases that the previous release has accepted.
fn compare(cases: &[String], verdicts: &[Outcome]) -> Result<()> {
    let accepted = || {
        cases
            .iter()
            .zip(verdicts)
            .filter(|(_, it)| it.code == Some(0))
    };
    ensure!(
        accepted().count() * 3 > cases.len(),
        "too few cases are valid"
    );
    let script = script(accepted().map(|(case, _)| case))?;
    let present = play_all("generated", Fleet::built()?, &[&script])?.remove(0);
    let broken = accepted()
        .zip(&present)
        .filter(|((_, then), now)| !now.continues(then));
    let problems = String::from_iter(broken.map(|((case, then), now)| {
        format!(
            "{case}\n-- {}: {then}-- now: {now}\n",
            Version::PREVIOUS.number
        )
    }));
    ensure!(problems.is_empty(), "{problems}");
    Ok(())
}

mod long {
    use testkit::{Rng, env_number};

    use super::super::cases;
    use super::*;

    /// With `UPDATE=1`, records the verdicts.
    #[test]
    fn new_cases_give_the_units_of_the_previous_release() -> Result<()> {
        let mut rng = Rng::new(env_number("CASES_SEED").unwrap_or(2));
        let numbers = 0..env_number("CASES").unwrap_or(500);
        let cases = Vec::from_iter(numbers.map(|number| cases::draw(&mut rng, number)));
        let script = script(cases.iter())?;
        let verdicts = play_all("generated-old", Fleet::previous()?, &[&script])?.remove(0);
        if std::env::var_os("UPDATE").is_some() {
            recording::write(&script, &verdicts)?;
        }
        compare(&cases, &verdicts)
    }
}
