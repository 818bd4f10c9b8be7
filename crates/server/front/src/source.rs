//! Where a machine finds the domains and their instances.
//!
//! The leader derives them from all records, and writes them as a [table](front_plan::table). Another machine
//! reads all records only while no leader keeps that table.
//!
//! The leader keeps renewing a record, the seal, which shows that the table is current.

use std::sync::Arc;
use std::time::Duration;

use front_plan::table::{self, Entry, SEAL, SITES, Table};
use front_plan::{Front, Records};
use model::MachineId;
use model::protocol::FRONT_TABLE;
use records::{Mirror, Registry};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::PATIENCE;

type TableWatch = records::TableWatch<Entry>;

pub(crate) enum Source {
    /// This machine leads.
    Leader(Mirror),
    /// The leader keeps the table current.
    Table {
        /// Watches the entry that says whether this machine runs a front.
        own: TableWatch,
        /// What that entry said when `sites` was opened.
        serves: bool,
        /// Watches the sites and the seal, or only the seal if the machine runs no front.
        sites: TableWatch,
    },
    /// The leader hangs or is missing, or a machine has an earlier release. `table` watches only
    /// the seal, to notice when the table is current again.
    Fallback { mirror: Mirror, table: TableWatch },
}

impl Source {
    pub(crate) async fn of_leader(registry: &Registry) -> Source {
        Source::Leader(registry.partial_mirror(table::depends_on).await)
    }

    /// Chooses the source for a machine that does not lead. Gives the leader the time `grace` to
    /// seal its table.
    pub(crate) async fn of_other(
        registry: &Registry,
        machine: &MachineId,
        grace: Duration,
    ) -> Source {
        let mut table = registry.watch_table(SEAL).await;
        let sealed = async {
            while !table.is_sealed() {
                table.changed().await;
            }
        };
        if timeout(grace, sealed).await.is_err() {
            tracing::info!("no leader keeps the table of the front: following all records");
            let mirror = registry.partial_mirror(table::depends_on).await;
            return Source::Fallback { mirror, table };
        }
        let own = registry.watch_table(&table::name_of(machine)).await;
        let serves = has_front(&own);
        let sites = if serves {
            registry.watch_table(SITES).await
        } else {
            table
        };
        Source::Table { own, serves, sites }
    }

    /// Whether the machine must choose its source again.
    pub(crate) fn is_obsolete(&self) -> bool {
        match self {
            Source::Leader(_) => false,
            Source::Table { own, serves, sites } => !sites.is_sealed() || has_front(own) != *serves,
            Source::Fallback { table, .. } => table.is_sealed(),
        }
    }

    /// Returns the front, and the table that this machine has to write. The table is empty unless
    /// this machine leads and the releases of all machines can read it.
    pub(crate) fn read(&self, records: Records) -> (Front, Table) {
        match self {
            Source::Leader(mirror) if mirror.cluster().machine_without(FRONT_TABLE).is_none() => {
                let front = Front::new(records, mirror.cluster());
                let table = front.table();
                (front, table)
            }
            Source::Leader(mirror) | Source::Fallback { mirror, .. } => {
                (Front::new(records, mirror.cluster()), Table::new())
            }
            Source::Table { own, sites, .. } => (
                Front::from_table(records, own.entries.iter().chain(&sites.entries)),
                Table::new(),
            ),
        }
    }

    pub(crate) fn is_connected(&self) -> bool {
        match self {
            Source::Leader(mirror) | Source::Fallback { mirror, .. } => mirror.is_connected(),
            Source::Table { own, sites, .. } => own.is_connected() && sites.is_connected(),
        }
    }

    /// Waits for the next change. Cancel safe.
    pub(crate) async fn changed(&mut self) {
        match self {
            Source::Leader(mirror) => records_changed(mirror).await,
            Source::Fallback { mirror, table } => tokio::select! {
                () = records_changed(mirror) => {}
                () = table.changed() => {}
            },
            Source::Table { own, sites, .. } => tokio::select! {
                () = own.changed() => {}
                () = sites.changed() => {}
            },
        }
    }
}

async fn records_changed(mirror: &mut Mirror) {
    while mirror.changed().await.is_empty() {}
}

fn has_front(own: &TableWatch) -> bool {
    own.entries
        .values()
        .any(|entry| *entry == Entry::Serves(true))
}

/// Writes each table that is sent. Sending the same one again renews its seal, and repeats what has failed.
pub(crate) async fn write_tables(
    registry: &Registry,
    machine: &MachineId,
    mut tables: watch::Receiver<Arc<Table>>,
) {
    let mut writer = registry.table_writer(machine.clone()).await;
    while tables.changed().await.is_ok() {
        let table = tables.borrow_and_update().clone();
        let outcome = timeout(PATIENCE, writer.write(&table)).await;
        if !matches!(outcome, Ok(Ok(()))) {
            tracing::debug!(?outcome, "cannot write the table of the front");
        }
    }
}
