//! Runs a test in a process of its own.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::{env, thread};

/// Set in the process that runs the test.
const IS_CHILD: &str = "TESTKIT_OWN_PROCESS";

/// Runs the calling test alone in a new process of the test program, for tests that measure the
/// processor time or the memory of their process.
pub fn in_own_process(test: fn()) {
    if env::var_os(IS_CHILD).is_some() {
        return test();
    }
    // the test harness names each thread after its test
    let name = thread::current().name().unwrap().to_owned();
    let mut child = Command::new(env::current_exe().unwrap())
        .args(["--exact", &name, "--nocapture"])
        .env(IS_CHILD, "1")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut has_passed = false;
    for line in BufReader::new(child.stdout.take().unwrap()).lines() {
        let line = line.unwrap();
        has_passed |= line.starts_with("test result: ok. 1 passed");
        println!("{line}");
    }
    let status = child.wait().unwrap();
    assert!(status.success() && has_passed, "{name}: {status}");
}
