//! Unit files, and the differences between their versions.

use std::time::Duration;

use fleet::v2::UnitVersion;
use maud::{Markup, html};
use similar::{ChangeTag, TextDiff};

use crate::widgets;

/// Lines that are shown before and after each change.
const CONTEXT: usize = 2;

/// Time after which a longer difference than the shortest one is accepted. Files have up to 1 MiB.
const TIME_LIMIT: Duration = Duration::from_millis(20);

/// The text of a version, as `fleetctl cat` prints it.
pub(crate) fn text(version: &UnitVersion) -> String {
    client::version_file(version).map_or_else(|error| format!("# {error}"), |file| file.to_string())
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
