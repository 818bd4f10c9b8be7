//! Builds the records of a small cluster.

use model::{
    Cluster, DesiredState, FileRecord, Machine, MachineId, RecordChange, UnitRecord, UnitState,
};
use unitfile::{UnitFile, UnitName};

/// Returns a cluster with the machines `m1` (`n1.example.com`) to `m3`. The last one has IPv6.
pub(crate) fn three_machines() -> Cluster {
    let mut cluster = Cluster::default();
    for (number, address) in [(1, "10.0.0.1"), (2, "10.0.0.2"), (3, "fd00::3")] {
        let machine = Machine {
            address: address.to_owned(),
            hostname: format!("n{number}.example.com"),
            ..Machine::new(id(&format!("m{number}")))
        };
        cluster.apply(RecordChange::Machine(machine.id.clone(), Some(machine)));
    }
    cluster
}

pub(crate) fn id(machine: &str) -> MachineId {
    MachineId::parse(machine).unwrap()
}

/// Adds a running unit. `options` are those of `[X-Fleet]`, separated by spaces.
pub(crate) fn run(cluster: &mut Cluster, unit: &str, machine: &str, options: &str) {
    let text = format!("[X-Fleet]\n{}\n", options.replace(' ', "\n"));
    let (name, file) = (
        UnitName::parse(unit).unwrap(),
        UnitFile::parse(text.as_bytes()).unwrap(),
    );
    let hash = file.hash();
    let state = serde_json::json!({
        "load": "loaded", "active": "active", "sub": "running", "hash": hash, "current": "launched"
    });
    cluster.apply(RecordChange::File(
        hash,
        Some(FileRecord {
            file: file.into(),
            revision: 1,
        }),
    ));
    let record = UnitRecord::new(hash, DesiredState::Launched);
    cluster.apply(RecordChange::Unit(name.clone(), Some(record)));
    let state = serde_json::from_value(state).unwrap();
    cluster.apply(RecordChange::UnitState(name, id(machine), Some(state)));
}

/// Returns the state of a unit on its first machine.
pub(crate) fn state<'a>(cluster: &'a mut Cluster, unit: &str) -> &'a mut UnitState {
    let states = cluster.unit_states.get_mut(unit).unwrap();
    let machine = states.keys().next().unwrap().clone();
    states.get_mut(&machine).unwrap()
}
