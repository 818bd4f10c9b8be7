//! A cluster with operations, changed by the lines of [`TestCluster`] and these:
//!
//! - `operation SUBJECT STEP...` records one; a step is `add:UNIT`, `remove:UNIT` or `move:UNIT:MACHINE`,
//! - `pending-timeout SUBJECT SECONDS` lets its units wait that long for a machine,
//! - `deployed SUBJECT` makes the latest deployment of its set a later one than it knows,
//! - `deadline MACHINE SECONDS` gives a drain a deadline,
//! - `step` plans and writes until nothing changes; the scheduler and the machines do nothing meanwhile,
//! - `new-leader` forgets what the planner has seen, and `restore` says that the records come from a backup.

use std::fmt::Write as _;
use std::time::Duration;

use model::RecordChange;
use model::operation::{Action, Operation, OperationWrite, Progress, RecordWrite, Step};
use operations::OperationPlanner;
use test_cluster::{TestCluster, machine_id};

#[derive(Default)]
pub(crate) struct TestOperations {
    test: TestCluster,
    planner: OperationPlanner,
}

impl TestOperations {
    pub(crate) fn line(&mut self, line: &str) -> String {
        let now = self.test.context.now;
        let seconds = |text: &str| Duration::from_secs(text.parse().unwrap());
        match *line.split_whitespace().collect::<Vec<_>>() {
            ["operation", subject, ref steps @ ..] => {
                let operation = Operation {
                    since: now,
                    steps: steps.iter().map(|it| step(it)).collect(),
                    ..Operation::default()
                };
                self.test
                    .apply(RecordChange::Operation(subject.into(), Some(operation)));
            }
            ["pending-timeout", subject, time] => {
                self.record(subject).pending_timeout = seconds(time)
            }
            ["deployed", subject] => self.record(subject).deployment += 1,
            ["deadline", machine, time] => {
                let cordon = self.test.cluster.cordons.get_mut(machine).unwrap();
                cordon.deadline = Some(now + seconds(time));
            }
            ["new-leader"] => self.planner = OperationPlanner::default(),
            ["restore"] => {
                let writes = OperationPlanner::abandon(&self.test.cluster, now).writes;
                return writes.into_iter().map(|it| self.commit(it)).collect();
            }
            ["step"] => return self.step(),
            ["plan"] => drop(self.test.line(line)),
            _ => return self.test.line(line),
        }
        String::new()
    }

    fn record(&mut self, subject: &str) -> &mut Operation {
        self.test.cluster.operations.get_mut(subject).unwrap()
    }

    fn step(&mut self) -> String {
        let mut output = String::new();
        loop {
            let plan = self.planner.plan(&self.test.cluster, &self.test.context);
            if plan.writes.is_empty() {
                for machine in plan.overdue_drains {
                    writeln!(output, "the drain of {machine} is overdue").unwrap();
                }
                let wait = plan
                    .replan_at
                    .map(|at| (at - self.test.context.now).as_secs());
                return output
                    + &wait.map_or("idle\n".to_owned(), |it| format!("next look in {it}s\n"));
            }
            output.extend(plan.writes.into_iter().map(|it| self.commit(it)));
        }
    }

    fn commit(&mut self, write: OperationWrite) -> String {
        let (subject, mut output) = (write.subject, String::new());
        for unit in write.removals {
            self.test.line(&format!("destroy {unit}"));
            writeln!(output, "destroy {unit}").unwrap();
        }
        if let Some((unit, machine)) = write.move_request {
            self.test.line(&format!("move {unit} {machine}"));
            writeln!(output, "move {unit} to {machine}").unwrap();
        }
        let record = match write.record {
            RecordWrite::Keep => return output,
            RecordWrite::Put(operation) => Some(operation),
            RecordWrite::Delete => None,
        };
        let text = record.as_ref().map_or("deleted".to_owned(), describe);
        writeln!(output, "{subject} {text}").unwrap();
        self.test.apply(RecordChange::Operation(subject, record));
        output
    }
}

fn step(text: &str) -> Step {
    let mut parts = text.split(':');
    let action = parts.next().unwrap().parse().unwrap();
    let mut step = Step::new(parts.next().unwrap().parse().unwrap(), action);
    step.machine = parts.next().map(machine_id);
    if action == Action::Add {
        step.progress = Progress::InProgress;
    }
    step
}

fn describe(operation: &Operation) -> String {
    let explained = |name: &str, reason: &str| match reason {
        "" => name.to_owned(),
        _ => format!("{name} ({reason})"),
    };
    let steps = operation.steps.iter().map(|step| {
        format!(
            "{} {}",
            step.unit.stem(),
            explained(step.progress.as_str(), &step.reason)
        )
    });
    let state = explained(operation.state.as_str(), &operation.cancellation);
    format!("{state}: {}", Vec::from_iter(steps).join(", "))
}
