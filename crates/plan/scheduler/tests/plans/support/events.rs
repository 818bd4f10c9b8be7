//! Scenarios about events.

use model::ChangeSet;
use model::event::Event;
use scheduler::{ConditionEvents, LastReported, PlanEvents, Planner};
use unitfile::UnitName;

use test_cluster::TestCluster;

/// A cluster, the state that its leader keeps for events, and all events so far.
#[derive(Default)]
pub(crate) struct EventLog {
    cluster: TestCluster,
    condition_events: ConditionEvents,
    recorded: Vec<Event>,
}

impl EventLog {
    /// Executes a line. `plan` commits a plan and prints its events; `new leader` changes the leader;
    /// all other lines change the cluster.
    pub(crate) fn line(&mut self, line: &str) -> String {
        match line {
            "plan" => self.plan(),
            "new leader" => {
                self.change_leader();
                String::new()
            }
            line => self.cluster.line(line),
        }
    }

    fn plan(&mut self) -> String {
        let mut planner = Planner::default();
        let cluster = &self.cluster.cluster;
        let plan = planner.plan(cluster, &ChangeSet::All, &self.cluster.context);
        let plan_events = PlanEvents::new(cluster, &plan);
        let mut events: Vec<Event> = (0..plan.changes.len())
            .flat_map(|index| plan_events.for_change(index))
            .collect();
        self.cluster.commit(&plan);
        let pending_reason = |unit: &UnitName| planner.why_pending(unit);
        events.extend(
            self.condition_events
                .update(&self.cluster.cluster, &plan, pending_reason),
        );
        let lines: String = events.iter().map(print).collect();
        self.recorded.append(&mut events);
        match lines.as_str() {
            "" => "no events\n".to_owned(),
            _ => lines,
        }
    }

    fn change_leader(&mut self) {
        let TestCluster {
            cluster, context, ..
        } = &self.cluster;
        let plan = Planner::default().plan(cluster, &ChangeSet::All, context);
        let mut last_reported = LastReported::new(&plan.pending);
        for event in self.recorded.iter().rev() {
            last_reported.observe_earlier(event);
        }
        self.condition_events = ConditionEvents::new(last_reported);
    }
}

fn print(event: &Event) -> String {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let unit = or_dash(event.unit.as_ref().map(ToString::to_string));
    let machine = or_dash(event.machine.as_ref().map(ToString::to_string));
    let from = match &event.from_machine {
        Some(from) => format!("from {from}: "),
        None => String::new(),
    };
    let Event { kind, reason, .. } = event;
    let line = format!("{kind:<18} {unit:<10} {machine:<4} {from}{reason}");
    line.trim_end().to_owned() + "\n"
}
