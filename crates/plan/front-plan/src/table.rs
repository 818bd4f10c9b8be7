//! The table of the front: the domains and their instances, which the leader derives from all records.
//!
//! The other machines read only this table, so units without a domain cost them nothing.
//!
//! The *seal* is the entry that marks the table as complete and current.

use std::collections::BTreeMap;

use model::condition::Subject;
use model::domain::Domain;
use model::requirements::{DOMAIN, SECTION};
use model::routing::Routing;
use model::{Cluster, MachineId, RecordChange};
use serde::{Deserialize, Serialize};

use crate::routes::Instance;
use crate::{Front, Records};

/// How the names of the domains, their instances and the seal begin.
pub const SITES: &str = "site/";
/// The name of the seal. It is written last, and arrives through the same watch as the sites.
pub const SEAL: &str = "site/@seal";
/// The name of the entry `Serves(false)` that exists while all sites are stopped. Earlier releases
/// ignore it, whereas they would log a new kind of entry as malformed.
const IDLE: &str = "site/@idle";
const MACHINES: &str = "machine/";

/// The entries by name.
pub type Table = BTreeMap<String, Entry>;

/// The record `front/<name>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Entry {
    /// Whether a registered machine is to run Caddy.
    Serves(bool),
    /// The URL of a domain, and how its instances get requests.
    Domain(String, Routing),
    /// The instances of one domain on one machine.
    Instances(Vec<Instance>),
    /// The table is complete and current, and follows from the records of this epoch.
    Seal(u64),
}

/// The name of the entry about a machine.
pub fn name_of(machine: &MachineId) -> String {
    format!("{MACHINES}{machine}")
}

/// Whether [`Front::new`] may read a record.
pub fn depends_on(change: &RecordChange) -> bool {
    use RecordChange::{Condition, File, Machine, Metadata, ScheduleHeader, Unit, UnitState};
    match change {
        File(_, Some(record)) => record.file.values(SECTION, DOMAIN).next().is_some(),
        Condition(_, subject, _) => matches!(subject, Subject::Site(_)),
        other => matches!(
            other,
            File(..) | Machine(..) | Metadata(..) | ScheduleHeader(..) | Unit(..) | UnitState(..)
        ),
    }
}

impl Front {
    /// Returns all that this front has taken from the cluster's records.
    pub fn table(&self) -> Table {
        let mut table = Table::from([(SEAL.to_owned(), Entry::Seal(self.epoch))]);
        for id in self.machines.iter().chain(&self.others) {
            table.insert(name_of(id), Entry::Serves(self.machines.contains(id)));
        }
        if self.is_idle {
            table.insert(IDLE.to_owned(), Entry::Serves(false));
        }
        for domain in self.hosts.values().flatten() {
            let url = domain.to_string();
            let routing = self.routing.get(&url).copied().unwrap_or_default();
            table.insert(
                format!("{SITES}{}", domain.dns_name()),
                Entry::Domain(url, routing),
            );
        }
        let mut instances = BTreeMap::<_, Vec<_>>::new();
        for instance in &self.instances {
            let name = format!("{SITES}{}/{}", instance.domain, instance.machine);
            instances.entry(name).or_default().push(instance.clone());
        }
        table.extend(
            instances
                .into_iter()
                .map(|(name, list)| (name, Entry::Instances(list))),
        );
        table
    }

    /// Joins the records of the front and entries of its [table](Front::table).
    pub fn from_table<'a>(
        records: Records,
        entries: impl IntoIterator<Item = (&'a String, &'a Entry)>,
    ) -> Front {
        let mut front = Front::new(records, &Cluster::default());
        for (name, entry) in entries {
            let machine = || MachineId::parse(name.strip_prefix(MACHINES)?).ok();
            match entry {
                Entry::Serves(_) if name == IDLE => front.is_idle = true,
                Entry::Serves(true) => front.machines.extend(machine()),
                Entry::Serves(false) => front.others.extend(machine()),
                Entry::Domain(url, routing) => {
                    let Some(domain) = Domain::parse(url) else {
                        continue;
                    };
                    if *routing != Routing::default() {
                        front.routing.insert(url.clone(), *routing);
                    }
                    front
                        .hosts
                        .entry(domain.host().to_owned())
                        .or_default()
                        .push(domain);
                }
                Entry::Instances(instances) => front.instances.extend_from_slice(instances),
                Entry::Seal(epoch) => front.epoch = *epoch,
            }
        }
        front.hosts.values_mut().for_each(|domains| domains.sort());
        front
    }
}
