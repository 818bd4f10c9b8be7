//! The steps of the guard for a paused unit, and for one that has five seconds to stop.

use std::time::Duration;

use agent_plan::guard::{Pause, Paused, Revoked, Step, decide, decide_pause};

#[test]
fn a_pause_lasts_until_fleetd_decides_or_the_processes_escape() {
    for (seen, expected) in [
        ("still", Pause::Hold),
        ("still confirmed", Pause::Resume),
        ("still revoked", Pause::Kill),
        ("still confirmed revoked", Pause::Kill),
        // systemd has let the unit run in order to stop it
        ("", Pause::Kill),
        ("confirmed", Pause::Resume),
    ] {
        let pause = decide_pause(Paused {
            is_revoked: seen.contains("revoked"),
            is_confirmed: seen.contains("confirmed"),
            is_still: seen.contains("still"),
        });
        assert_eq!(pause, expected, "{seen}");
    }
}

#[test]
fn the_guard_waits_for_an_orderly_stop_but_never_beyond_its_time() {
    for (seconds, seen, expected) in [
        (1, "stopping processes", Step::Wait),
        // between two stop commands
        (1, "stopping", Step::Wait),
        // a start job has replaced the stop job
        (1, "processes", Step::Wait),
        (1, "", Step::Close),
        (1, "closed", Step::Finish),
        (5, "stopping processes", Step::Close),
        (5, "stopping", Step::Close),
        (5, "processes", Step::Close),
        (6, "closed processes", Step::Close),
        // systemd is reloading
        (6, "closed stopping", Step::Wait),
        (6, "closed", Step::Finish),
    ] {
        let step = decide(Revoked {
            elapsed: Duration::from_secs(seconds),
            stop_time: Duration::from_secs(5),
            is_stopping: seen.contains("stopping"),
            is_closed: seen.contains("closed"),
            has_processes: seen.contains("processes"),
        });
        assert_eq!(step, expected, "after {seconds} s: {seen}");
    }
}
