//! systemd's programs that show units and their journal, and check unit files.

mod analyze;
mod mounts;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use os::command;
use os::program::{Ended, Process, Run};
use unitfile::UnitName;

use crate::{Bus, ContainerUnits, DropIns, ResourceUsage, control_groups, instance_pattern};

/// Maximum time for `systemctl status`. systemd answers nothing while it reloads many units.
const STATUS_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs systemd's programs on this machine.
#[derive(Debug, Clone)]
pub struct Tools {
    bus: Bus,
    journalctl: PathBuf,
    systemctl: PathBuf,
    /// Where unit files are written for a service of PID 1 to check them. `None` if this process may
    /// not start such a service.
    runtime_directory: Option<PathBuf>,
    /// The control group that has those of all units.
    control_groups: Option<PathBuf>,
    /// The directory that has `etc`, `proc` and `run`.
    root: PathBuf,
}

/// Selects entries of this machine's journal.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct JournalQuery {
    /// Entries about these units.
    pub units: Vec<UnitName>,
    /// Only the access log of this host name. journalctl cannot select it, so the reader must.
    pub domain: String,
    /// Only entries after the one with this cursor. `since` and `lines` do not count then.
    pub after: Option<String>,
    /// Only entries since this time, since the Unix epoch.
    pub since: Option<Duration>,
    /// Only entries until this time, since the Unix epoch. `lines` does not count then.
    pub until: Option<Duration>,
    /// Only the last entries, this many. `since` does not count then: up to systemd 253, journalctl
    /// would print the first entries since that time.
    pub lines: Option<u64>,
    /// Only entries whose message matches this pattern. It must not be combined with `lines`: up to
    /// systemd 253 journalctl searches only those lines, and later it reverses the order.
    pub grep: String,
    /// Only entries with these priorities, as journalctl takes them.
    pub priority: String,
    /// The fields to print, at any length. Without them, all fields are printed, and those of more
    /// than 4,096 bytes as `null`.
    pub fields: Vec<String>,
    /// Whether to continue with new entries; `lines` does not count then.
    pub follow: bool,
}

impl JournalQuery {
    /// Whether `lines` limits the output. With a cursor or `--until`, journalctl prints the first
    /// lines, not the last ones.
    pub fn selects_last_lines(&self) -> bool {
        self.lines.is_some() && self.after.is_none() && self.until.is_none() && !self.follow
    }
}

impl Tools {
    /// The installed programs, for a systemd instance.
    pub fn new(bus: Bus) -> Self {
        Tools {
            bus,
            journalctl: "journalctl".into(),
            systemctl: "systemctl".into(),
            runtime_directory: (bus == Bus::System).then(|| "/run/fleet".into()),
            control_groups: control_groups::root(bus),
            root: "/".into(),
        }
    }

    /// Programs of the same names in a directory, for tests.
    pub fn in_directory(directory: &Path) -> Self {
        Tools {
            bus: Bus::System,
            journalctl: directory.join("journalctl"),
            systemctl: directory.join("systemctl"),
            runtime_directory: None,
            control_groups: Some(directory.join("cgroup")),
            root: directory.to_owned(),
        }
    }

    /// Starts journalctl, which prints the entries as JSON, one per line. Dropping the process ends
    /// it.
    ///
    /// # Errors
    /// journalctl cannot be started.
    pub fn read_journal(&self, query: &JournalQuery) -> io::Result<Process> {
        let mut command = command!(&self.journalctl, "--quiet", "--no-pager", "--output=json");
        command.args(journal_arguments(self.bus, query)).start()
    }

    /// The directory that has the machine's `proc`.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Lists the directories in which the machine's administrator may have drop-ins. Blocks.
    pub fn drop_ins(&self) -> DropIns {
        DropIns::list(&self.root)
    }

    /// Returns the usage of the selected units that have processes, by name. Blocks while it reads
    /// three small files for each.
    ///
    /// # Errors
    /// The machine has only cgroup v1.
    pub fn usage(
        &self,
        is_selected: impl Fn(&str) -> bool,
    ) -> io::Result<BTreeMap<String, ResourceUsage>> {
        match &self.control_groups {
            Some(groups) => {
                let containers = ContainerUnits::below(&self.root, &is_selected);
                Ok(control_groups::usage(groups, &containers, is_selected))
            }
            None => Err(io::Error::other(
                "cgroup v2 is not mounted; boot with systemd.unified_cgroup_hierarchy=1",
            )),
        }
    }

    /// Runs `systemctl status` for a unit.
    ///
    /// # Errors
    /// systemctl cannot be started, or does not end in time.
    #[boxed::future]
    pub async fn status(&self, unit: &UnitName, color: bool) -> io::Result<Ended> {
        let arguments = ["status", "--full", "--no-pager", "--", unit.as_str()];
        self.run_systemctl(&arguments, color).await
    }

    /// Returns when the active timers elapse next, since the Unix epoch.
    ///
    /// # Errors
    /// systemctl fails, or does not end in time.
    #[boxed::future]
    pub async fn next_elapses(&self) -> io::Result<BTreeMap<UnitName, Duration>> {
        #[derive(serde::Deserialize)]
        struct Row {
            unit: String,
            /// In microseconds.
            next: Option<u64>,
        }
        let arguments = ["list-timers", "--full", "--no-pager", "--output=json"];
        let color = false;
        let output = self.run_systemctl(&arguments, color).await?;
        let rows: Vec<Row> = serde_json::from_str(&output.checked()?)?;
        let times = rows.into_iter().filter_map(|Row { unit, next }| {
            let next = next.filter(|time| (1..u64::MAX).contains(time))?;
            Some((UnitName::parse(&unit).ok()?, Duration::from_micros(next)))
        });
        Ok(times.collect())
    }

    async fn run_systemctl(&self, arguments: &[&str], color: bool) -> io::Result<Ended> {
        let mut command = command!(&self.systemctl);
        if self.bus == Bus::User {
            command.arg("--user");
        }
        command
            .args(arguments)
            // the dots and the tree of processes are not ASCII
            .env("LC_ALL", "C.UTF-8")
            .env("SYSTEMD_COLORS", if color { "16" } else { "0" })
            .env("SYSTEMD_URLIFY", "0");
        command.start()?.wait(STATUS_TIMEOUT).await
    }
}

/// Returns the arguments of journalctl that select the entries. A template stands for its
/// instances. Each argument has the form `--option=value`, so that a value from a client cannot
/// become an option.
fn journal_arguments(bus: Bus, query: &JournalQuery) -> Vec<String> {
    let unit_option = match bus {
        Bus::System => "--unit",
        Bus::User => "--user-unit",
    };
    // pass a template's own name beside its pattern, because journalctl fails if it gets only
    // patterns that match nothing
    let patterns = query.units.iter().filter(|unit| unit.is_template());
    let units = query.units.iter().map(UnitName::to_string);
    let mut arguments: Vec<String> = units
        .chain(patterns.map(instance_pattern))
        .map(|unit| format!("{unit_option}={unit}"))
        .collect();
    if !query.fields.is_empty() {
        let fields = query.fields.join(",");
        arguments.extend(["--all".to_owned(), format!("--output-fields={fields}")]);
    }
    for (option, value) in [("--grep", &query.grep), ("--priority", &query.priority)] {
        arguments.extend((!value.is_empty()).then(|| format!("{option}={value}")));
    }
    // journalctl accepts only one of these
    match (&query.after, query.since) {
        (Some(cursor), _) => arguments.push(format!("--after-cursor={cursor}")),
        (None, Some(time)) if !query.selects_last_lines() => {
            arguments.push(format!("--since={}", timestamp(time)))
        }
        _ => {}
    }
    if let Some(time) = query.until {
        arguments.push(format!("--until={}", timestamp(time)));
    }
    if query.follow {
        arguments.extend(["--follow", "--no-tail"].map(str::to_owned));
    } else if let Some(lines) = query.lines.filter(|_| query.selects_last_lines()) {
        arguments.push(format!("--lines={lines}"));
    }
    arguments
}

fn timestamp(since_epoch: Duration) -> String {
    let (seconds, micros) = (since_epoch.as_secs(), since_epoch.subsec_micros());
    format!("@{seconds}.{micros:06}")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn arguments(query: &JournalQuery) -> String {
        journal_arguments(Bus::System, query).join(" ")
    }

    #[test]
    fn query_becomes_arguments_of_journalctl() {
        let units = ["-f.service", "web@1.service"].map(|name| UnitName::parse(name).unwrap());
        let since = Some(Duration::from_micros(1_797_700_001_000_020));
        let last = JournalQuery {
            units: units.to_vec(),
            since,
            lines: Some(10),
            ..JournalQuery::default()
        };
        let expected = "--unit=-f.service --unit=web@1.service --lines=10";
        assert_eq!(arguments(&last), expected);
        let until = JournalQuery {
            until: since,
            lines: Some(10),
            fields: ["MESSAGE", "_PID"].map(str::to_owned).to_vec(),
            ..JournalQuery::default()
        };
        let expected = "--all --output-fields=MESSAGE,_PID --until=@1797700001.000020";
        assert_eq!(arguments(&until), expected);
        let continued = JournalQuery {
            after: Some("s=1;i=2".to_owned()),
            follow: true,
            units: Vec::new(),
            ..last
        };
        let expected = "--after-cursor=s=1;i=2 --follow --no-tail";
        assert_eq!(arguments(&continued), expected);
    }
}
