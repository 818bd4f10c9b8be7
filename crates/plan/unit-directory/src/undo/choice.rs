//! Which version each unit of a service returns to. An instance may have drop-ins of its own, so each
//! returns to a version of its own.
//!
//! One unit is the *reference*, preferably the template. Its versions stand for the whole service
//! in the result, and the other units are compared with it.

use std::collections::BTreeSet;

use api_types::v2::UnitVersion;
use model::requirements::{instance_file, instances, with_instances};
use unitfile::UnitFile;

use super::{Undo, UndoError};

/// The versions of a unit.
pub(super) struct History {
    name: String,
    /// Latest first; at least one.
    versions: Vec<Version>,
}

struct Version {
    version: UnitVersion,
    file: UnitFile,
    /// The file without `Instances=`, which an undo leaves as it is.
    plain: UnitFile,
}

/// The last change of a unit, apart from changes of `Instances=`.
struct Change<'a> {
    time: u64,
    previous: &'a Version,
    /// The lines that it has added or removed.
    lines: BTreeSet<String>,
}

impl Version {
    /// The lines that only one of two versions has.
    fn lines_unlike(&self, other: &Version) -> BTreeSet<String> {
        let [own, others] = [self, other].map(|version| {
            let text = version.plain.to_string();
            text.lines().map(str::to_owned).collect::<BTreeSet<_>>()
        });
        &own ^ &others
    }
}

impl History {
    /// `None` if the unit has no version.
    pub(super) fn new(name: String, all: Vec<(UnitVersion, UnitFile)>) -> Option<Self> {
        let versions = Vec::from_iter(all.into_iter().map(|(version, file)| Version {
            plain: instance_file(&file),
            version,
            file,
        }));
        (!versions.is_empty()).then_some(History { name, versions })
    }

    fn present(&self) -> &Version {
        &self.versions[0]
    }

    fn is_template(&self) -> bool {
        let stem = self.name.rsplit_once('.').map(|(stem, _)| stem);
        stem.and_then(|stem| stem.split_once('@'))
            .is_some_and(|(_, instance)| instance.is_empty())
    }

    fn last_change(&self) -> Option<Change<'_>> {
        let mut pairs = self.versions.iter().zip(&self.versions[1..]);
        let (new, previous) = pairs.find(|(new, old)| new.plain != old.plain)?;
        Some(Change {
            time: new.version.time,
            previous,
            lines: new.lines_unlike(previous),
        })
    }

    /// Returns the unit's name and the file of `version`, with the present `Instances=`. The
    /// version may come from another unit of the service.
    fn returning_to(&self, version: &Version) -> (String, UnitFile) {
        let file = with_instances(&version.file, instances(&self.present().file));
        (self.name.clone(), file)
    }
}

/// Takes back the latest change of a service in all units that have had it. `None` if there is none.
///
/// A unit has had the change if its own last change has the same time or the same lines. If `web@1`
/// got a new `ExecStart=` at noon and `web@2` the same one a minute later, both return.
///
/// A unit may have the new file without having had the change, such as a `web@3` that was created
/// afterwards. It follows the reference to its previous version if the reference is the template,
/// or if there is no template and the unit has never changed.
pub(super) fn previous(histories: &[History]) -> Option<Undo> {
    let changes: Vec<(&History, Option<Change<'_>>)> = histories
        .iter()
        .map(|history| (history, history.last_change()))
        .collect();
    let changed = changes
        .iter()
        .filter_map(|(unit, change)| Some((*unit, change.as_ref()?)));
    let latest = changed.clone().max_by_key(|(_, change)| change.time)?;
    let (_, latest_change) = latest;
    let is_latest_change = |change: &Change<'_>| {
        change.time == latest_change.time || change.lines == latest_change.lines
    };
    let changed_template = changed
        .clone()
        .find(|(unit, change)| unit.is_template() && is_latest_change(change));
    let (reference, reference_change) = changed_template.unwrap_or(latest);
    let has_template = histories.iter().any(History::is_template);
    let files = changes.iter().map(|(unit, change)| {
        let has_same_file = unit.present().plain == reference.present().plain;
        let has_never_changed = change.is_none();
        let may_follow = if has_template {
            changed_template.is_some()
        } else {
            has_never_changed
        };
        unit.returning_to(match change {
            Some(change) if is_latest_change(change) => change.previous,
            _ if has_same_file && may_follow => reference_change.previous,
            _ => unit.present(),
        })
    });
    Some(Undo::new(
        &reference.present().version,
        &reference_change.previous.version,
        files.collect(),
    ))
}

/// Returns the version of `unit` that corresponds to `target`, a version of `reference`.
///
/// If `web@2` differs from its template by `MemoryMax=1G`, it gets the version that differs from
/// the template's old one by that line. Without such a version, the time of the submission decides.
fn counterpart<'a>(
    unit: &'a History,
    reference: &History,
    target: &'a Version,
) -> Option<&'a Version> {
    if unit.name == reference.name {
        return Some(target);
    }
    let versions = || unit.versions.iter();
    let drop_in_lines = unit.present().lines_unlike(reference.present());
    if let Some(exact) = versions().find(|it| it.lines_unlike(target) == drop_in_lines) {
        return Some(exact);
    }
    if drop_in_lines.is_empty() {
        return Some(target);
    }
    let submitted_together = versions().filter(|it| it.version.time == target.version.time);
    let most_similar = submitted_together.min_by_key(|it| it.lines_unlike(target).len());
    let latest_before = versions().find(|it| it.version.time <= target.version.time);
    most_similar.or(latest_before)
}

/// Returns a service to the time of the version whose hash begins with `hash`. `None` if there is
/// none. The unit with that version is the reference.
pub(super) fn version(histories: &[History], hash: &str) -> Option<Result<Undo, UndoError>> {
    let template_first = histories.iter().filter(|history| history.is_template());
    let (reference, target) = template_first.chain(histories).find_map(|unit| {
        let mut versions = unit.versions.iter();
        Some((
            unit,
            versions.find(|candidate| candidate.version.hash.starts_with(hash))?,
        ))
    })?;
    let files = histories.iter().map(|unit| {
        let chosen = counterpart(unit, reference, target)
            .ok_or_else(|| UndoError::NoCounterpart(unit.name.clone()))?;
        Ok(unit.returning_to(chosen))
    });
    Some(
        files
            .collect::<Result<_, _>>()
            .map(|files| Undo::new(&reference.present().version, &target.version, files)),
    )
}
