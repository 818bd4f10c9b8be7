//! Runs the conformance tests of the crate `systemd` against a real systemd.
//!
//! The fake systemd that other tests use passes the same tests in every test run. Here it is also
//! compared with the real one on generated sequences of operations.

use anyhow::{Context, Result, ensure};
use integration::{Lab, Machine, cargo_command};

/// The test program that cargo builds from `tests/NAME.rs`. The arguments are those of `cargo xtask
/// test`, which has built it already.
fn test_program(name: &str) -> Result<Vec<u8>> {
    let mut build = cargo_command(&[]);
    build.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
    build.args(["test", "--workspace", "--no-run", "--test", name]);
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

/// Runs a test program. `sequences` is the default for `SYSTEMD_SEQUENCES`.
fn run_inside(machine: &Machine, program: &str, sequences: &str, how: &str) -> Result<()> {
    let variable = |name, default: &str| {
        let value = std::env::var(name).unwrap_or_else(|_| default.to_owned());
        format!("{name}={value}")
    };
    let count = variable("SYSTEMD_SEQUENCES", sequences);
    let first = variable("SYSTEMD_SEQUENCE_FROM", "1");
    let path = format!("/root/{program}");
    machine.write_file(&path, test_program(program)?)?;
    let output = machine.run([
        "env",
        &count,
        &first,
        "sh",
        "-c",
        &format!("chmod +x {path} && FLOTILLA_SYSTEMD=dbus {path} {how} 2>&1"),
    ])?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    // a program also succeeds if its arguments select no test
    let has_passed = printed.contains("test result: ok") && !printed.contains("ok. 0 passed");
    ensure!(output.status.success() && has_passed, "{printed}");
    Ok(())
}

#[test]
fn the_fake_systemd_behaves_like_the_real_one() -> Result<()> {
    let mut lab = Lab::unique("conformance")?;
    lab.boot(1)?;
    let how = "--include-ignored --test-threads=1";
    run_inside(lab.machine("m1")?, "conformance", "", how)
}

#[test]
fn the_agent_survives_restarts_of_systemd() -> Result<()> {
    let mut lab = Lab::unique("process-1")?;
    lab.boot(1)?;
    run_inside(lab.machine("m1")?, "pid1", "", "--ignored --test-threads=1")
}

mod long {
    use super::*;

    #[test]
    fn the_fake_systemd_follows_the_real_one_through_many_sequences() -> Result<()> {
        let mut lab = Lab::unique("sequences")?;
        lab.boot(1)?;
        run_inside(lab.machine("m1")?, "conformance", "48", "--ignored")
    }
}
