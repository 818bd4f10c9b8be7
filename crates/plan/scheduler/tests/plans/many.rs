//! Clusters for which planning would take minutes if every unit were compared with every other.

use std::sync::Arc;

use model::Change;
use model::FileRecord;
use model::{Cluster, DesiredState, Machine, MachineId, RecordChange, UnitRecord};
use scheduler::{PlanContext, plan};
use unitfile::{UnitFile, UnitName};

fn machine(id: &str) -> RecordChange {
    let id = MachineId::parse(id).unwrap();
    let machine = Machine {
        generation: 1,
        ..Machine::new(id.clone())
    };
    RecordChange::Machine(id, Some(machine))
}

fn units(cluster: &mut Cluster, prefix: &str, count: usize, section: &str) {
    let file = UnitFile::parse(format!("[X-Fleet]\n{section}\n").as_bytes()).unwrap();
    let (hash, file) = (file.hash(), Arc::new(file));
    let record = FileRecord { file, revision: 1 };
    cluster.apply(RecordChange::File(hash, Some(record)));
    for number in 0..count {
        let name = UnitName::parse(&format!("{prefix}{number:04}.service")).unwrap();
        let desired = DesiredState::Launched;
        cluster.apply(RecordChange::Unit(
            name,
            Some(UnitRecord::new(hash, desired)),
        ));
    }
}

#[test]
fn all_units_replace_one_another() {
    let mut cluster = Cluster::default();
    cluster.apply(machine("a"));
    cluster.apply(machine("b"));
    units(&mut cluster, "all", 1000, "Replaces=*");
    let planned = plan(&cluster, &PlanContext::default());
    let is_assignment = |change: &&Change| matches!(change, Change::Assign { .. });
    let assigned = planned.changes.iter().filter(is_assignment).count();
    assert_eq!(
        assigned, 1000,
        "units that replace one another share a machine"
    );
}

#[test]
fn all_units_replace_the_same_units() {
    let mut cluster = Cluster::default();
    cluster.apply(machine("a"));
    cluster.apply(machine("b"));
    units(&mut cluster, "new", 500, "Replaces=old*");
    units(&mut cluster, "old", 500, "");
    let planned = plan(&cluster, &PlanContext::default());
    assert_eq!(
        planned.pending.len(),
        500,
        "every machine has units that replace them"
    );
}

#[test]
fn the_search_ends_for_sets_that_do_not_fit() {
    let mut cluster = Cluster::default();
    for number in 0..20 {
        cluster.apply(machine(&format!("m{number}")));
    }
    for set in 0..10 {
        let conflicts = format!("Conflicts=web{set}@*.service");
        units(&mut cluster, &format!("web{set}@"), 100, &conflicts);
    }
    let planned = plan(&cluster, &PlanContext::default());
    assert_eq!(planned.pending.len(), 800);
}
