//! Records events about pending units and completed drains.

use records::{Leadership, Registry};
use scheduler::{ConditionEvents, LastReported, Plan, Planner};
use tokio_util::task::AbortOnDropHandle;
use unitfile::UnitName;

use model::Cluster;

/// Records events about pending units and completed drains.
///
/// It first reads what previous leaders have recorded, in order not to repeat it. This runs in the
/// background, so that planning does not wait for it.
#[derive(Default)]
pub(crate) struct ConditionRecorder {
    history: History,
}

#[derive(Default)]
enum History {
    #[default]
    NotStarted,
    Reading(AbortOnDropHandle<LastReported>),
    Read(ConditionEvents),
}

impl ConditionRecorder {
    /// Records the events that are new in `cluster`, where `plan` has been committed. Until the
    /// history has been read, nothing is recorded.
    pub(crate) async fn record(
        &mut self,
        registry: &Registry,
        leadership: &Leadership,
        cluster: &Cluster,
        plan: &Plan,
        planner: &Planner,
    ) {
        match &mut self.history {
            History::NotStarted => {
                let last_reported = LastReported::new(&plan.pending);
                let task = tokio::spawn(read_history(registry.clone(), last_reported));
                self.history = History::Reading(AbortOnDropHandle::new(task));
            }
            History::Reading(_) => {}
            History::Read(events) => {
                let pending_reason = |unit: &UnitName| planner.why_pending(unit);
                let events = events.update(cluster, plan, pending_reason);
                if let Err(error) = leadership.record_events(events).await {
                    tracing::warn!(%error, "cannot record events");
                }
            }
        }
    }

    /// Completes once when the history has been read, and never again.
    pub(crate) async fn ready(&mut self) {
        let History::Reading(task) = &mut self.history else {
            return std::future::pending().await;
        };
        let last_reported = task.await.unwrap_or_default();
        self.history = History::Read(ConditionEvents::new(last_reported));
    }
}

/// Reads the recorded events backwards until the last event of each pending unit is found.
async fn read_history(registry: Registry, mut last_reported: LastReported) -> LastReported {
    if let Err(error) = search(&registry, &mut last_reported).await {
        tracing::warn!(%error, "cannot read earlier events; some may be repeated");
    }
    last_reported
}

async fn search(
    registry: &Registry,
    last_reported: &mut LastReported,
) -> Result<(), records::Error> {
    if last_reported.is_complete() {
        return Ok(());
    }
    let mut events = registry.list_events().await?;
    while !last_reported.is_complete()
        && let Some(records) = events.next_page().await?
    {
        for record in records.iter().rev() {
            for event in record.events.iter().rev() {
                last_reported.observe_earlier(event);
            }
        }
    }
    Ok(())
}
