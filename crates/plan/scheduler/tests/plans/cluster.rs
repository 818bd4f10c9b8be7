//! The cluster that record changes add up to.

use model::{DesiredState, RecordChange, UnitRecord, UnitState};
use unitfile::Hash;

use test_cluster::{TestCluster, machine_id, unit};

fn cluster(lines: &[&str]) -> TestCluster {
    let mut cluster = TestCluster::default();
    for line in lines {
        cluster.line(line);
    }
    cluster
}

fn state(current: DesiredState) -> UnitState {
    UnitState {
        current_state: current,
        ..UnitState::running(Hash::of(""))
    }
}

#[test]
fn unit_gets_its_requirements_when_its_file_arrives() {
    let mut early = cluster(&[]);
    let whole = cluster(&["unit u.service launched Global=true"]);
    let hash = whole.cluster.units["u.service"].hash;
    let record = UnitRecord::new(hash, DesiredState::Launched);
    let file = whole.cluster.files[&record.hash].clone();
    early
        .cluster
        .apply(RecordChange::Unit(unit("u.service"), Some(record.clone())));
    assert_eq!(early.cluster.units["u.service"].requirements, None);
    early
        .cluster
        .apply(RecordChange::File(record.hash, Some(file)));
    assert!(
        early.cluster.units["u.service"]
            .requirements
            .as_ref()
            .unwrap()
            .global
    );
    early.cluster.apply(RecordChange::File(record.hash, None));
    assert_eq!(early.cluster.units["u.service"].requirements, None);
}

#[test]
fn api_metadata_overrides_the_machines_metadata() {
    let test = cluster(&[
        "machine a disk=ssd zone=1",
        "metadata a zone=2",
        "metadata a disk=",
    ]);
    let metadata = test.cluster.effective_metadata(&test.cluster.machines["a"]);
    assert_eq!(metadata, [("zone".to_owned(), "2".to_owned())].into());
}

#[test]
fn removed_records_leave_no_trace() {
    let mut test = cluster(&[
        "machine a",
        "unit u.service launched",
        "plan",
        "metadata a k=v",
    ]);
    let running = Some(state(DesiredState::Launched));
    test.cluster.apply(RecordChange::UnitState(
        unit("u.service"),
        machine_id("a"),
        running,
    ));
    test.cluster.apply(RecordChange::UnitState(
        unit("u.service"),
        machine_id("a"),
        None,
    ));
    test.cluster
        .apply(RecordChange::Metadata(machine_id("a"), "k".into(), None));
    for line in ["destroy u.service", "lose a", "plan"] {
        test.line(line);
    }
    let cluster = &test.cluster;
    assert!(
        cluster.unit_states.is_empty()
            && cluster.metadata_overrides.is_empty()
            && cluster.schedule.is_empty()
    );
    assert!(
        cluster.targets.is_empty()
            && cluster.scheduled_generations.is_empty()
            && cluster.files.is_empty()
    );
}

#[test]
fn current_state_is_reported_by_the_target() {
    let mut test = cluster(&["machine a", "machine b", "unit u.service launched", "plan"]);
    let current_state = |test: &TestCluster| test.cluster.current_state(&unit("u.service"));
    assert_eq!(current_state(&test), Some(DesiredState::Inactive));

    let elsewhere = RecordChange::UnitState(
        unit("u.service"),
        machine_id("b"),
        Some(state(DesiredState::Launched)),
    );
    test.cluster.apply(elsewhere);
    assert_eq!(current_state(&test), Some(DesiredState::Inactive));

    for current in [DesiredState::Loaded, DesiredState::Launched] {
        let on_target =
            RecordChange::UnitState(unit("u.service"), machine_id("a"), Some(state(current)));
        test.cluster.apply(on_target);
        assert_eq!(current_state(&test), Some(current));
    }
    assert_eq!(test.cluster.current_state(&unit("other.service")), None);
}
