//! Machines, units and files for the tests.

use std::collections::BTreeMap;
use std::time::Duration;

use model::Change;
use model::{Assignment, DesiredState, Machine, MachineId, UnitRecord, UnitState};
use records::{Leadership, Membership, Precondition, Registry, UnitWrite};
use unitfile::{Hash, UnitFile, UnitName};

/// A lease time that no test exceeds.
pub(crate) const TTL: Duration = Duration::from_secs(60);

pub(crate) fn id(id: &str) -> MachineId {
    MachineId::parse(id).unwrap()
}

pub(crate) fn unit(name: &str) -> UnitName {
    UnitName::parse(name).unwrap()
}

pub(crate) fn machine(name: &str, boot: &str) -> Machine {
    Machine {
        address: format!("{name}.example"),
        metadata: BTreeMap::from([("disk".to_owned(), "ssd".to_owned())]),
        version: "1.0.0".to_owned(),
        boot_id: boot.to_owned(),
        ..Machine::new(id(name))
    }
}

pub(crate) fn file(description: &str) -> UnitFile {
    UnitFile::parse(format!("[Unit]\nDescription={description}\n").as_bytes()).unwrap()
}

pub(crate) fn write<'a>(
    name: &str,
    file: &'a UnitFile,
    precondition: Precondition,
) -> UnitWrite<'a> {
    let (name, hash) = (unit(name), file.hash());
    UnitWrite {
        name,
        record: UnitRecord::new(hash, DesiredState::Launched),
        file: Some(file),
        precondition,
        machine: None,
    }
}

pub(crate) fn running(hash: Hash) -> UnitState {
    UnitState::running(hash)
}

pub(crate) fn launched(hash: Hash) -> Assignment {
    Assignment {
        hash,
        desired: DesiredState::Launched,
        start_request: 0,
        order: None,
    }
}

pub(crate) fn assign(name: &str, to: &str, hash: Hash) -> Change {
    Change::Assign {
        unit: unit(name),
        machine: id(to),
        assignment: launched(hash),
        global: false,
    }
}

pub(crate) async fn join(registry: &Registry, name: &str) -> Membership {
    registry.join(&machine(name, "boot-1"), TTL).await.unwrap()
}

pub(crate) async fn lead(member: &Membership) -> Leadership {
    member
        .campaign()
        .await
        .unwrap()
        .expect("no other machine leads")
}

/// Waits for a future that must complete. Panics with its description if it does not.
pub(crate) async fn soon<T>(description: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(Duration::from_secs(120), future).await {
        Ok(value) => value,
        Err(_) => panic!("timed out waiting for {description}"),
    }
}
