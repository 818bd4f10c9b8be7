//! Keeps a comment in a file of variables from shortening a value that a set has.
//!
//! The line `PASSWORD=abc # def` means `abc`, but up to 1.2.0 it meant `abc # def`. If the cluster
//! has the longer value, applying the same file again would change the password, so that is an
//! error.

use std::collections::BTreeSet;
use std::path::Path;

use api_types::warning::WarningKind;
use client::Client;
use model::deployment::VariableNames;
use terminal::warnings;
use unit_directory::{FileKind, SourceFile, Variables, placeholders};

/// The values that end at a comment.
#[derive(Clone, Default)]
pub struct Comments {
    lines: Vec<Line>,
    /// The variables as this release reads them.
    without_comments: Variables,
    /// The variables as 1.2.0 has read them.
    with_comments: Variables,
    /// The credentials that use them, with their placeholders.
    credentials: Vec<SourceFile>,
}

#[derive(Clone)]
struct Line {
    place: String,
    name: String,
    /// The value with the comment.
    whole: String,
}

impl Comments {
    /// `files` are the paths and texts from which the variables were read.
    pub(super) fn new(variables: &Variables, files: &[(&Path, String)]) -> anyhow::Result<Self> {
        let (mut lines, mut with_comments) = (Vec::new(), variables.clone());
        for (path, text) in files {
            for (number, name, whole) in variables.shortened(text) {
                with_comments.set(&format!("{name}={whole}"))?;
                let (name, whole) = (name.to_owned(), whole.to_owned());
                let place = format!("{}:{number}", path.display());
                lines.push(Line { place, name, whole });
            }
        }
        Ok(Comments {
            lines,
            without_comments: variables.clone(),
            with_comments,
            credentials: Vec::new(),
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// Notes a credential, before its variables are replaced.
    pub(super) fn note(&mut self, credential: &SourceFile) {
        if self.lines_of(credential).next().is_some() {
            self.credentials.push(credential.clone());
        }
    }

    fn lines_of(&self, file: &SourceFile) -> impl Iterator<Item = &Line> {
        self.lines
            .iter()
            .filter(|line| placeholders(file).iter().any(|used| used.name == line.name))
    }

    /// Returns an error for each line that would shorten a value of a set. `known` are its variables.
    /// Warns of the lines for which that cannot be told.
    pub async fn errors(
        &self,
        client: &Client,
        set: &str,
        known: &VariableNames,
    ) -> anyhow::Result<BTreeSet<String>> {
        if self.is_empty() {
            return Ok(BTreeSet::new());
        }
        let mut shortened = self.shortened_in_units(client, set).await?;
        shortened.extend(self.shortened_in_credentials(client, set, known).await);
        let error = |Line { place, name, .. }: &Line| {
            format!(
                "{place}: error: the comment would shorten the value of {name} that the set has; put the value in quotes"
            )
        };
        Ok(shortened.into_iter().map(error).collect())
    }

    /// Returns the lines whose value, with its comment, is in a stored unit file of the set.
    async fn shortened_in_units(&self, client: &Client, set: &str) -> anyhow::Result<Vec<&Line>> {
        let summaries = client.unit_summaries().await?.into_iter();
        let own = BTreeSet::from_iter(
            summaries
                .filter(|unit| unit.set == set)
                .map(|unit| unit.name),
        );
        let mut units = client.units().await?;
        units.retain(|unit| own.contains(&unit.name));
        let options = || units.iter().flat_map(|unit| &unit.options);
        let is_stored = |line: &&Line| options().any(|option| option.value.contains(&line.whole));
        Ok(self.lines.iter().filter(is_stored).collect())
    }

    /// Returns the lines whose value, with its comment, is in a stored credential. The cluster
    /// never returns a credential, so both readings are compared with it in dry runs.
    async fn shortened_in_credentials(
        &self,
        client: &Client,
        set: &str,
        known: &VariableNames,
    ) -> Vec<&Line> {
        let mut shortened = Vec::new();
        // ignore an error: a cluster without certificates has no credentials
        let stored = client.credentials().await.unwrap_or_default();
        for file in &self.credentials {
            let FileKind::Credential(name) = &file.kind else {
                continue;
            };
            let name = client.namespace().qualify(name);
            // Whether these variables give another value than the stored one. `None` if the
            // comparison fails, as for a user with the role viewer.
            let differs = async |variables: &Variables| {
                let mut file = file.clone();
                variables.substitute(&mut file).ok()?;
                let dry_run = true;
                let compared = client.set_credential(&name, &file.content, dry_run).await;
                Some(compared.ok()?.changed)
            };
            let would_change = differs(&self.without_comments).await == Some(true);
            if !would_change {
                continue;
            }
            let is_stored_with_comment = differs(&self.with_comments).await == Some(false);
            if is_stored_with_comment {
                shortened.extend(self.lines_of(file));
                continue;
            }
            // If neither reading matches, the credential has changed elsewhere too, and the old
            // value is unknown. Then warn if the set remembers no variables: it may have been
            // applied with 1.2.0.
            let may_be_of_1_2 = known.filled.is_empty()
                && known.empty.is_empty()
                && stored
                    .iter()
                    .any(|credential| credential.name == name && credential.set == set);
            if may_be_of_1_2 {
                for Line { place, name, .. } in self.lines_of(file) {
                    warnings::warn(&WarningKind::VariableSyntax.says(format!(
"{place}: if the set was applied with 1.2.0, the comment was a part of {name}; \
                         to keep it, put the value in quotes")));
                }
            }
        }
        shortened
    }
}
