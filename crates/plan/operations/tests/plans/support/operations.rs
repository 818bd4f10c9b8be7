//! A cluster with operations, changed by the lines of [`TestCluster`] and these:
//!
//! - `operation SUBJECT STEP...` records one; a step is `add:UNIT`, `remove:UNIT` or `move:UNIT:MACHINE`,
//! - `request KIND SUBJECT STEP...` records one with a number, and `cancel NUMBER` asks to cancel it,
//! - `reports NUMBER MACHINE` says that the machine has done its step,
//! - `pending-timeout SUBJECT SECONDS` lets its units wait that long for a machine,
//! - `deployed SUBJECT` makes the latest deployment of its set a later one than it knows,
//! - `deadline MACHINE SECONDS` gives a drain a deadline,
//! - `step` plans and writes until nothing changes; the scheduler and the machines do nothing meanwhile,
//! - `print-plan` is the scheduler's `plan` with its output,
//! - `new-leader` forgets what the planner has seen, and `restore` says that the records come from a backup.

use std::fmt::Write as _;
use std::time::Duration;

use model::operation::{Action, Operation, RecordWrite, Step, Write};
use model::{Progress, RecordChange};
use operations::{Plan, Planner, Stage};
use test_cluster::{TestCluster, machine_id};

#[derive(Default)]
pub(crate) struct TestOperations {
    test: TestCluster,
    planner: Planner,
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
                self.test.apply(RecordChange::Operation(
                    subject.into(),
                    Some(operation.with_key(subject)),
                ));
            }
            ["request", kind, subject, ref steps @ ..] => {
                let steps = steps.iter().map(|it| step(it)).collect();
                let operation = Operation {
                    number: self.test.cluster.next_operation_number(),
                    ..Operation::new(kind.parse().unwrap(), subject, "", steps, now)
                };
                self.test
                    .apply(RecordChange::Operation(operation.key(), Some(operation)));
            }
            ["cancel", number] => self.record(number).cancelled_by = Some("alice".to_owned()),
            ["reports", number, machine] => {
                self.record(number)
                    .step_of(&machine_id(machine))
                    .unwrap()
                    .progress = Progress::Done
            }
            ["pending-timeout", subject, time] => {
                self.record(subject).pending_timeout = seconds(time)
            }
            ["deployed", subject] => self.record(subject).deployment += 1,
            ["deadline", machine, time] => {
                let cordon = self.test.cluster.cordons.get_mut(machine).unwrap();
                cordon.deadline = Some(now + seconds(time));
            }
            ["new-leader"] => self.planner = Planner::default(),
            ["restore"] => {
                let writes = self.plan(Stage::Abandon).writes;
                return writes.into_iter().map(|it| self.commit(it)).collect();
            }
            ["step"] => return self.step(),
            ["print-plan"] => return self.test.line("plan"),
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
            let plan = self.plan(Stage::Steps);
            if plan.writes.is_empty() {
                let wait = plan
                    .replan_at
                    .map(|at| (at - self.test.context.now).as_secs());
                return output
                    + &wait.map_or("idle\n".to_owned(), |it| format!("next look in {it}s\n"));
            }
            output.extend(plan.writes.into_iter().map(|it| self.commit(it)));
        }
    }

    fn plan(&mut self, stage: Stage) -> Plan {
        let TestCluster {
            cluster,
            changes,
            context,
            ..
        } = &self.test;
        self.planner
            .plan(stage, cluster, changes, context, &|| true)
    }

    fn commit(&mut self, write: Write) -> String {
        let Write::Edit(edit) = write else {
            panic!("unexpected {write:?}")
        };
        let mut output = String::new();
        for unit in edit.units.into_keys() {
            self.test.line(&format!("destroy {unit}"));
            writeln!(output, "destroy {unit}").unwrap();
        }
        for (unit, machine) in edit.moves {
            writeln!(
                output,
                "move {unit} to {}",
                machine.as_ref().map_or("no machine", |it| it.as_str())
            )
            .unwrap();
            self.test
                .apply(RecordChange::MoveRequest(unit, machine.map(Into::into)));
        }
        for (machine, cordon) in edit.cordons {
            let state = cordon
                .as_ref()
                .unwrap()
                .drain
                .map_or("has ended", |_| "is overdue");
            writeln!(output, "the drain of {machine} {state}").unwrap();
            self.test.apply(RecordChange::Cordon(machine, cordon));
        }
        let Some(write) = edit.operation else {
            return output;
        };
        let subject = write.key;
        let record = match write.record {
            RecordWrite::Keep => return output,
            RecordWrite::Put(operation) => Some(*operation),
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
    if matches!(action, Action::Add | Action::Evict) {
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
