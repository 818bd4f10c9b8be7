//! Records the periods in which this machine has had each unit of the cluster.
//!
//! Before or after such a period, the name may belong to a unit of the machine itself, whose
//! journal users of the cluster must not read. If the cluster had web.service here only on Monday,
//! they may read only Monday's entries.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use unitfile::UnitName;

/// The file beside the receipts of the unit files. It has a line for each time at which a unit came
/// (`+ SECONDS NAME`) or left (`- SECONDS NAME`).
const FILE: &str = ".fleet-unit-history";

/// Maximum number of times that are kept when fleetd starts. The journal forgets old entries, too.
const MAX_PERIODS: usize = 10_000;

/// The units of the cluster that this machine has or had. Clones share their content.
#[derive(Debug, Clone, Default)]
pub struct UnitHistory(Arc<Mutex<History>>);

#[derive(Debug, Default)]
struct History {
    file: PathBuf,
    units: BTreeMap<String, Vec<Period>>,
}

/// Seconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Period {
    from: u64,
    /// `None` while the machine has the unit.
    until: Option<u64>,
}

impl UnitHistory {
    /// Reads the history from the directory of the receipts. `present` are the units that the machine
    /// has now. Without a history, it has had them from the beginning.
    pub(super) fn load(directory: &Path, present: &BTreeSet<UnitName>) -> Self {
        let file = directory.join(FILE);
        let (text, default_from) = match fs::read_to_string(&file) {
            Ok(text) => (text, now()),
            Err(_) => (String::new(), 0),
        };
        let mut history = History {
            file,
            units: parse(&text),
        };
        for name in present {
            if !history.has(name.as_str()) {
                history.begin(name, default_from);
            }
        }
        let missing = |name: &String| !present.contains(name.as_str());
        for (_, periods) in history.units.iter_mut().filter(|(name, _)| missing(name)) {
            for period in periods {
                period.until.get_or_insert(now());
            }
        }
        history.forget_oldest();
        if let Err(error) = history.save() {
            let file = history.file.display();
            tracing::warn!(%file, %error, "cannot save which units the machine has had");
        }
        UnitHistory(Arc::new(Mutex::new(history)))
    }

    /// Notes that the machine has a unit now.
    pub(super) fn begin(&self, name: &UnitName) {
        let mut history = self.0.lock();
        if !history.has(name.as_str()) {
            history.begin(name, now());
            history.append('+', name);
        }
    }

    /// Notes that the machine does not have a unit any more.
    pub(super) fn end(&self, name: &UnitName) {
        let mut history = self.0.lock();
        if let Some(period) = history.last_period(name.as_str()) {
            period.until.get_or_insert(now());
            history.append('-', name);
        }
    }

    /// Whether the machine has a unit of this name from the cluster, or the template of an instance.
    pub fn is_present(&self, name: &str) -> bool {
        let history = self.0.lock();
        names(name).any(|name| history.has(&name))
    }

    /// Whether the machine has the file of exactly this unit from the cluster.
    pub fn has_file(&self, name: &str) -> bool {
        self.0.lock().has(name)
    }

    /// Whether a unit of this name belonged to the cluster at a time since the Unix epoch.
    pub fn covers(&self, name: &str, time: Duration) -> bool {
        let (history, now) = (self.0.lock(), now());
        let mut periods =
            names(name).flat_map(|name| history.units.get(&name).cloned().unwrap_or_default());
        // cap the beginning at the present, because the clock may have been set back
        periods.any(|period| {
            period.from.min(now) <= time.as_secs()
                && period.until.is_none_or(|until| time.as_secs() <= until)
        })
    }
}

impl History {
    fn has(&self, name: &str) -> bool {
        let last = self.units.get(name).and_then(|periods| periods.last());
        last.is_some_and(|period| period.until.is_none())
    }

    fn last_period(&mut self, name: &str) -> Option<&mut Period> {
        self.units.get_mut(name)?.last_mut()
    }

    fn begin(&mut self, name: &UnitName, from: u64) {
        let periods = self.units.entry(name.to_string()).or_default();
        periods.push(Period { from, until: None });
    }

    /// Forgets the units that left first if there are too many.
    fn forget_oldest(&mut self) {
        let ends = self.units.values().flatten();
        let mut ends: Vec<u64> = ends.filter_map(|period| period.until).collect();
        if ends.len() <= MAX_PERIODS {
            return;
        }
        ends.sort_unstable();
        let oldest = ends[ends.len() - MAX_PERIODS];
        self.units.retain(|_, periods| {
            periods.retain(|period| period.until.is_none_or(|until| until >= oldest));
            !periods.is_empty()
        });
    }

    fn save(&self) -> io::Result<()> {
        let mut text = String::new();
        for (name, periods) in &self.units {
            for Period { from, until } in periods {
                // writing to a string cannot fail
                let _ = writeln!(text, "+ {from} {name}");
                if let Some(until) = until {
                    let _ = writeln!(text, "- {until} {name}");
                }
            }
        }
        os::file::replace(&self.file, text)
    }

    fn append(&self, sign: char, name: &UnitName) {
        let file = OpenOptions::new()
            .append(true)
            .create(true)
            .open(&self.file);
        let line = format!("{sign} {} {name}\n", now());
        // only log the error: the next start of fleetd completes the file
        if let Err(error) = file.and_then(|mut file| file.write_all(line.as_bytes())) {
            tracing::debug!(%error, "cannot save which units the machine has had");
        }
    }
}

/// The name of a unit, and that of its template.
fn names(name: &str) -> impl Iterator<Item = String> + use<> {
    let template = UnitName::parse(name).ok().and_then(|name| name.template());
    let template = template.map(|template| template.to_string());
    [Some(name.to_owned()), template].into_iter().flatten()
}

/// Reads the lines of the file. An incomplete one is ignored.
fn parse(text: &str) -> BTreeMap<String, Vec<Period>> {
    let mut units: BTreeMap<String, Vec<Period>> = BTreeMap::new();
    for line in text.lines() {
        let mut parts = line.splitn(3, ' ');
        let (Some(sign), Some(Ok(time)), Some(name)) =
            (parts.next(), parts.next().map(str::parse), parts.next())
        else {
            continue;
        };
        let periods = units.entry(name.to_owned()).or_default();
        if sign == "+" {
            periods.push(Period {
                from: time,
                until: None,
            });
        } else if let Some(period) = periods.last_mut() {
            period.until = Some(time);
        }
    }
    units
}

fn now() -> u64 {
    os::time::unix_time().as_secs()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn unit(name: &str) -> UnitName {
        UnitName::parse(name).unwrap()
    }

    #[test]
    fn only_the_time_of_a_unit_on_the_machine_is_covered() {
        let dir = tempfile::tempdir().unwrap();
        let (web, old) = (unit("web@.service"), unit("old.service"));
        let at = Duration::from_secs;
        let upgraded = UnitHistory::load(dir.path(), &BTreeSet::from([old.clone()]));
        assert!(
            upgraded.covers("old.service", at(5)),
            "it is older than the history"
        );

        let before = now();
        upgraded.begin(&web);
        upgraded.end(&old);
        for present in [BTreeSet::from([web.clone()]), BTreeSet::new()] {
            let history = UnitHistory::load(dir.path(), &present);
            assert!(
                history.covers("web@1.service", at(now())),
                "an instance of the template"
            );
            assert!(!history.covers("web@1.service", at(before - 1)));
            assert!(!history.covers("old.service", at(now() + 60)));
            assert!(!history.covers("fleet.service", at(now())));
            assert_eq!(history.is_present("web@1.service"), !present.is_empty());
            assert!(!history.is_present("old.service"));
        }
    }

    #[test]
    fn damaged_lines_are_ignored() {
        let units = parse("+ 5 a.service\n- 7 a.service\n+ x b.service\n+ 9 c.serv\n+");
        assert_eq!(
            units["a.service"],
            [Period {
                from: 5,
                until: Some(7)
            }]
        );
        assert!(!units.contains_key("b.service"));
    }
}
