//! What fleetctl does itself because the server, or another machine, runs an earlier release.
//!
//! Each command sends its request first, and comes here if the cluster does not take it. An interruption
//! then leaves the work unfinished.
//!
//! | file | the cluster takes no | before |
//! |---|---|---|
//! | `apply` | deployments | 1.2.0 |
//! | `restart` | orders | 1.2.0 |
//! | `operations` | `scale`, `rebalance`, and deadlines of drains | 1.3.0 |
//! | `undo` | undo of a unit | 1.3.0 |
//!
//! `planned_changes` and `followers` create, change and remove the units of `apply` and `scale`.

pub(crate) mod apply;
mod followers;
pub(crate) mod operations;
mod planned_changes;
pub(crate) mod restart;
pub(crate) mod undo;

use api_types::v2::MachineSummary;
use client::{Client, ClientError};

/// Returns a machine whose major and minor version are lower than `release`.
pub(crate) async fn machine_before(
    client: &Client,
    release: (u32, u32),
) -> Result<Option<MachineSummary>, ClientError> {
    let is_earlier = |machine: &MachineSummary| {
        let mut numbers = machine.version.split('.').map_while(|it| it.parse().ok());
        numbers
            .next()
            .zip(numbers.next())
            .is_some_and(|it| it < release)
    };
    Ok(client
        .machine_summaries()
        .await?
        .into_iter()
        .find(is_earlier))
}
