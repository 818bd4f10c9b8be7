//! Runs the conformance tests of the crate `systemd` against a real systemd.
//!
//! The fake systemd that other tests use passes the same tests in every test run. Here it is also
//! compared with the real one on generated sequences of operations.

use std::ops::Range;

use anyhow::{Context, Result, ensure};
use integration::{Lab, cargo_with_lints};

/// The test program that cargo builds from `tests/NAME.rs`. The arguments are those of `cargo xtask
/// test`, which has built it already.
fn test_program(name: &str) -> Result<Vec<u8>> {
    let mut build = cargo_with_lints("test");
    build.args(["--no-run", "--test", name]);
    build.arg("--message-format=json");
    let output = build.output().context("running cargo")?;
    ensure!(
        output.status.success(),
        "building the tests: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    let messages = String::from_utf8(output.stdout)?;
    let built = messages
        .lines()
        .filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let path = built
        .filter(|message| message["target"]["name"] == name)
        .find_map(|message| message["executable"].as_str().map(str::to_owned))
        .with_context(|| format!("cargo built no test program {name}"))?;
    std::fs::read(&path).with_context(|| format!("reading {path}"))
}

/// Boots a machine that has a test program as `/root/test`.
fn boot_with(name: &str, program: &str) -> Result<Lab> {
    let mut lab = Lab::unique(name)?;
    lab.boot(1)?;
    let machine = lab.machine("m1")?;
    machine.write_file("/root/test", test_program(program)?)?;
    machine.read(["chmod", "+x", "/root/test"])?;
    Ok(lab)
}

/// The seeds that `SYSTEMD_SEQUENCE_FROM` and `SYSTEMD_SEQUENCES` select, or the first `count`.
fn seeds(count: u64) -> Result<Range<u64>> {
    let number = |name, default| {
        let value = std::env::var(name).map_or(Ok(default), |value| value.parse());
        value.with_context(|| format!("reading {name}"))
    };
    let first = number("SYSTEMD_SEQUENCE_FROM", 1)?;
    Ok(first..first + number("SYSTEMD_SEQUENCES", count)?)
}

/// Runs the test program, with these seeds for its generated sequences.
fn run_inside(lab: &Lab, seeds: Range<u64>, how: &str) -> Result<()> {
    let (first, count) = (seeds.start, seeds.end - seeds.start);
    let script = format!(
        "SYSTEMD_SEQUENCE_FROM={first} SYSTEMD_SEQUENCES={count} FLOTILLA_SYSTEMD=dbus /root/test {how} 2>&1"
    );
    let output = lab.machine("m1")?.run(["sh", "-c", &script])?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    // a program also succeeds if its arguments select no test
    let has_passed = printed.contains("test result: ok") && !printed.contains("ok. 0 passed");
    ensure!(output.status.success() && has_passed, "{printed}");
    Ok(())
}

#[test]
fn the_fake_systemd_behaves_like_the_real_one() -> Result<()> {
    let lab = boot_with("conformance", "conformance")?;
    run_inside(&lab, seeds(8)?, "--include-ignored --test-threads=1")
}

#[test]
fn the_agent_survives_restarts_of_systemd() -> Result<()> {
    let lab = boot_with("process-1", "pid1")?;
    run_inside(&lab, 0..0, "--ignored --test-threads=1")
}

mod long {
    use super::*;

    #[test]
    fn the_fake_systemd_follows_the_real_one_through_many_sequences() -> Result<()> {
        let lab = boot_with("sequences", "conformance")?;
        // one command for each, as the lab limits the time of a command
        seeds(48)?.try_for_each(|seed| run_inside(&lab, seed..seed + 1, "--ignored"))
    }
}
