//! What background tasks report to the driver.

use agent_plan::{Observation, UnitEvent};
use tokio::sync::oneshot;
use unitfile::UnitName;

/// The result of a background task.
#[derive(Debug)]
pub(crate) enum TaskResult {
    /// These observations belong together: no plan is made between them. Without any, the driver only
    /// looks at claims and lease again.
    Observed(Vec<Observation>),
    /// Not a result: a question whether the driver still works.
    Probe(oneshot::Sender<()>),
}

impl TaskResult {
    /// The events of some units.
    pub(crate) fn of_units(events: impl IntoIterator<Item = (UnitName, UnitEvent)>) -> TaskResult {
        let observation = |(name, event)| Observation::Unit(name, event);
        TaskResult::Observed(events.into_iter().map(observation).collect())
    }
}
