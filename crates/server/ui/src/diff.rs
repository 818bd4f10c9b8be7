//! Unit files, and the differences between their versions.

use std::time::Duration;

use api_types::v2::{Difference, SetDiff, UnitVersion};
use client::Client;
use futures_util::future::{join, join_all};
use maud::{Markup, Render, html};
use model::content::Digest;
use model::credentials::{used_credentials, without_credential_versions};
use model::files::{Manifest, files_version, without_files_version};
use model::requirements::FILES_VERSION;
use tokio::time::timeout;
use unit_directory::hunks;

use crate::paging::more;
use crate::widgets;

/// How long a view waits for the lists of files, which may be on another machine.
const FILES_TIMEOUT: Duration = Duration::from_secs(2);

/// The text of a version, as `fleetctl cat` prints it.
pub(crate) fn text(version: &UnitVersion) -> String {
    client::version_file(version).map_or_else(|error| format!("# {error}"), |file| file.to_string())
}

/// Units, credentials and files that a difference lists.
const LISTED: usize = 30;

/// The differences between two deployments.
pub(crate) async fn of_set(client: &Client, changes: &SetDiff) -> Markup {
    let units = &changes.units[..changes.units.len().min(LISTED)];
    let files = join_all(
        units
            .iter()
            .map(|it| changed_files(client, it.from_files, it.to_files)),
    )
    .await;
    let verb =
        |difference: &Difference| match (difference.from.is_empty(), difference.to.is_empty()) {
            (true, _) => "added",
            (_, true) => "removed",
            _ => "changed",
        };
    html! {
        @for (unit, files) in units.iter().zip(&files) {
            p { b { (unit.name) } " " (verb(unit)) }
            (list(files))
            (changed_lines(&unit.lines))
        }
        (more(changes.units.len(), LISTED, None))
        @for credential in changes.credentials.iter().take(LISTED) { p { "Credential " b { (credential.name) } " " (verb(credential)) } }
        (more(changes.credentials.len(), LISTED, None))
        @if changes.units.is_empty() && changes.credentials.is_empty() { p.muted { "No file differs." } }
    }
}

/// Whether a line of a hunk has the digest of a manifest, which tells people nothing.
fn has_files_version(line: &str) -> bool {
    let name = line.get(1..).and_then(|option| option.split('=').next());
    name == Some(FILES_VERSION)
}

/// The hash of a version, its author and its age.
pub(crate) fn submission(version: &UnitVersion, now: u64) -> Markup {
    html! {
        (widgets::version(&version.hash))
        @if !version.author.is_empty() { " by " (version.author) }
        @if version.time > 0 { ", " (widgets::ago(version.time, now)) }
    }
}

/// What has changed from one version to another.
pub(crate) struct Change {
    /// The files and credentials that differ, as in `app.py changed`.
    pub(crate) others: Vec<String>,
    /// The lines of the unit file that differ.
    lines: Markup,
}

impl Change {
    pub(crate) async fn read(client: &Client, old: &UnitVersion, new: &UnitVersion) -> Change {
        let [old, new] = [old, new].map(|it| client::version_file(it).unwrap_or_default());
        let mut others = changed_files(client, files_version(&old), files_version(&new)).await;
        let before = used_credentials(&old);
        for used in used_credentials(&new) {
            if before
                .iter()
                .any(|it| it.name == used.name && it.version != used.version)
            {
                others.push(format!("credential {} changed", used.name));
            }
        }
        let written = |file| without_files_version(&without_credential_versions(file)).to_string();
        let lines = changed_lines(&hunks(&written(&old), &written(&new)));
        Change { others, lines }
    }
}

impl Render for Change {
    fn render(&self) -> Markup {
        html! {
            (list(&self.others))
            (self.lines)
        }
    }
}

fn list(changes: &[String]) -> Markup {
    html! {
        @if !changes.is_empty() { ul { @for change in changes.iter().take(LISTED) { li { (change) } } } }
        (more(changes.len(), LISTED, None))
    }
}

/// Describes each path that differs between two manifests.
async fn changed_files(client: &Client, from: Option<Digest>, to: Option<Digest>) -> Vec<String> {
    if from == to {
        return Vec::new();
    }
    match timeout(
        FILES_TIMEOUT,
        join(manifest(client, from), manifest(client, to)),
    )
    .await
    {
        Ok((Some(old), Some(new))) => old
            .differences(&new)
            .iter()
            .map(ToString::to_string)
            .collect(),
        _ => vec!["files changed".to_owned()],
    }
}

async fn manifest(client: &Client, digest: Option<Digest>) -> Option<Manifest> {
    match digest {
        Some(digest) => Manifest::parse(&client.manifest(digest).await.ok()?).ok(),
        None => Some(Manifest::default()),
    }
}

/// Draws the hunks of a unified diff. An ellipsis stands between two hunks.
fn changed_lines(hunks: &str) -> Markup {
    let after_header = hunks.lines().skip(1);
    let lines = Vec::from_iter(after_header.filter(|line| !has_files_version(line)));
    html! {
        @if lines.iter().any(|line| line.starts_with(['-', '+'])) {
            pre.diff {
                @for line in lines {
                    @match line.split_at_checked(1) {
                        Some(("-", text)) => del.bad { "- " (text) },
                        Some(("+", text)) => ins.good { "+ " (text) },
                        Some((" ", text)) => span { "  " (text) },
                        _ => span { "  …" },
                    }
                }
            }
        }
    }
}
