//! Keeps the [table of the names](model::names::table) while this machine leads.
//!
//! Each write renews the table's *seal*, which tells the machines that the table is current.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use model::MachineId;
use model::names::table::{DEMAND, Entry};
use model::protocol::NAMES_TABLE;
use records::{LeaderWatch, Registry, TableWatch};
use tokio::time::{Instant, sleep, timeout};

use crate::publish::{pause_since, zone_of};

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
    let (mut table, mut has_changed) = (None::<BTreeMap<String, Entry>>, true);
    loop {
        let (started, cluster) = (Instant::now(), mirror.cluster());
        if has_changed {
            let zone = zone_of(cluster).filter(|_| cluster.machine_without(NAMES_TABLE).is_none());
            table = zone.map(model::names::Zone::into_table);
        }
        let pause = pause_since(started).min(RENEWAL / 2);
        // without a write the seal expires, and the machines read the records themselves
        if let Some(table) = table.as_ref().filter(|_| mirror.is_connected()) {
            let outcome = timeout(WRITE_TIMEOUT, writer.write(table)).await;
            if !matches!(outcome, Ok(Ok(()))) {
                tracing::debug!(?outcome, "cannot write the table of the names");
            }
        }
        sleep(pause).await;
        let changed = async { while mirror.changed().await.is_empty() {} };
        has_changed = timeout(RENEWAL.saturating_sub(pause), changed)
            .await
            .is_ok();
    }
}
