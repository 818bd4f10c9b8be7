//! Generated units with dependencies, which write what happens to them into a log.

use testkit::Rng;

pub(super) const LOG: &str = "/run/order.log";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Service,
    /// A job that stays active.
    Preparation,
    Job,
    FailingJob,
}

#[derive(Debug)]
pub(super) struct Unit {
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) after: Vec<String>,
    requires: Option<String>,
    slice: Option<String>,
    seconds: f32,
}

/// Generates units whose names say nothing about their order. The first ones are slow, so that a
/// disturbance finds jobs in the queue.
pub(super) fn generate(rng: &mut Rng, prefix: &str, count: usize) -> Vec<Unit> {
    let mut names = Vec::from_iter((0..count).map(|number| format!("{prefix}-{number}.service")));
    rng.shuffle(&mut names);
    let slow = [Kind::Preparation, Kind::FailingJob, Kind::Job];
    let others = [Kind::Service, Kind::Service, Kind::Preparation, Kind::Job];
    let units = names.iter().enumerate().map(|(rank, name)| {
        let count = if rank < slow.len() { 0 } else { rng.below(3) };
        // each slow unit has dependents
        let first = (slow.len()..3 * slow.len())
            .contains(&rank)
            .then(|| rank % slow.len());
        let ranks = Vec::from_iter((0..count).map(|_| rng.below(rank)));
        let after = Vec::from_iter(first.iter().chain(&ranks).map(|rank| names[*rank].clone()));
        let is_required = rank < 2 * slow.len() || rng.percent(20);
        Unit {
            name: name.clone(),
            kind: slow.get(rank).copied().unwrap_or_else(|| rng.pick(&others)),
            requires: after.first().filter(|_| is_required).cloned(),
            after,
            slice: (rank == 0 || rng.percent(20)).then(|| format!("{prefix}.slice")),
            seconds: if rank < slow.len() { 4.0 } else { 0.1 },
        }
    });
    units.collect()
}

impl Unit {
    pub(super) fn text(&self) -> String {
        let step = |verb: &str| {
            let seconds = self.seconds;
            format!(
                "/bin/sh -c 'echo begin {verb} %n >>{LOG}; sleep {seconds}; echo end {verb} %n >>{LOG}'"
            )
        };
        let (start, stop) = (step("start"), step("stop"));
        let commands = match self.kind {
            Kind::Service => {
                format!("ExecStartPre={start}\nExecStart=/bin/sleep infinity\nExecStop={stop}")
            }
            Kind::Preparation => {
                format!("Type=oneshot\nRemainAfterExit=yes\nExecStart={start}\nExecStop={stop}")
            }
            Kind::Job => format!("Type=oneshot\nExecStart={start}"),
            Kind::FailingJob => format!("Type=oneshot\nExecStart={start}\nExecStart=/bin/false"),
        };
        let line = |option: &str, value: Option<&String>| {
            value
                .map(|value| format!("{option}={value}\n"))
                .unwrap_or_default()
        };
        let after = String::from_iter(self.after.iter().map(|name| line("After", Some(name))));
        let (requires, slice) = (
            line("Requires", self.requires.as_ref()),
            line("Slice", self.slice.as_ref()),
        );
        format!("[Unit]\n{after}{requires}[Service]\n{slice}{commands}\n")
    }
}
