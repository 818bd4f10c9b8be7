//! Where a machine finds the domains and their instances.
//!
//! The leader derives them from all records, and writes them as a [table](front_plan::table). Another machine
//! reads all records only while no leader keeps that table.
//!
//! The leader keeps renewing a record, the seal, which shows that the table is current.

use std::time::Duration;

use front_plan::table::{self, DerivedTable, Entry, SEAL, SITES, Table};
use front_plan::{Front, Records};
use model::{ChangeSet, MachineId};
use records::{Mirror, Registry};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::PATIENCE;

type TableWatch = records::TableWatch<Entry>;

pub(crate) enum Source {
    /// This machine leads.
    Leader(Derived),
    /// The leader keeps the table current.
    Table {
        /// Watches the entry that says whether this machine runs a front.
        own: TableWatch,
        /// What that entry said when `sites` was opened.
        serves: bool,
        /// Watches the sites and the seal, or only the seal if the machine runs no front.
        sites: TableWatch,
    },
    /// The leader hangs or is missing. `table` watches only the seal, to notice when the table is
    /// current again.
    Fallback { derived: Derived, table: TableWatch },
}

/// The table as this machine derives it from all records.
pub(crate) struct Derived {
    mirror: Mirror,
    /// What has changed since the table was updated.
    changes: ChangeSet,
    table: Box<DerivedTable>,
}

impl Derived {
    async fn new(registry: &Registry) -> Derived {
        Derived {
            mirror: registry.mirror().await,
            changes: ChangeSet::All,
            table: Box::default(),
        }
    }

    /// Updates the table. Returns whether it has changed.
    fn update(&mut self, records: &Records) -> bool {
        let (previous, changes) = (
            self.table.entries().clone(),
            std::mem::take(&mut self.changes),
        );
        self.table
            .update(records.settings.as_ref(), self.mirror.cluster(), &changes);
        !previous.is_same(self.table.entries())
    }

    async fn changed(&mut self) {
        let changes = self.mirror.changed_items().await;
        self.changes.merge(changes);
    }
}

impl Source {
    pub(crate) async fn of_leader(registry: &Registry) -> Source {
        Source::Leader(Derived::new(registry).await)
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
            let derived = Derived::new(registry).await;
            return Source::Fallback { derived, table };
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

    /// Takes in the changes. Returns whether the front may have changed with them.
    pub(crate) fn update(&mut self, records: &Records) -> bool {
        match self {
            Source::Leader(derived) | Source::Fallback { derived, .. } => derived.update(records),
            Source::Table { .. } => true,
        }
    }

    pub(crate) fn front(&self, records: Records) -> Front {
        match self {
            Source::Leader(derived) | Source::Fallback { derived, .. } => {
                Front::from_table(records, derived.table.entries())
            }
            Source::Table { own, sites, .. } => {
                Front::from_table(records, own.entries.iter().chain(&sites.entries))
            }
        }
    }

    /// Returns the table that this machine has to write. It is empty unless this machine leads.
    pub(crate) fn table_to_write(&self) -> Table {
        match self {
            Source::Leader(derived) => derived.table.entries().clone(),
            _ => Table::default(),
        }
    }

    pub(crate) fn is_connected(&self) -> bool {
        match self {
            Source::Leader(derived) | Source::Fallback { derived, .. } => {
                derived.mirror.is_connected()
            }
            Source::Table { own, sites, .. } => own.is_connected() && sites.is_connected(),
        }
    }

    /// Waits for the next change. Cancel safe.
    pub(crate) async fn changed(&mut self) {
        match self {
            Source::Leader(derived) => derived.changed().await,
            Source::Fallback { derived, table } => tokio::select! {
                () = derived.changed() => {}
                () = table.changed() => {}
            },
            Source::Table { own, sites, .. } => tokio::select! {
                () = own.changed() => {}
                () = sites.changed() => {}
            },
        }
    }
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
    mut tables: watch::Receiver<Table>,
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
