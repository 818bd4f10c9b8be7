//! Runs the agent, from the machine's first membership until it leaves.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use agent::{Agent, AgentError};
use model::MachineId;
use model::event::{Event, EventKind};
use records::Membership;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use unitfile::UnitName;

use super::membership::{MembershipReceiver, membership_changed, next_membership};

/// How long the records may be out of reach before the machine starts units without them. The network
/// may come up later than fleetd.
pub(crate) const ISOLATION_DELAY: Duration = Duration::from_secs(20);

/// How long those starts may go on after the machine has joined. The agent takes over what is left, so
/// a start that waits for the schedule cannot keep the machine from following it.
const ISOLATION_GRACE: Duration = Duration::from_secs(5);

/// Runs the agent under the latest membership. It continues when the membership is lost, so that
/// units keep running.
pub(crate) async fn run_agent(
    agent: Arc<Agent>,
    machine: MachineId,
    mut memberships: MembershipReceiver,
) -> Result<(), AgentError> {
    let first = first_membership(&agent, &machine, &mut memberships).await?;
    let latest = watch::Sender::new(first);
    let receiver = latest.subscribe();
    tokio::select! {
        result = agent.run(receiver) => result,
        never = forward_memberships(memberships, latest) => match never {},
    }
}

/// Waits until the machine has joined. Meanwhile it starts the units that can run on no other machine, if
/// it cannot reach the records.
async fn first_membership(
    agent: &Arc<Agent>,
    machine: &MachineId,
    memberships: &mut MembershipReceiver,
) -> Result<Membership, AgentError> {
    loop {
        if let Ok(membership) = timeout(ISOLATION_DELAY, next_membership(memberships)).await {
            return Ok(membership);
        }
        if !agent.reaches_records().await {
            let grace_ended = async {
                next_membership(memberships).await;
                sleep(ISOLATION_GRACE).await;
            };
            tokio::select! {
                started = agent.start_isolated(machine) => started?,
                () = grace_ended => {}
            }
            return Ok(next_membership(memberships).await);
        }
    }
}

/// Forwards each new membership, but not its loss.
async fn forward_memberships(
    mut memberships: MembershipReceiver,
    latest: watch::Sender<Membership>,
) -> Infallible {
    loop {
        membership_changed(&mut memberships).await;
        latest.send_replace(next_membership(&mut memberships).await);
    }
}

/// Deletes the states of units that have stopped, so that other machines may start them before the
/// last one has stopped here.
pub(super) async fn release_stopped_units(
    memberships: &MembershipReceiver,
    mut stopped: mpsc::UnboundedReceiver<UnitName>,
) {
    while let Some(first) = stopped.recv().await {
        let mut units = vec![first];
        while let Ok(unit) = stopped.try_recv() {
            units.push(unit);
        }
        // the machine may have joined again in the meantime
        let Some(membership) = memberships.borrow().clone() else {
            continue;
        };
        let events = units
            .iter()
            .map(|unit| {
                Event::new(EventKind::Stopped)
                    .for_unit(unit)
                    .with_reason("its machine leaves the cluster")
            })
            .collect();
        let event_batch = membership.event_batch(events);
        let no_states: Vec<_> = units.into_iter().map(|unit| (unit, None)).collect();
        let published = membership
            .publish_with_events(&no_states, event_batch.as_ref())
            .await;
        if let Err(error) = published {
            tracing::debug!(%error, "releasing units failed: they are released when the lease expires");
        }
    }
}
