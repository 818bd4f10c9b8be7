//! The exact JSON of API objects.

use api_types::{v1, v2};
use model::DesiredState;

fn to_json<T: serde::Serialize>(value: &T) -> String {
    serde_json::to_string(value).unwrap()
}

#[test]
fn fields_of_a_unit_are_in_alphabetical_order() {
    let option = v1::UnitOption {
        name: "ExecStart".into(),
        section: "Service".into(),
        value: "/bin/true".into(),
    };
    let unit = v1::Unit {
        current_state: "loaded".into(),
        desired_state: "launched".into(),
        machine_id: "m".into(),
        name: "u.service".into(),
        options: vec![option],
    };
    assert_eq!(
        to_json(&unit),
        r#"{"currentState":"loaded","desiredState":"launched","machineID":"m","name":"u.service","options":[{"name":"ExecStart","section":"Service","value":"/bin/true"}]}"#
    );
}

#[test]
fn states_and_machines_have_the_field_names_of_fleet_1_0() {
    let state = v1::UnitState {
        hash: "h".into(),
        machine_id: "m".into(),
        name: "u.service".into(),
        systemd_active_state: "active".into(),
        systemd_load_state: "loaded".into(),
        systemd_sub_state: "running".into(),
    };
    assert_eq!(
        to_json(&state),
        r#"{"hash":"h","machineID":"m","name":"u.service","systemdActiveState":"active","systemdLoadState":"loaded","systemdSubState":"running"}"#
    );
    let machine = v1::Machine {
        id: "m".into(),
        metadata: [("b".into(), "2".into()), ("a".into(), "1".into())].into(),
        primary_ip: "10.0.0.1".into(),
    };
    assert_eq!(
        to_json(&machine),
        r#"{"id":"m","metadata":{"a":"1","b":"2"},"primaryIP":"10.0.0.1"}"#
    );
}

#[test]
fn empty_fields_are_omitted() {
    assert_eq!(to_json(&v1::Unit::default()), "{}");
    assert_eq!(to_json(&v1::UnitPage::default()), "{}");
    assert_eq!(to_json(&v1::UnitStatePage::default()), "{}");
    assert_eq!(to_json(&v1::MachinePage::default()), "{}");
    assert_eq!(
        to_json(&v2::UnitStatus::default()),
        r#"{"name":"","exists":false,"global":false,"scheduledMachines":0}"#
    );
}

#[test]
fn starting_is_omitted_unless_true() {
    let mut state = v2::MachineUnitState {
        current_state: DesiredState::Launched.into(),
        ..v2::MachineUnitState::default()
    };
    let started =
        r#"{"machineID":"","hash":"","load":"","active":"","sub":"","currentState":"launched"}"#;
    assert_eq!(to_json(&state), started);
    assert_eq!(
        serde_json::from_str::<v2::MachineUnitState>(started).unwrap(),
        state
    );
    state.starting = true;
    assert!(to_json(&state).ends_with(r#""currentState":"launched","starting":true}"#));
}

#[test]
fn fields_of_pages_are_in_alphabetical_order() {
    let machines = v1::MachinePage {
        machines: vec![v1::Machine::default()],
        next_page_token: "t".into(),
    };
    assert_eq!(
        to_json(&machines),
        r#"{"machines":[{}],"nextPageToken":"t"}"#
    );
    let units = v1::UnitPage {
        next_page_token: "t".into(),
        units: vec![v1::Unit::default()],
    };
    assert_eq!(to_json(&units), r#"{"nextPageToken":"t","units":[{}]}"#);
    let states = v1::UnitStatePage {
        next_page_token: "t".into(),
        states: vec![v1::UnitState::default()],
    };
    assert_eq!(to_json(&states), r#"{"nextPageToken":"t","states":[{}]}"#);
}

#[test]
fn empty_error_message_is_not_omitted() {
    let error = v1::ErrorBody {
        error: v1::ErrorDetail {
            code: 404,
            message: String::new(),
        },
    };
    assert_eq!(to_json(&error), r#"{"error":{"code":404,"message":""}}"#);
}

#[test]
fn missing_and_unknown_fields_are_accepted() {
    let unit: v1::Unit =
        serde_json::from_str(r#"{"desiredState":"loaded","unknown":1,"options":[{}]}"#).unwrap();
    assert_eq!(unit.desired_state, "loaded");
    assert_eq!(unit.options, [v1::UnitOption::default()]);
    let result: v2::PutResult = serde_json::from_str(r#"{"name":"u.service","code":201}"#).unwrap();
    assert_eq!((result.code, result.message.as_str()), (201, ""));
}

#[test]
fn states_of_other_releases_are_read_and_keep_their_names() {
    for (name, state) in [
        ("launched", v2::Extensible::Known(DesiredState::Launched)),
        ("paused", v2::Extensible::Unknown("paused".into())),
        ("", v2::Extensible::Absent),
    ] {
        let json = format!(r#"{{"name":"a.service","hash":"h","desiredState":"{name}"}}"#);
        let summary: v2::UnitSummary = serde_json::from_str(&json).unwrap();
        assert_eq!(summary.desired_state, state);
        assert_eq!(to_json(&summary), json);
    }
}
