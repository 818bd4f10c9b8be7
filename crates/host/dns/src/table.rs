//! Keeps the [table of the names](model::names::table) while this machine leads.
//!
//! Each write renews the table's *seal*, which tells the machines that the table is current.

use std::convert::Infallible;
use std::time::Duration;

use model::names::table::{DEMAND, DerivedTable, Entry};
use model::{ChangeSet, MachineId};
use records::{LeaderWatch, Registry, TableWatch};
use tokio::time::{Instant, sleep, timeout};

use crate::publish::{PACE, has_zone};

/// The longest time between two renewals of the seal.
const RENEWAL: Duration = Duration::from_secs(1);

const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Writes the table whenever this machine leads, once any machine has asked for it.
#[boxed::future]
pub async fn keep_table(registry: Registry, machine: MachineId) -> Infallible {
    let mut leader = LeaderWatch::new(&registry);
    let is_own = |id: Option<MachineId>| id.as_ref() == Some(&machine);
    loop {
        while !is_own(leader.changed().await) {}
        tokio::select! {
            never = write_tables(&registry, &machine) => match never {},
            () = async { while is_own(leader.changed().await) {} } => {}
        }
    }
}

async fn write_tables(registry: &Registry, machine: &MachineId) -> Infallible {
    let mut demand: TableWatch<Entry> = registry.watch_table(DEMAND).await;
    while demand.entries.is_empty() {
        demand.changed().await;
    }
    drop(demand);
    let mut writer = registry.table_writer(machine.clone()).await;
    let mut mirror = registry.mirror().await;
    let (mut table, mut changes) = (DerivedTable::default(), ChangeSet::All);
    loop {
        let (started, cluster) = (Instant::now(), mirror.cluster());
        table.update(cluster, &changes);
        let pause = PACE.pause_after(started.elapsed()).min(RENEWAL / 2);
        // without a write the seal expires, and the machines read the records themselves
        if has_zone(cluster) && mirror.is_connected() {
            let outcome = timeout(WRITE_TIMEOUT, writer.write(table.entries())).await;
            if !matches!(outcome, Ok(Ok(()))) {
                tracing::debug!(?outcome, "cannot write the table of the names");
            }
        }
        sleep(pause).await;
        let changed = timeout(RENEWAL.saturating_sub(pause), mirror.changed_items());
        changes = changed.await.unwrap_or_default();
    }
}
