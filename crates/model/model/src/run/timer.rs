//! What a timer needs to continue on its next machine.
//!
//! systemd counts `OnUnitActiveSec=` and `OnUnitInactiveSec=` from a run on the same machine since its
//! boot. The first run comes from another option, usually `OnBootSec=`. A timer that starts with a stamp
//! skips `OnBootSec=` and `OnStartupSec=` if their time has passed, as it has for a timer of the cluster.
//!
//! The *stamp* is the file in which systemd records when a timer with `Persistent=yes` last
//! elapsed.

use unitfile::{UnitFile, UnitName};

use crate::{Cluster, DesiredState, MachineId};

const CALENDAR: &str = "OnCalendar";
const AFTER_START: &str = "OnActiveSec";
const AFTER_BOOT: [&str; 2] = ["OnBootSec", "OnStartupSec"];
const INTERVALS: [&str; 2] = ["OnUnitActiveSec", "OnUnitInactiveSec"];

/// What the stamp of a timer with `Persistent=yes` is good for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stamp {
    /// The timer catches up on a calendar event that it has missed.
    Needed,
    /// The timer must start without it, or it would skip its first run.
    Harmful,
}

impl Stamp {
    /// Judges the stamp of a timer. `None` if systemd keeps none.
    pub(crate) fn of(file: &UnitFile) -> Option<Stamp> {
        let triggers = triggers(file);
        let has = |options: &[&str]| triggers.iter().any(|it| options.contains(it));
        // A stamp would keep such an interval from beginning. Its first run also makes up for a
        // missed calendar event.
        let has_interval_from_boot = has(&AFTER_BOOT) && has(&INTERVALS);
        let is_needed = has(&[CALENDAR]) && !has_interval_from_boot;
        let stamp = if is_needed {
            Stamp::Needed
        } else {
            Stamp::Harmful
        };
        file.is_enabled("Timer", "Persistent").then_some(stamp)
    }
}

/// Whether a timer has only intervals, so that it never elapses before its job has run on the machine.
pub(crate) fn needs_first_run(file: &UnitFile) -> bool {
    let triggers = triggers(file);
    !triggers.is_empty() && triggers.iter().all(|it| INTERVALS.contains(it))
}

/// Whether a machine that has removed a timer is to get it back, as after a reboot. It then needs its
/// own stamp, because it may start the timer before it reaches the cluster.
pub fn returns_to(cluster: &Cluster, timer: &UnitName, machine: &MachineId) -> bool {
    let target = cluster.targets.get(timer);
    cluster.units.get(timer).is_some_and(|unit| {
        unit.desired != DesiredState::Inactive && target.is_none_or(|target| target == machine)
    })
}

/// The options that make a timer elapse. An empty value resets all of them.
fn triggers(file: &UnitFile) -> Vec<&str> {
    let known = [[CALENDAR, AFTER_START], AFTER_BOOT, INTERVALS].concat();
    let mut triggers = Vec::new();
    for option in file.section("Timer") {
        match (option.name.as_str(), option.value.as_str()) {
            (name, _) if !known.contains(&name) => {}
            (_, "") => triggers.clear(),
            (name, _) => triggers.push(name),
        }
    }
    triggers
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::Stamp::{Harmful, Needed};
    use super::*;

    #[test]
    fn a_timer_gets_what_it_needs_for_its_first_run() {
        for (options, stamp, needs_run) in [
            ("OnCalendar=daily", Some(Needed), false),
            ("OnCalendar=daily Persistent=no", None, false),
            ("OnCalendar=daily OnBootSec=5", Some(Needed), false),
            ("OnBootSec=5", Some(Harmful), false),
            ("OnBootSec=5 OnUnitActiveSec=3", Some(Harmful), false),
            (
                "OnCalendar=weekly OnStartupSec=5 OnUnitInactiveSec=3",
                Some(Harmful),
                false,
            ),
            (
                "OnCalendar=daily OnBootSec= OnActiveSec=1",
                Some(Harmful),
                false,
            ),
            ("OnUnitActiveSec=3 Persistent=no", None, true),
        ] {
            let text = format!("[Timer]\nPersistent=yes\n{}\n", options.replace(' ', "\n"));
            let file = UnitFile::parse(text.as_bytes()).unwrap();
            assert_eq!(
                (Stamp::of(&file), needs_first_run(&file)),
                (stamp, needs_run),
                "{options}"
            );
        }
    }
}
