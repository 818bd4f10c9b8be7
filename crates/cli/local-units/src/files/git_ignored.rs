//! Warns of shipped files that git ignores. `git push` to Heroku or Dokku leaves those behind.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use api_types::warning::WarningKind;
use os::command;
use os::program::Run;
use terminal::{format, warnings};

/// `paths` are relative to `project`. `ignore_file` is the file that would exclude them.
pub(crate) fn warn<'a>(project: &Path, paths: impl Iterator<Item = &'a str>, ignore_file: &str) {
    let mut list = command!(
        "git",
        "-c",
        "core.fsmonitor=false",
        "ls-files",
        "-z",
        "--others",
        "--ignored",
        "--exclude-standard",
        "--directory"
    );
    // without git or a repository, nothing is ignored
    let printed = list
        .current_dir(project)
        .run_blocking(Duration::from_secs(60))
        .unwrap_or_default();
    let ignored = BTreeSet::from_iter(
        printed
            .split_terminator('\0')
            .map(|it| it.trim_end_matches('/')),
    );
    let found = paths.filter_map(|path| {
        let mut parents = path
            .match_indices('/')
            .map(|(end, _)| &path[..end])
            .chain([path]);
        parents.find(|parent| ignored.contains(parent))
    });
    let found = Vec::from_iter(BTreeSet::from_iter(found));
    if !found.is_empty() {
        warnings::warn(&WarningKind::GitIgnored.says(format!(
            "git ignores {}, which every user of the cluster could read; list each path in {ignore_file}, with a ! before one that is needed",
            format::names(&found)
        )));
    }
}
