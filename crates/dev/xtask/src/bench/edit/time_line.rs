//! Splits a rollout into steps by the machines' journals, which share one clock. Times are in seconds.
//!
//! Each moment counts as Flotilla's share, unless the unit has asked for the wait, or systemd and the
//! program need it for their stop or start.

use anyhow::{Context, Result};
use integration::Cluster;
use serde_json::Value;

/// The documented defaults of `StopDelaySec=` and `UpdateSettleSec=`.
const STOP_DELAY: f64 = 3.0;
const SETTLE_TIME: f64 = 10.0;

/// The time and the text of each entry, the oldest first. The text begins with the writer's unit.
pub(super) struct Journal(Vec<(f64, String)>);

impl Journal {
    pub(super) fn read(cluster: &Cluster, since: f64) -> Result<Journal> {
        let (since, mut entries) = (format!("--since=@{since:.6}"), Vec::new());
        for machine in cluster.lab.machines() {
            for line in machine
                .read(["journalctl", "--output=json", &since])?
                .lines()
            {
                let entry: Value = serde_json::from_str(line)?;
                let field = |name| entry[name].as_str().unwrap_or_default();
                let time = field("__REALTIME_TIMESTAMP").parse::<f64>()? / 1e6;
                entries.push((
                    time,
                    format!("{} {}", field("_SYSTEMD_UNIT"), field("MESSAGE")),
                ));
            }
        }
        entries.sort_by(|(a, _), (b, _)| a.total_cmp(b));
        Ok(Journal(entries))
    }

    /// The time of the first entry about a unit that has this message.
    fn find(&self, unit: &str, message: &str, since: f64) -> Result<f64> {
        let mut later = self.0.iter().filter(|(time, _)| *time >= since);
        let found = later.find(|(_, text)| text.contains(unit) && text.contains(message));
        let (time, _) = found.with_context(|| format!("no journal has {message:?} for {unit}"))?;
        Ok(*time)
    }
}

/// What takes the time of a step.
#[derive(Clone, Copy)]
enum Cause {
    /// Flotilla, beyond this wait that the unit has asked for.
    Flotilla(f64),
    Program,
}

struct Step {
    description: String,
    end: f64,
    asked: f64,
    program: f64,
    own: f64,
}

/// The steps until the last instance has served a visitor.
pub(super) struct TimeLine {
    began: f64,
    steps: Vec<Step>,
    returned: f64,
}

impl TimeLine {
    pub(super) fn new(journal: &Journal, began: f64, returned: f64) -> Result<TimeLine> {
        use Cause::{Flotilla, Program};
        let mut units = Vec::new();
        for unit in ["web@1", "web@2", "web@3"] {
            units.push((journal.find(unit, "updated unit", began)?, unit));
        }
        units.sort_by(|(a, _), (b, _)| a.total_cmp(b));
        let mut line = TimeLine {
            began,
            steps: Vec::new(),
            returned,
        };
        for (index, (_, unit)) in units.iter().enumerate() {
            let settle_time = if index == 0 { 0.0 } else { SETTLE_TIME };
            for (message, description, cause) in [
                ("updated unit", "gets its turn", Flotilla(settle_time)),
                (
                    "Stopping ",
                    "has its files, and no requests",
                    Flotilla(STOP_DELAY),
                ),
                ("Stopped ", "has stopped", Program),
                ("Started ", "is started", Flotilla(0.0)),
                ("Serving HTTP", "listens", Program),
                ("unit is ready", "is ready", Flotilla(0.0)),
            ] {
                line.add(
                    format!("{unit} {description}"),
                    journal.find(unit, message, began)?,
                    cause,
                );
            }
        }
        let (_, last) = units.last().context("no unit")?;
        let served = journal.find(last, "/?visitor", line.end())?;
        line.add(format!("{last} serves a visitor"), served, Flotilla(0.0));
        Ok(line)
    }

    fn add(&mut self, description: String, end: f64, cause: Cause) {
        let duration = end - self.end();
        let (asked, program) = match cause {
            Cause::Flotilla(asked) => (asked.min(duration), 0.0),
            Cause::Program => (0.0, duration),
        };
        let own = duration - asked - program;
        self.steps.push(Step {
            description,
            end,
            asked,
            program,
            own,
        });
    }

    fn end(&self) -> f64 {
        self.steps.last().map_or(self.began, |step| step.end)
    }

    pub(super) fn own_share(&self) -> f64 {
        self.steps.iter().map(|step| step.own).sum()
    }

    pub(super) fn print(&self) {
        let total = Step {
            description: "in all".to_owned(),
            end: self.end(),
            asked: self.steps.iter().map(|step| step.asked).sum(),
            program: self.steps.iter().map(|step| step.program).sum(),
            own: self.own_share(),
        };
        let cell = |seconds: f64| {
            if seconds == 0.0 {
                String::new()
            } else {
                format!("{seconds:.2}")
            }
        };
        println!(
            "{:47}{:>10}{:>10}{:>10}",
            "", "asked for", "program", "Flotilla"
        );
        for step in self.steps.iter().chain([&total]) {
            let [asked, program, own] = [step.asked, step.program, step.own].map(cell);
            let (time, description) = (step.end - self.began, &step.description);
            println!("{time:7.2}  {description:38}{asked:>10}{program:>10}{own:>10}");
        }
        println!(
            "{:7.2}  apply returns, after the last UpdateSettleSec=",
            self.returned - self.began
        );
    }
}
