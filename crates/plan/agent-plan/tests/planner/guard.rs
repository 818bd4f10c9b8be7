//! The steps of the guard for a unit that has five seconds to stop.

use std::time::Duration;

use agent_plan::guard::{Revoked, Step, decide};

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
