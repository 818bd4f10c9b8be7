//! Real programs that fail, hang, print without end, and lose their parent.
#![allow(clippy::unwrap_used)]

use std::io::ErrorKind;
use std::process::Stdio;
use std::time::Duration;

use os::command;
use os::program::{NO_LIMIT, Run};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::ChildStdout;

const PATIENCE: Duration = Duration::from_secs(30);

/// Has a child that ignores signals. The output stays open until both have ended.
const FAMILY: &str = "trap '' INT TERM HUP; sleep 100 & echo started; wait";

async fn errors(program: &str, script: &str, limit: Duration) -> [std::io::Error; 2] {
    let command = || command!(program, "-c", script);
    [command().run(limit).await, command().run_blocking(limit)].map(Result::unwrap_err)
}

async fn assert_family_ends(output: ChildStdout, end: impl FnOnce()) {
    let (mut output, mut text) = (BufReader::new(output), String::new());
    while !text.ends_with("started\n") {
        assert_ne!(output.read_line(&mut text).await.unwrap(), 0, "{text}");
    }
    end();
    let ended = tokio::time::timeout(PATIENCE, output.read_to_string(&mut text));
    assert!(ended.await.is_ok(), "a process has survived");
}

#[tokio::test]
async fn an_error_has_all_that_the_program_has_said() {
    for (program, script, expected) in [
        (
            "sh",
            r"seq 3 >&2; printf 'a\033\377' >&2; exit 1",
            "sh: 1; 2; 3; a \u{fffd}",
        ),
        ("sh", "exit 3", "sh: exit status: 3"),
        ("no-such-program", "", "no-such-program is not installed"),
    ] {
        for error in errors(program, script, PATIENCE).await {
            assert_eq!(error.to_string(), expected);
        }
    }
}

#[tokio::test]
async fn a_flood_of_errors_keeps_its_beginning_and_its_end() {
    for error in errors("sh", "seq 99999; seq -f %0999g 9000 >&2; false", PATIENCE).await {
        let text = error.to_string();
        assert!(text.len() < 4 << 20 && text.ends_with("9000"));
        let lines = Vec::from_iter(text["sh: ".len()..].split("; "));
        assert_eq!(lines[0].parse(), Ok(1));
        assert!(lines.into_iter().filter(|it| it.len() != 999).eq(["[...]"]));
    }
}

#[tokio::test]
async fn a_program_that_hangs_meets_its_limit() {
    for script in ["exec sleep 100", "exec sleep 100 >&- 2>&-"] {
        for error in errors("sh", script, Duration::from_millis(50)).await {
            assert_eq!(error.kind(), ErrorKind::TimedOut);
            assert_eq!(error.to_string(), "sh did not end within 50ms");
        }
    }
}

#[tokio::test]
async fn an_endless_output_is_cut() {
    let mut process = command!("yes").start().unwrap();
    process.max_output = 4;
    assert_eq!(process.wait(PATIENCE).await.unwrap().output, "y\ny\n");
}

#[tokio::test]
async fn a_dropped_program_ends_with_its_children() {
    let mut process = command!("sh", "-c", FAMILY).start().unwrap();
    assert_family_ends(process.take_output().unwrap(), || drop(process)).await;
}

#[tokio::test]
async fn a_program_ends_with_its_children_when_the_parent_is_killed() {
    if std::env::var_os("IS_PARENT").is_some() {
        let mut family = command!("sh", "-c", format!("read _; {FAMILY}"));
        let mut family = family
            .stdin(Stdio::piped())
            .stdout(Stdio::inherit())
            .start()
            .unwrap();
        family.input = None;
        return drop(family.wait(NO_LIMIT).await);
    }
    let mut parent = command!(std::env::current_exe().unwrap(), "the_parent_is_killed");
    let mut parent = parent.env("IS_PARENT", "").start_interactive().unwrap();
    assert_family_ends(parent.stdout.take().unwrap(), || {
        parent.start_kill().unwrap()
    })
    .await;
}
