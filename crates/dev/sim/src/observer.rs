//! Watches every write to the store, over a connection that no fault affects.
//!
//! It checks the schedule after each transaction: a unit that is not global is assigned to the
//! machine of its target record and to no other.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use etcd_client::{Client, Event, EventType, WatchOptions, WatchStream};
use model::maintenance::REBOOT_JOB;
use model::{MachineId, UnitState};
use tokio::time::Instant;
use unitfile::UnitName;

use crate::machine::KEY_PREFIX;
use crate::trace::Trace;
use crate::units;

/// Part of a schedule record that tells a machine to remove a unit.
const REMOVAL: &str = "\"desired\":\"inactive\"";

/// The observer. Clones refer to the same observer.
#[derive(Debug, Clone)]
pub(crate) struct Observer {
    records: Arc<Mutex<Records>>,
}

/// A record with its last write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) value: String,
    pub(crate) revision: i64,
    pub(crate) written_at: Instant,
}

#[derive(Debug, Default)]
struct Records {
    stopped: bool,
    revision: i64,
    /// `schedule/<machine>/<unit>`, by unit and machine, without removals.
    schedule: BTreeMap<String, BTreeMap<String, Record>>,
    /// The orders to remove a unit, as unit and machine.
    removals: BTreeSet<(String, String)>,
    /// The removals that machines have confirmed, and that no assignment has followed.
    confirmed_removals: BTreeSet<(String, String)>,
    /// The present or latest lease of each machine.
    leases: BTreeMap<String, Lease>,
    /// `target/<unit>`.
    targets: BTreeMap<String, String>,
    /// `unit/<unit>`.
    units: BTreeMap<String, Record>,
}

/// The time for which a machine is registered.
#[derive(Debug, Default)]
struct Lease {
    /// Since when the machine has had each unit, and since when it has neither had an assignment nor
    /// reported the unit as up.
    units: BTreeMap<String, (Instant, Option<Instant>)>,
    /// The units that the machine reports as up.
    reported: BTreeSet<String>,
    ended_at: Option<Instant>,
}

impl Observer {
    /// Starts to watch an empty store.
    pub(crate) async fn start(client: Client, trace: Trace) -> anyhow::Result<Observer> {
        let observer = Observer {
            records: Arc::default(),
        };
        let stream = observer.watch(&client).await?;
        tokio::spawn(observer.clone().run(client, stream, trace));
        Ok(observer)
    }

    /// Stops watching, before the store's data is replaced.
    pub(crate) fn stop(&self) {
        self.lock().stopped = true;
    }

    /// The last revision that was observed.
    pub(crate) fn revision(&self) -> i64 {
        self.lock().revision
    }

    /// The schedule record of a unit on a machine.
    pub(crate) fn assignment(&self, unit: &UnitName, machine: &MachineId) -> Option<Record> {
        let records = self.lock();
        let machines = records.schedule.get(unit.as_str())?;
        machines.get(machine.as_str()).cloned()
    }

    /// The record of a unit, with its desired state.
    pub(crate) fn unit(&self, unit: &UnitName) -> Option<Record> {
        self.lock().units.get(unit.as_str()).cloned()
    }

    /// The time for which the records have shown that a machine may run a unit, under its latest
    /// lease: from the assignment until the unit was neither assigned nor reported as up.
    pub(crate) fn leased_period(
        &self,
        unit: &UnitName,
        machine: &MachineId,
    ) -> Option<Range<Instant>> {
        let records = self.lock();
        let lease = records.leases.get(machine.as_str())?;
        let (assigned_at, released_at) = *lease.units.get(unit.as_str())?;
        let end = released_at.into_iter().chain(lease.ended_at).min();
        Some(assigned_at..end.unwrap_or_else(Instant::now))
    }

    /// Returns the units whose removal a machine has confirmed since the previous call.
    pub(crate) fn take_confirmed_removals(&self, machine: &MachineId) -> Vec<UnitName> {
        let mut records = self.lock();
        let (its, others): (BTreeSet<_>, _) = std::mem::take(&mut records.confirmed_removals)
            .into_iter()
            .partition(|(_, id)| id == machine.as_str());
        records.confirmed_removals = others;
        its.iter().flat_map(|(unit, _)| unit.parse()).collect()
    }

    /// Watches from the first revision that has not been observed.
    async fn watch(&self, client: &Client) -> Result<WatchStream, etcd_client::Error> {
        let next_revision = self.revision() + 1;
        let options = WatchOptions::new()
            .with_prefix()
            .with_start_revision(next_revision);
        client.watch_client().watch(KEY_PREFIX, Some(options)).await
    }

    async fn run(self, client: Client, mut stream: WatchStream, trace: Trace) {
        loop {
            while let Ok(Some(response)) = stream.message().await {
                let events = response.events();
                for transaction in events.chunk_by(|a, b| revision(a) == revision(b)) {
                    self.observe(transaction, &trace);
                }
            }
            if self.lock().stopped {
                return;
            }
            trace.log("the observer waits for the store");
            stream = match self.watch(&client).await {
                Ok(stream) => stream,
                Err(error) => {
                    return trace
                        .record_violation(format_args!("the observer cannot watch: {error}"));
                }
            };
        }
    }

    /// Applies the writes of one transaction, and checks the units that they concern.
    fn observe(&self, events: &[Event], trace: &Trace) {
        let mut records = self.lock();
        records.revision = events.first().map_or(0, revision);
        let mut changed_units = BTreeSet::new();
        for event in events {
            let Some(write) = Write::from_event(event) else {
                continue;
            };
            trace.log(&write);
            changed_units.extend(records.apply(&write).map(str::to_owned));
        }
        for unit in changed_units {
            if let Some(violation) = records.check_assignment(&unit) {
                trace.record_violation(violation);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Records> {
        self.records.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Records {
    /// Applies a write. Returns the unit whose assignment it concerns.
    fn apply<'a>(&mut self, write: &Write<'a>) -> Option<&'a str> {
        let record = write.value.map(|value| Record {
            value: value.to_owned(),
            revision: write.revision,
            written_at: Instant::now(),
        });
        let mut segments = write.key.splitn(3, '/');
        match (segments.next(), segments.next(), segments.next()) {
            (Some("schedule"), Some(machine), Some(unit)) => {
                self.apply_schedule(machine, unit, record);
                self.note_release(machine, unit);
                Some(unit)
            }
            (Some("state"), Some(unit), Some(machine)) => {
                let state = write.value.and_then(|it| serde_json::from_str(it).ok());
                let reported = &mut self.leases.get_mut(machine)?.reported;
                if state.is_some_and(|state: UnitState| state.occupies_machine()) {
                    reported.insert(unit.to_owned());
                } else {
                    reported.remove(unit);
                }
                self.note_release(machine, unit);
                None
            }
            (Some("machine"), Some(machine), None) => {
                let lease = self.leases.entry(machine.to_owned()).or_default();
                match record {
                    Some(_) if lease.ended_at.is_some() => *lease = Lease::default(),
                    Some(_) => {}
                    None => lease.ended_at = Some(Instant::now()),
                }
                None
            }
            (Some("target"), Some(unit), None) => {
                let target = write.value.map(str::to_owned);
                insert_or_remove(&mut self.targets, unit, target);
                Some(unit)
            }
            (Some("unit"), Some(unit), None) => {
                insert_or_remove(&mut self.units, unit, record);
                None
            }
            _ => None,
        }
    }

    /// Applies a write to `schedule/MACHINE/UNIT`. The record is an assignment, or an order to
    /// remove the unit. The machine confirms a removal by deleting the order.
    fn apply_schedule(&mut self, machine: &str, unit: &str, record: Option<Record>) {
        let key = (unit.to_owned(), machine.to_owned());
        let was_ordered = self.removals.remove(&key);
        self.confirmed_removals.remove(&key);
        let machines = self.schedule.entry(unit.to_owned()).or_default();
        let was_assigned = machines.remove(machine).is_some();
        // only a machine with a lease confirms: the leader deletes the orders of a lost machine
        let lease = self.leases.get_mut(machine);
        let lease = lease.filter(|lease| lease.ended_at.is_none());
        match record {
            Some(order) if order.value.contains(REMOVAL) => drop(self.removals.insert(key)),
            Some(assignment) => {
                if let Some(lease) = lease.filter(|_| !was_assigned && !was_ordered) {
                    lease
                        .units
                        .insert(unit.to_owned(), (assignment.written_at, None));
                }
                machines.insert(machine.to_owned(), assignment);
            }
            None if was_ordered && lease.is_some() => drop(self.confirmed_removals.insert(key)),
            None => {}
        }
    }

    /// Notes the first moment at which a unit is neither assigned to a machine nor reported as up
    /// there.
    fn note_release(&mut self, machine: &str, unit: &str) {
        let assigned = self.schedule.get(unit);
        if !assigned.is_some_and(|machines| machines.contains_key(machine))
            && let Some(lease) = self.leases.get_mut(machine)
            && !lease.reported.contains(unit)
            && let Some((_, released_at)) = lease.units.get_mut(unit)
        {
            released_at.get_or_insert_with(Instant::now);
        }
    }

    /// Describes what is wrong with a unit's assignment.
    fn check_assignment(&self, unit: &str) -> Option<String> {
        let machines: Vec<&String> = self.schedule.get(unit)?.keys().collect();
        if machines.is_empty()
            || units::is_global(unit)
            || [units::TEMPLATE, REBOOT_JOB].contains(&unit)
        {
            return None;
        }
        let target = self.targets.get(unit).map_or("", String::as_str);
        let matches_target = machines.len() == 1 && target.contains(&format!("{:?}", machines[0]));
        (!matches_target)
            .then(|| format!("{unit} is assigned to {machines:?}, but its target is {target:?}"))
    }
}

/// A record that was written, or deleted if it has no value.
struct Write<'a> {
    revision: i64,
    key: &'a str,
    value: Option<&'a str>,
}

impl<'a> Write<'a> {
    fn from_event(event: &'a Event) -> Option<Write<'a>> {
        let key_value = event.kv()?;
        let is_put = event.event_type() == EventType::Put;
        Some(Write {
            revision: key_value.mod_revision(),
            key: key_value.key_str().ok()?.strip_prefix(KEY_PREFIX)?,
            value: key_value.value_str().ok().filter(|_| is_put),
        })
    }
}

impl std::fmt::Display for Write<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Write {
            revision,
            key,
            value,
        } = self;
        match value {
            // the text of a unit file follows from the unit's name
            Some(_) if key.starts_with("file/") => write!(f, "{revision} {key}"),
            Some(value) => write!(f, "{revision} {key} = {value}"),
            None => write!(f, "{revision} {key} deleted"),
        }
    }
}

fn revision(event: &Event) -> i64 {
    event.kv().map_or(0, etcd_client::KeyValue::mod_revision)
}

fn insert_or_remove<T>(map: &mut BTreeMap<String, T>, key: &str, value: Option<T>) {
    match value {
        Some(value) => drop(map.insert(key.to_owned(), value)),
        None => drop(map.remove(key)),
    }
}
