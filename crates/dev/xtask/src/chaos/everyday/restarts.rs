//! Counts the restarts of the application from each machine's systemd and journal, not from fleet. Also
//! counts the resets of connections, which only fleetd logs.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use integration::Machine;
use serde_json::Value;

use super::application::SERVICES;
use super::harm::{Harm, Service};
use crate::chaos::observe::now;

/// systemd's `MESSAGE_ID` for "Started". A process that never becomes ready has none.
const STARTED: &str = "39f53479d3a045ac8e11786248231fbf";
/// The same for "Deactivated successfully" and "Failed with result".
const ENDED: [&str; 2] = [
    "7ad2d189f7e94e70a38c781354912448",
    "d9b373ed55a64feb8242e02dbe79a49c",
];

/// What fleetd logs. The story `connections` checks this text.
const RESET: &str = "ended the connections to a superseded copy";

/// The names of the services that are active on any machine, by invocation ID.
pub(super) type Running = BTreeMap<String, String>;

/// One invocation of a service. Times are since the epoch.
struct Run {
    unit: String,
    /// None if the journal lacks its start.
    machine: Option<String>,
    start: Duration,
    end: Option<Duration>,
}

/// Follows the runs of the services from one event to the next.
pub(super) struct Restarts {
    /// By invocation ID.
    runs: BTreeMap<String, Run>,
    since: Duration,
}

pub(super) fn running(machines: &[Machine]) -> Result<Running> {
    let mut running = Running::new();
    for machine in machines {
        let show = [
            "systemctl",
            "show",
            "--property=Id,ActiveState,InvocationID",
        ];
        for block in machine
            .read(show.into_iter().chain(SERVICES))?
            .split("\n\n")
        {
            let get = |name| block.lines().find_map(|line| line.strip_prefix(name));
            if let (Some("active"), Some(invocation), Some(unit)) =
                (get("ActiveState="), get("InvocationID="), get("Id="))
            {
                running.insert(invocation.to_owned(), unit.to_owned());
            }
        }
    }
    Ok(running)
}

impl Restarts {
    pub(super) fn begin() -> Result<Restarts> {
        Ok(Restarts {
            runs: BTreeMap::new(),
            since: now()?,
        })
    }

    /// Adds the restarts and extra copies since the last call. `all_off` is the time at which all
    /// machines were off, if they were.
    pub(super) fn account(
        &mut self,
        machines: &[Machine],
        all_off: Option<Duration>,
        harm: &mut Harm,
    ) -> Result<()> {
        let (until, running) = (now()?, running(machines)?);
        for machine in machines {
            self.read_journal(machine, until)?;
            self.count_resets(machine, until, harm)?;
        }
        // systemd has the last word if a journal has lost a line
        for (invocation, run) in &mut self.runs {
            if !running.contains_key(invocation) {
                run.end.get_or_insert(until);
            }
        }
        for (invocation, unit) in running {
            let (start, end) = (until, None);
            self.runs.entry(invocation).or_insert(Run {
                unit,
                machine: None,
                start,
                end,
            });
        }
        self.count(all_off, harm);
        self.runs.retain(|_, run| run.end.is_none());
        self.since = until;
        Ok(())
    }

    /// Returns the entries of a journal since the last call of [`account`](Self::account).
    fn entries(&self, machine: &Machine, until: Duration, options: &str) -> Result<String> {
        let timestamp = |time: Duration| format!("@{}.{:06}", time.as_secs(), time.subsec_micros());
        let script = format!(
            "journalctl --sync; journalctl --quiet --since={} --until={} {options}",
            timestamp(self.since),
            timestamp(until)
        );
        machine.read(["sh", "-ec", &script])
    }

    fn count_resets(&self, machine: &Machine, until: Duration, harm: &mut Harm) -> Result<()> {
        let log = self.entries(machine, until, "--output=cat _SYSTEMD_UNIT=fleet.service")?;
        for line in log.lines().filter(|line| line.contains(RESET)) {
            for unit in SERVICES
                .iter()
                .filter(|unit| line.contains(&format!("unit={unit}")))
            {
                harm.of(Service::of_unit(unit)).resets += 1;
            }
        }
        Ok(())
    }

    fn read_journal(&mut self, machine: &Machine, until: Duration) -> Result<()> {
        let units = SERVICES.map(|unit| format!("UNIT={unit}")).join(" ");
        let options = format!("--output=json _PID=1 {units}");
        for line in self.entries(machine, until, &options)?.lines() {
            let entry: Value = serde_json::from_str(line).context("parsing a journal entry")?;
            let field = |name: &str| entry[name].as_str().unwrap_or_default();
            let time = Duration::from_micros(field("__REALTIME_TIMESTAMP").parse()?);
            let invocation = field("INVOCATION_ID").to_owned();
            if field("MESSAGE_ID") == STARTED {
                self.runs.entry(invocation).or_insert(Run {
                    unit: field("UNIT").to_owned(),
                    machine: Some(machine.name().to_owned()),
                    start: time,
                    end: None,
                });
            } else if ENDED.contains(&field("MESSAGE_ID"))
                && let Some(run) = self.runs.get_mut(&invocation)
            {
                run.end.get_or_insert(time);
            }
        }
        Ok(())
    }

    /// Every service runs again after an event, so the end of a run is a restart, with three exceptions:
    ///
    /// - An extra copy has started after another run of its unit, and has ended before that run.
    /// - While all machines shut down, a unit may move to a machine that shuts down later. That move
    ///   and the start after the boot are one restart.
    /// - After the boot, a unit's first run may stand in on another machine, until its own is back. That
    ///   is an extra copy too: the plain server runs nothing before the last machine has booted.
    fn count(&self, all_off: Option<Duration>, harm: &mut Harm) {
        for run in self.runs.values() {
            let Some(end) = run.end else { continue };
            let outlasts = |other: &Run| {
                other.unit == run.unit
                    && other.start < run.start
                    && other.end.is_none_or(|it| it > end)
            };
            let relieves = |other: &Run| {
                other.unit == run.unit && other.end.is_none() && other.machine != run.machine
            };
            let is_first_after = |off: Duration| {
                let runs = self.runs.values().filter(|it| it.unit == run.unit);
                runs.map(|it| it.start).filter(|it| *it > off).min() == Some(run.start)
            };
            let stands_in = all_off.is_some_and(is_first_after) && self.runs.values().any(relieves);
            let ran_only_during_shutdown =
                all_off.is_some_and(|off| run.start > self.since && end <= off);
            let figures = harm.of(Service::of_unit(&run.unit));
            if stands_in || self.runs.values().any(outlasts) {
                figures.extra_copies += 1;
            } else if !ran_only_during_shutdown {
                figures.restarts += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Harm, Restarts, Run, Service};

    /// The restarts and extra copies for runs of one unit, in an event that begins at second 10. Runs
    /// that start at even seconds are on one machine, the others on another.
    fn count(runs: &[(u64, Option<u64>)], all_off: Option<u64>) -> (usize, usize) {
        let runs = runs.iter().map(|&(start, end)| {
            let run = Run {
                unit: "web@1.service".to_owned(),
                machine: Some(format!("m{}", start % 2)),
                start: Duration::from_secs(start),
                end: end.map(Duration::from_secs),
            };
            (start.to_string(), run)
        });
        let restarts = Restarts {
            runs: runs.collect(),
            since: Duration::from_secs(10),
        };
        let mut harm = Harm::default();
        restarts.count(all_off.map(Duration::from_secs), &mut harm);
        let figures = harm.of(Service::Site);
        (figures.restarts, figures.extra_copies)
    }

    #[test]
    fn a_copy_is_a_restart_only_if_it_replaces_the_original() {
        assert_eq!(count(&[(1, None)], None), (0, 0));
        assert_eq!(count(&[(1, None), (12, Some(15))], None), (0, 1));
        assert_eq!(count(&[(1, Some(15)), (12, None)], None), (1, 0));
        assert_eq!(
            count(&[(1, Some(11)), (12, Some(13)), (14, None)], None),
            (2, 0)
        );
    }

    #[test]
    fn moves_count_once_until_all_machines_are_off() {
        assert_eq!(
            count(&[(1, Some(11)), (12, Some(13)), (30, None)], Some(20)),
            (1, 0)
        );
        assert_eq!(
            count(&[(1, Some(11)), (22, Some(23)), (30, None)], Some(20)),
            (2, 0)
        );
    }

    #[test]
    fn a_stand_in_for_a_late_machine_is_an_extra_copy() {
        assert_eq!(
            count(&[(1, Some(11)), (22, Some(30)), (31, None)], Some(20)),
            (1, 1)
        );
        let twice = [(1, Some(11)), (22, Some(24)), (26, Some(30)), (31, None)];
        assert_eq!(count(&twice, Some(20)), (2, 1));
    }
}
