//! What a test needs of the computer that runs it.
//!
//! A test returns early if one of these functions says no, and the function prints that it was skipped.
//! With [`NO_SKIPS`] in the environment, the function fails the test instead.

use std::env;
use std::io::{Write as _, stderr};

/// The variable with which `cargo xtask test` forbids skips, after it has installed everything.
pub const NO_SKIPS: &str = "FLOTILLA_NO_SKIPS";

/// Whether all these programs are in `PATH`.
pub fn has_programs(programs: &[&str]) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    programs.iter().all(|program| {
        let is_found = env::split_paths(&path).any(|directory| directory.join(program).is_file());
        has(&format!("the program {program}"), is_found)
    })
}

/// Returns `is_present`, and reports the skip if that is false.
pub fn has(what: &str, is_present: bool) -> bool {
    if !is_present {
        assert!(env::var_os(NO_SKIPS).is_none(), "this test needs {what}");
        let thread = std::thread::current();
        let test = thread.name().unwrap_or("a part of a test");
        // the harness would hide `eprintln!`, because the test passes
        let _ = writeln!(stderr(), "skipped: {test} needs {what}");
    }
    is_present
}
