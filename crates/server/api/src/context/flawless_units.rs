//! Remembers the units in which systemd has found no problem. Its check takes a millisecond for each
//! unit, and most units of a directory are the same in every `apply`.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use api_types::v2::FileProblem;
use model::content::{Digest, Hasher};
use unitfile::{UnitName, UnitType, drop_in_targets};

/// The number of versions at which all are forgotten; they take about 4 MiB.
const MAX_VERSIONS: usize = 100_000;

/// The versions of units without a problem. Those with one are checked again, so that each request
/// reports it.
#[derive(Debug, Clone, Default)]
pub(crate) struct FlawlessUnits(Arc<Mutex<HashSet<Digest>>>);

/// Units, each with a digest of its name and of all files that systemd reads for it.
pub(crate) type Versions = BTreeMap<UnitName, Digest>;

impl FlawlessUnits {
    /// Selects the units that need a check. `files` are texts by their paths.
    pub(crate) fn unknown(
        &self,
        units: Vec<UnitName>,
        files: &BTreeMap<String, String>,
    ) -> Versions {
        let mut hashers: BTreeMap<&str, Hasher> = BTreeMap::new();
        for (path, text) in files {
            let hasher = hashers.entry(source_of(path)).or_default();
            hasher.update(format!("{path} {}\n", text.len()).as_bytes());
            hasher.update(text.as_bytes());
        }
        let digests = hashers.into_iter();
        let digests = BTreeMap::from_iter(
            digests.map(|(source, hasher)| (source, hasher.finish().to_string())),
        );
        let with_version = |unit: UnitName| {
            let mut text = unit.to_string();
            text.extend(
                sources(&unit)
                    .filter_map(|source| digests.get(source.as_str()).map(String::as_str)),
            );
            (unit, Digest::of(text.as_bytes()))
        };
        let mut versions = Versions::from_iter(units.into_iter().map(with_version));
        let known = self.lock();
        versions.retain(|_, version| !known.contains(version));
        versions
    }

    /// Remembers the checked units that no problem is about, and that none names.
    pub(crate) fn remember(&self, checked: Versions, problems: &BTreeSet<FileProblem>) {
        let places = problems.iter().map(|problem| source_of(&problem.path));
        // as in "Found ordering cycle on db.service/start"
        let words = problems
            .iter()
            .flat_map(|problem| problem.message.split([' ', '/', ',']));
        let concerned = BTreeSet::from_iter(places.chain(words));
        let flawless = checked
            .into_iter()
            .filter(|(unit, _)| !needs_other_unit(unit))
            .filter(|(unit, _)| sources(unit).all(|source| !concerned.contains(source.as_str())));
        let mut known = self.lock();
        if known.len() >= MAX_VERSIONS {
            known.clear();
        }
        known.extend(flawless.map(|(_, version)| version));
    }

    fn lock(&self) -> MutexGuard<'_, HashSet<Digest>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether systemd refuses the unit if the unit that it starts is missing. Such a unit is never
/// remembered: `backup.timer` becomes invalid without `backup.service`, although its own files are
/// unchanged.
fn needs_other_unit(unit: &UnitName) -> bool {
    use UnitType::{Automount, Path, Socket, Timer};
    matches!(unit.unit_type(), Automount | Path | Socket | Timer)
}

/// The unit file, or the directory of a drop-in.
fn source_of(path: &str) -> &str {
    path.split('/').next().unwrap_or_default()
}

/// The unit files and directories of drop-ins that systemd reads for a unit, if they exist.
fn sources(unit: &UnitName) -> impl Iterator<Item = String> + use<> {
    let own = [Some(unit.clone()), unit.template()].into_iter().flatten();
    let drop_ins = drop_in_targets(unit)
        .into_iter()
        .map(|target| target + ".d");
    own.map(|name| name.to_string()).chain(drop_ins)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_what_has_changed_or_has_a_problem_is_checked_again() {
        let flawless = FlawlessUnits::default();
        let problems = BTreeSet::from([FileProblem {
            path: "bad.service".to_owned(),
            line: 2,
            message: "Unknown key".to_owned(),
            error: false,
        }]);
        let check = |files: &[(&str, &str)], units: &str| {
            let files = files.iter().map(|&(path, text)| (path.into(), text.into()));
            let units = units.split(' ').map(|name| UnitName::parse(name).unwrap());
            let unknown = flawless.unknown(units.collect(), &files.collect());
            let names = Vec::from_iter(unknown.keys().map(UnitName::as_str)).join(" ");
            flawless.remember(unknown, &problems);
            names
        };
        let [db, web, bad] = ["db.service", "web@.service", "bad.service"].map(|path| (path, "1"));
        let (all, good) = (
            "bad.service db.service web@1.service",
            "db.service web@1.service",
        );
        assert_eq!(check(&[db, web, bad], all), all);
        assert_eq!(check(&[db, web, bad], all), "bad.service");
        assert_eq!(check(&[db, web], good), "");
        assert_eq!(check(&[db, web], "web@2.service"), "web@2.service");
        assert_eq!(check(&[db, ("web@.service", "2")], good), "web@1.service");
        assert_eq!(
            check(&[db, web, ("db.service.d/a.conf", "1")], good),
            "db.service"
        );
    }

    #[test]
    fn a_socket_is_checked_again_because_its_service_may_be_gone() {
        let names = ["s.service", "s.socket"];
        let files = BTreeMap::from(names.map(|name| (name.to_owned(), String::new())));
        let units = names.map(|name| UnitName::parse(name).unwrap());
        let flawless = FlawlessUnits::default();
        flawless.remember(flawless.unknown(units.to_vec(), &files), &BTreeSet::new());
        let again = flawless.unknown(units.to_vec(), &files);
        assert_eq!(Vec::from_iter(again.keys()), [&units[1]]);
    }
}
