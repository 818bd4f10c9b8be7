//! The list of the stories that must or may fail, and what it makes of an outcome.

use std::collections::BTreeMap;
use std::{fmt, fs};

use anyhow::{Context, Result, bail, ensure};
use integration::Version;

use super::RELEASES;
use super::suite::Outcome;
use crate::build::workspace;
use crate::stories::Story;

/// The path of the list in the workspace.
pub(super) const LIST: &str = "integration/earlier-stories.txt";

/// What an outcome means.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Passed,
    PassedAlone,
    Corrected,
    Internals,
    Outdated,
    Racy,
    Ignored,
    LacksRelease,
    PassedButListed,
    Failed,
}

/// The listed stories of one release.
pub(super) struct ExpectedFailures(BTreeMap<String, Verdict>);

impl ExpectedFailures {
    /// Reads the list. `stories` are all that the release has.
    pub(super) fn read(version: Version, stories: &[Story]) -> Result<Self> {
        let text = fs::read_to_string(workspace().join(LIST)).context(LIST)?;
        let (mut listed, mut reason) = (BTreeMap::new(), None);
        let is_release = |word: &&str| RELEASES.iter().any(|it| it.number == *word);
        for (number, line) in (1..).zip(text.lines()) {
            match (Vec::from_iter(line.split_whitespace()).as_slice(), reason) {
                ([], _) => reason = None,
                (["#", ..], _) => {}
                (["corrected:", _, ..], _) => reason = Some(Verdict::Corrected),
                (["internals:", _, ..], _) => reason = Some(Verdict::Internals),
                (["outdated:", _, ..], _) => reason = Some(Verdict::Outdated),
                (["racy:", _, ..], _) => reason = Some(Verdict::Racy),
                ([releases @ .., name], Some(verdict))
                    if !releases.is_empty() && releases.iter().all(is_release) =>
                {
                    if releases.contains(&version.number) {
                        let exists = stories.iter().any(|story| story.0 == *name);
                        ensure!(
                            exists,
                            "{LIST}:{number}: {} has no story {name}",
                            version.number
                        );
                        listed.insert((*name).to_owned(), verdict);
                    }
                }
                _ => bail!(
                    "{LIST}:{number}: expected \"corrected:\", \"internals:\", \"outdated:\" or \"racy:\" with a reason, and below it \"RELEASE... STORY\""
                ),
            }
        }
        Ok(Self(listed))
    }

    pub(super) fn judge(&self, story: &Story, outcome: Outcome) -> Verdict {
        match (outcome, self.0.get(&story.0)) {
            (Outcome::Passed, None | Some(Verdict::Racy)) => Verdict::Passed,
            (Outcome::Passed, Some(_)) => Verdict::PassedButListed,
            (Outcome::Failed, None) => Verdict::Failed,
            (Outcome::Failed, Some(&reason)) => reason,
            (Outcome::Ignored, _) => Verdict::Ignored,
            (Outcome::LacksRelease, _) => Verdict::LacksRelease,
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Verdict::Passed => "passed",
            Verdict::PassedAlone => "failed beside others, and passed alone",
            Verdict::Corrected => "failed as listed: a corrected wrong result",
            Verdict::Internals => "failed as listed: a test of internals",
            Verdict::Outdated => "failed as listed: fails with its own release too",
            Verdict::Racy => "failed as listed: lost a race within the story",
            Verdict::Ignored => "not run: ignored by the release",
            Verdict::LacksRelease => "not run: needs \"cargo xtask previous-release\"",
            Verdict::PassedButListed => "PASSED, BUT LISTED AS A FAILURE",
            Verdict::Failed => "FAILED",
        })
    }
}
