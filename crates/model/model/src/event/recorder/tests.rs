#![allow(clippy::unwrap_used)]
use super::*;

/// Parses `ACTIVE SUB CURRENT-STATE [starting]`; or `absent`.
fn state(text: &str, problem: &str) -> Option<UnitState> {
    let words: Vec<&str> = text.split(' ').collect();
    let [active, sub, current_state, starting @ ..] = words.as_slice() else {
        return None;
    };
    Some(UnitState {
        active: (*active).to_owned(),
        sub: (*sub).to_owned(),
        current_state: current_state.parse().unwrap(),
        starting: !starting.is_empty(),
        problem: problem.to_owned(),
        ..UnitState::running(unitfile::UnitFile::default().hash())
    })
}

fn unit() -> UnitName {
    UnitName::parse("a.service").unwrap()
}

/// The events of a unit that goes through these states, given with the problem that the agent
/// reports.
fn events(states: &[(&str, &str)]) -> Vec<String> {
    let mut recorder = UnitEventRecorder::default();
    let mut events = Vec::new();
    for (text, problem) in states {
        let state = state(text, problem);
        if let Some(event) = recorder.record(&unit(), state.as_ref(), None, Duration::ZERO) {
            events.push(format!("{} {}", event.kind, event.reason));
        }
    }
    events
}

#[test]
fn a_job_that_has_finished_elsewhere_has_no_event() {
    let finished = state("inactive dead launched", "").map(|state| UnitState {
        ending: Some(Ending::Finished),
        ..state
    });
    let mut recorder = UnitEventRecorder::default();
    let record = |recorder: &mut UnitEventRecorder, state: Option<&UnitState>| {
        let event = recorder.record(&unit(), state, None, Duration::ZERO);
        event.map(|event| event.kind)
    };
    recorder.set_finished(&unit());
    assert_eq!(record(&mut recorder, None), None);
    assert_eq!(record(&mut recorder, finished.as_ref()), None);
    assert_eq!(record(&mut recorder, None), None);
    let after_run = record(&mut recorder, finished.as_ref());
    assert_eq!(after_run, Some(EventKind::Exited));
}

#[test]
fn start_and_stop_lead_to_one_event_each() {
    let states = [
        ("inactive dead launched starting", ""),
        ("activating start launched starting", ""),
        ("active running launched", ""),
        ("deactivating stop-sigterm launched", ""),
        ("inactive dead loaded", ""),
        ("absent", ""),
    ];
    assert_eq!(
        events(&states),
        ["started active (running)", "stopped inactive (dead)"]
    );
}

#[test]
fn unit_that_starts_or_exits_at_once_has_one_event() {
    assert_eq!(
        events(&[("active running launched", "")]),
        ["started active (running)"]
    );
    let exited = ("inactive dead launched", "");
    assert_eq!(events(&[exited, exited]), ["exited inactive (dead)"]);
}

#[test]
fn postponed_start_is_pending_and_not_failed() {
    let problem = "may still be running on machine m2 (Fence=)";
    let states = [
        ("inactive dead loaded starting", problem),
        ("inactive dead loaded starting", problem),
        ("active running launched", ""),
    ];
    let pending = format!("pending {problem}");
    assert_eq!(
        events(&states),
        [pending, "started active (running)".to_owned()]
    );
}

#[test]
fn failure_is_reported_once() {
    let states = [
        ("activating start launched starting", ""),
        ("failed failed launched starting", ""),
        ("failed failed launched", "start job failed: failed"),
        ("failed failed launched", "start job failed: failed"),
    ];
    assert_eq!(events(&states), ["failed start job failed: failed"]);
}

#[test]
fn failure_is_reported_once_if_its_state_follows_later() {
    let states = [
        ("activating start launched starting", ""),
        (
            "activating start launched starting",
            "start job failed: failed",
        ),
        ("failed failed launched", "start job failed: failed"),
        ("inactive dead loaded", ""),
        ("inactive dead launched starting", ""),
        ("failed failed launched", "start job failed: failed"),
    ];
    let failed = "failed start job failed: failed";
    assert_eq!(events(&states), [failed, "stopped inactive (dead)", failed]);
}

#[test]
fn running_unit_that_fails_is_failed_then_stopped() {
    let states = [
        ("active running launched", ""),
        ("failed failed launched", ""),
        ("inactive dead loaded", ""),
    ];
    assert_eq!(
        events(&states)[1..],
        ["failed failed (failed)", "stopped inactive (dead)"]
    );
}

/// systemd calls a unit failed if it had to be killed.
#[test]
fn unclean_stop_on_request_is_stopped_and_not_failed() {
    let states = [
        ("active running launched", ""),
        ("deactivating stop-sigkill launched", ""),
        ("failed failed loaded", ""),
        ("absent", ""),
    ];
    assert_eq!(
        events(&states)[1..],
        [format!("stopped failed (failed): {UNCLEAN_STOP}")]
    );
}

/// When the machine powers off, systemd may stop a unit before the agent does.
#[test]
fn exited_unit_is_not_reported_as_stopped_later() {
    let states = [
        ("active running launched", ""),
        ("inactive dead launched", ""),
        ("inactive dead loaded", ""),
        ("absent", ""),
        ("active running launched", ""),
    ];
    let started = "started active (running)";
    assert_eq!(
        events(&states),
        [started, "exited inactive (dead)", started]
    );
}

#[test]
fn automatic_restart_leads_to_no_event() {
    let states = [
        ("active running launched", ""),
        ("activating auto-restart launched", ""),
        ("inactive dead launched starting", ""),
        ("active running launched", ""),
    ];
    assert_eq!(events(&states), ["started active (running)"]);
}

#[test]
fn unit_started_by_a_timer_is_started_and_exits() {
    let states = [
        ("inactive dead loaded", ""),
        ("active running loaded", ""),
        ("inactive dead loaded", ""),
    ];
    assert_eq!(
        events(&states),
        ["started active (running)", "exited inactive (dead)"]
    );
}

#[test]
fn problem_that_persists_is_reported_once() {
    let disk_full = "writing unit file: No space left on device";
    let states = [
        ("inactive dead inactive", disk_full),
        ("inactive dead inactive", disk_full),
        ("active running launched", ""),
    ];
    assert_eq!(
        events(&states),
        [
            format!("failed {disk_full}"),
            "started active (running)".to_owned()
        ]
    );
}

#[test]
fn baseline_leads_to_no_event() {
    let mut recorder = UnitEventRecorder::default();
    let running = state("active running launched", "");
    recorder.set_baseline(&unit(), running.as_ref());
    assert_eq!(recorder.active_units(), 1);
    let event = recorder.record(&unit(), running.as_ref(), None, Duration::ZERO);
    assert_eq!(event, None);
}

#[test]
fn events_of_a_flapping_unit_are_limited() {
    let mut recorder = UnitEventRecorder::default();
    let mut reasons = Vec::new();
    for second in 0..=INTERVAL.as_secs() {
        let text = match second % 2 {
            0 => "active running loaded",
            _ => "inactive dead loaded",
        };
        let now = Duration::from_secs(1_000_000 + second);
        let event = recorder.record(&unit(), state(text, "").as_ref(), None, now);
        reasons.extend(event.map(|event| event.reason));
    }
    assert_eq!(reasons.len(), BURST as usize + 1);
    assert_eq!(
        reasons.last().unwrap(),
        "active (running); 590 earlier events suppressed"
    );
}

#[test]
fn given_cause_replaces_the_state_of_systemd() {
    let mut recorder = UnitEventRecorder::default();
    let mut record =
        |text, cause| recorder.record(&unit(), state(text, "").as_ref(), cause, Duration::ZERO);
    record("active running launched", None).unwrap();
    let exited = record("inactive dead launched", Some("lease expired")).unwrap();
    assert_eq!(
        (exited.kind, exited.reason.as_str()),
        (EventKind::Exited, "lease expired")
    );
    // The agent reports the unit as loaded before it starts it again.
    assert_eq!(record("inactive dead loaded", None), None);
    let started = record("active running launched", None).unwrap();
    assert_eq!(started.kind, EventKind::Started);
}
