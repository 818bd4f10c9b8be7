//! Health checks: their options, the order of restarts, and their events.

use std::collections::BTreeMap;
use std::time::Duration;

use model::event::UnitEventRecorder;
use model::health_peers::Peers;
use model::requirements::{HealthAction, HealthCheck, Probe, validate};
use model::{Health, HealthStatus, MachineId, Requirements, UnitState};
use unitfile::{UnitFile, UnitName};

fn name(text: &str) -> UnitName {
    UnitName::parse(text).unwrap()
}

fn check_of(unit: &str, text: &str) -> Result<Option<Box<HealthCheck>>, String> {
    let file = UnitFile::parse(format!("[X-Fleet]\n{text}\n").as_bytes()).unwrap();
    validate(&name(unit), &file).map_err(|error| error.to_string())?;
    Ok(Requirements::from_unit_file(&name(unit), &file).health_check)
}

fn probe(value: &str) -> Result<String, String> {
    let check = check_of("web@7.service", &format!("HealthCheck={value}"))?;
    Ok(match check.unwrap().probe {
        Probe::Http {
            address,
            path,
            is_tls,
        } => format!("{} {} {path} tls={is_tls}", address.host, address.port),
        Probe::Tcp(address) => format!("{} {}", address.host, address.port),
        Probe::Command(line) => format!("run {line}"),
        Probe::Container => "container".to_owned(),
    })
}

#[test]
fn a_check_is_an_address_or_a_command() {
    for (value, expected) in [
        (
            "http://localhost:808%i/up?a=%20",
            "localhost 8087 /up?a=%20 tls=false",
        ),
        ("http://a/%%20%%i%i", "a 80 /%20%i7 tls=false"),
        ("http://10.0.0.1", "10.0.0.1 80 / tls=false"),
        ("HTTPS://[::1]?a", "::1 443 /?a tls=true"),
        ("tcp://[::1]:5432", "::1 5432"),
        ("pg_isready -q", "run pg_isready -q"),
        (
            "/bin/sh -c 'a; b %i http://c'",
            "run /bin/sh -c 'a; b %i http://c'",
        ),
    ] {
        assert_eq!(probe(value).as_deref(), Ok(expected));
    }
}

#[test]
fn a_check_that_cannot_work_is_refused() {
    for value in [
        "htp://localhost/",
        "http://",
        "http://:80/",
        "http://localhost:0/",
        "http://localhost:80800/",
        "http://localhost:${PORT}/",
        "http://user:secret@localhost/",
        "http://localhost/ a",
        "tcp://localhost",
        "tcp://localhost:80/health",
        "localhost:8080",
        "bin/check",
        "+/bin/true",
        "\"!/bin/true\"",
        "/bin/true ; /bin/false",
    ] {
        let error = probe(value).expect_err(value);
        assert!(error.starts_with("invalid HealthCheck "), "{error}");
    }
    for (value, cause) in [
        ("http://%H:8104/", "whose only specifiers are"),
        ("http://localhost:${PORT}/", "without variables"),
        ("http://user:pw@localhost/", "without a password"),
    ] {
        let error = probe(value).expect_err(value);
        assert!(error.contains(cause), "{error}");
    }
    for option in [
        "IntervalSec=0",
        "TimeoutSec=2d",
        "StartSec=soon",
        "Failures=0",
        "Action=kill",
    ] {
        let error = check_of("a.service", &format!("HealthCheck{option}")).unwrap_err();
        assert!(error.starts_with("invalid HealthCheck"), "{error}");
    }
    let job = "HealthCheck=/bin/true\n[Service]\nType=oneshot";
    let refusal = Err("HealthCheck can only be used in a service that keeps running".to_owned());
    assert_eq!(check_of("a.service", job), refusal);
    assert_eq!(check_of("a.timer", "HealthCheck=/bin/true"), refusal);
    assert!(check_of("a.service", &format!("{job}\nRemainAfterExit=yes")).is_ok());
}

#[test]
fn options_have_defaults_and_an_empty_value_resets_them() {
    let text = "HealthCheck=true\nHealthCheckIntervalSec=500ms\nHealthCheckFailures=9\nHealthCheckFailures=";
    let expected = HealthCheck {
        max_status: 399,
        names: [].into(),
        probe: Probe::Command("true".to_owned()),
        interval: Duration::from_millis(500),
        timeout: Duration::from_secs(2),
        failures: 3,
        start_period: Duration::from_secs(90),
        action: HealthAction::Restart,
    };
    assert_eq!(check_of("a.service", text), Ok(Some(Box::new(expected))));
    assert_eq!(
        check_of("a.service", &format!("{text}\nHealthCheck=")),
        Ok(None)
    );
}

fn state(status: HealthStatus, restarts: u32, recovering: bool) -> UnitState {
    let record = serde_json::json!({
        "load": "loaded", "active": "active", "sub": "running", "current": "launched",
        "hash": UnitFile::default().hash(),
    });
    let health = Health {
        status,
        since: 1,
        output: "timeout".to_owned(),
        redirect: String::new(),
        restarts,
        recovering,
        ..Health::default()
    };
    UnitState {
        health: Some(health),
        ..serde_json::from_str(&record.to_string()).unwrap()
    }
}

/// Returns whether `web@2.service` fails together with the others, and which unit is ahead of it.
fn peers_of_second(instances: &[UnitState]) -> (bool, Option<String>) {
    let machine = MachineId::parse("m1").unwrap();
    let on_machine = |state: &UnitState| {
        let mut states = model::MachineStates::default();
        states.set(machine.clone(), Some(state.clone()));
        states
    };
    let mut states = BTreeMap::from([(name("db@1.service"), on_machine(&instances[0]))]);
    for (number, state) in (1..).zip(instances) {
        states.insert(name(&format!("web@{number}.service")), on_machine(state));
    }
    let peers = Peers::in_service(
        &states.into_iter().collect(),
        &name("web@2.service"),
        &machine,
    );
    let ahead = peers.ahead.as_ref().map(|(unit, _)| unit.to_string());
    (peers.fail_together(), ahead)
}

#[test]
fn instances_that_fail_together_take_turns() {
    let ready = || state(HealthStatus::Ready, 0, false);
    let waiting = |restarts| state(HealthStatus::Unhealthy, restarts, true);
    let restarting = state(HealthStatus::Starting, 1, true);
    let reported = state(HealthStatus::Unhealthy, 0, false);
    let ahead = |number| Some(format!("web@{number}.service"));
    assert_eq!(peers_of_second(&[ready(), waiting(0)]), (false, None));
    assert!(!peers_of_second(&[waiting(0), waiting(0), ready(), ready()]).0);
    assert_eq!(
        peers_of_second(&[waiting(0), waiting(0), ready()]),
        (true, ahead(1))
    );
    assert_eq!(
        peers_of_second(&[waiting(1), waiting(0), waiting(0)]),
        (true, None)
    );
    assert_eq!(
        peers_of_second(&[waiting(1), waiting(0), restarting]),
        (true, ahead(3))
    );
    assert_eq!(peers_of_second(&[reported, waiting(0)]), (true, None));
}

#[test]
fn each_change_of_health_is_one_event() {
    use HealthStatus::{Ready, Starting, Unhealthy};
    let mut recorder = UnitEventRecorder::default();
    let states = [
        (Starting, 0),
        (Ready, 0),
        (Unhealthy, 0),
        (Unhealthy, 0),
        (Starting, 1),
        (Ready, 1),
        (Ready, 1),
    ];
    let events = states.into_iter().filter_map(|(status, restarts)| {
        let state = state(status, restarts, false);
        let event = recorder.record(&name("a.service"), Some(&state), None, Duration::ZERO)?;
        Some(format!("{}: {}", event.kind, event.reason))
    });
    assert_eq!(
        Vec::from_iter(events),
        [
            "started: active (running)",
            "unhealthy: health check failed: timeout",
            "restarted: restarted once by fleetd because it was unhealthy",
            "ready: health check passed"
        ]
    );
}
