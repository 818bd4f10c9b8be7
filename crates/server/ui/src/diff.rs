//! Unit files, and the differences between their versions.

use std::time::Duration;

use api_types::v2::{Difference, SetDiff, UnitVersion};
use maud::{Markup, html};
use similar::{ChangeTag, TextDiff};

use crate::paging::more;
use crate::widgets;

/// Lines that are shown before and after each change.
const CONTEXT: usize = 2;

/// Time after which a longer difference than the shortest one is accepted. Files have up to 1 MiB.
const TIME_LIMIT: Duration = Duration::from_millis(20);

/// The text of a version, as `fleetctl cat` prints it.
pub(crate) fn text(version: &UnitVersion) -> String {
    client::version_file(version).map_or_else(|error| format!("# {error}"), |file| file.to_string())
}

/// Units, and credentials, that the differences between two deployments list.
const LISTED: usize = 30;

/// The differences between two deployments.
pub(crate) fn of_set(changes: &SetDiff) -> Markup {
    let verb = |it: &Difference| match (it.from.is_empty(), it.to.is_empty()) {
        (true, _) => "added",
        (_, true) => "removed",
        _ => "changed",
    };
    html! {
        @for unit in changes.units.iter().take(LISTED) {
            p { b { (unit.name) } " " (verb(unit)) }
            @if !unit.lines.is_empty() {
                pre.diff {
                    @for line in unit.lines.lines() {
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
        (more(changes.units.len(), LISTED, None))
        @for credential in changes.credentials.iter().take(LISTED) { p { "Credential " b { (credential.name) } " " (verb(credential)) } }
        (more(changes.credentials.len(), LISTED, None))
        @if changes.units.is_empty() && changes.credentials.is_empty() { p.muted { "No file differs." } }
    }
}

/// The hash of a version, its author and its age.
pub(crate) fn submission(version: &UnitVersion, now: u64) -> Markup {
    html! {
        (widgets::version(&version.hash))
        @if !version.author.is_empty() { " by " (version.author) }
        @if version.time > 0 { ", " (widgets::ago(version.time, now)) }
    }
}

/// The lines that differ between two versions.
pub(crate) fn difference(old: &UnitVersion, new: &UnitVersion) -> Markup {
    let (old, new) = (text(old), text(new));
    let diff = TextDiff::configure()
        .timeout(TIME_LIMIT)
        .diff_lines(&old, &new);
    html! {
        pre.diff {
            @for (index, group) in diff.grouped_ops(CONTEXT).iter().enumerate() {
                @if index > 0 { span { "  …" } }
                @for change in group.iter().flat_map(|operation| diff.iter_changes(operation)) {
                    @match change.tag() {
                        ChangeTag::Equal => span { "  " (change.value()) },
                        ChangeTag::Delete => del.bad { "- " (change.value()) },
                        ChangeTag::Insert => ins.good { "+ " (change.value()) },
                    }
                }
            }
        }
    }
}
