//! Tells from proc_pid_stat(5) whether a process has had a chance to run.

use std::time::Duration;

/// The unit of processor times in `/proc` (`USER_HZ`).
const TICK: Duration = Duration::from_millis(10);

/// Whether a process has run for less than `time`, and waits for a processor, for the disk, or for
/// systemd to notice its end.
pub(crate) fn is_starved(pid: u32, time: Duration) -> bool {
    matches!(state_and_time(&read_stat(pid)), Some(("R" | "D" | "Z", used)) if used < time)
}

/// Whether a process exists and has not ended.
pub(crate) fn is_alive(pid: u32) -> bool {
    !matches!(state_and_time(&read_stat(pid)), None | Some(("Z" | "X", _)))
}

fn read_stat(pid: u32) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default()
}

fn state_and_time(stat: &str) -> Option<(&str, Duration)> {
    // the name of the program may contain spaces and parentheses
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    let state = fields.next()?;
    let user: u32 = fields.nth(10)?.parse().ok()?;
    let system: u32 = fields.next()?.parse().ok()?;
    Some((state, TICK * user.saturating_add(system)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::disallowed_methods)]
    use super::*;

    #[test]
    fn the_name_of_a_program_is_not_taken_for_its_state() {
        let stat = "77 ((a) S b) R 1 77 77 0 -1 4194304 88 0 0 0 3 2 9 9 20 0 1 0 5123";
        assert_eq!(state_and_time(stat), Some(("R", TICK * 5)));
    }

    #[test]
    fn a_short_process_is_starved_until_its_parent_has_seen_its_end() -> std::io::Result<()> {
        let mut child = std::process::Command::new("false").spawn()?;
        assert!(is_starved(child.id(), Duration::MAX));
        assert!(!is_starved(child.id(), Duration::ZERO));
        child.wait()?;
        assert!(!is_starved(child.id(), Duration::MAX));
        assert!(!is_alive(child.id()) && is_alive(std::process::id()));
        Ok(())
    }
}
