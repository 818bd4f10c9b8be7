//! Runs the parts of `cargo xtask test --all`, and keeps their results in `target/test-all`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::parts::Part;
use crate::build::{target_dir, workspace};
use crate::steps::step;

/// Prints a hash of the names, modes and contents of all files that git does not ignore.
const HASH_SOURCE: &str = r#"git ls-files -z --cached --others --exclude-standard | sort -zu |
    xargs -0 sh -c 'stat --format="%a %N" -- "$@"; sha256sum -- "$@"; true' sh 2>/dev/null | sha256sum"#;

/// Variables with which a part would test less, test other programs, or rewrite what it expects.
const OVERRIDES: [&str; 5] = [
    "COMPOSE_TWINS",
    "FLOTILLA_PROFILE",
    "FLOTILLA_RELEASE",
    "SCRIPT",
    "UPDATE",
];

/// The latest run of a part.
#[derive(Serialize, Deserialize)]
struct Run {
    /// The hash of the source code when the run began.
    source: String,
    outcome: Outcome,
    seconds: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Outcome {
    Passed,
    Failed,
    Interrupted,
}

/// The latest run of each part, kept in a file.
struct Progress {
    file: PathBuf,
    runs: BTreeMap<String, Run>,
}

/// Runs these parts, and prints the table.
///
/// # Errors
/// One of the parts has not passed with the present source code.
pub(super) fn run(named: &[Part], resume: bool) -> Result<()> {
    let mut parts = Part::value_variants().to_vec();
    parts.retain(|part| named.contains(part));
    let directory = target_dir().join("test-all");
    fs::create_dir_all(&directory).with_context(|| format!("making {}", directory.display()))?;
    fs::write(directory.join("lock"), "")?;
    let lock = File::open(directory.join("lock"))?;
    lock.try_lock()
        .with_context(|| format!("another \"cargo xtask test --all\" or a part of it is running; \"fuser -v {}/lock\" names it", directory.display()))?;

    let mut progress = Progress::open(directory.join("results.json"));
    if !resume {
        progress.forget(&parts);
    }
    let source = hash_source()?;
    for &part in &parts {
        if hash_source()? != source {
            // this program was built from the earlier code, and would run its checks
            println!("== the source code has changed: no further part begins");
            break;
        }
        progress.run(part, &source, || {
            run_in_own_process(part, &directory, &lock)?;
            ensure!(
                hash_source()? == source,
                "the source code has changed meanwhile"
            );
            Ok(())
        })?;
    }
    lock.unlock()?;
    let source = hash_source()?;
    println!(
        "\n{}\nThe output of each part is in {}",
        progress.table(&parts, &source),
        directory.display()
    );
    parts.retain(|&part| !progress.has_passed(part, &source));
    let names = Vec::from_iter(parts.iter().map(Part::to_string)).join(" ");
    ensure!(
        parts.is_empty(),
        "not all parts have passed; repeat them with: cargo xtask test --all {names}"
    );
    Ok(())
}

/// Runs a part in a child process, and shows and logs its output. That way, the part's panics and
/// signal handlers cannot affect the following parts.
fn run_in_own_process(part: Part, directory: &Path, lock: &File) -> Result<()> {
    let path = directory.join(format!("{part}.log"));
    let log = File::create(&path).with_context(|| format!("writing {}", path.display()))?;
    // a build replaces this program's file
    let mut command = Command::new("/proc/self/exe");
    command.args(["test", "--part", &part.to_string()]);
    for variable in OVERRIDES {
        command.env_remove(variable);
    }
    // with the empty file as its input, a part keeps the lock even if this process is killed
    command.stdin(lock.try_clone()?);
    let mut child = command.stdout(log.try_clone()?).stderr(log).spawn()?;
    // a pipe would stay open for as long as any process that a test has left behind
    let mut tail = Command::new("tail");
    tail.args(["--follow", "--lines=+1", &format!("--pid={}", child.id())]);
    let tail = tail.arg(path).spawn();
    let status = child.wait()?;
    tail.context("running tail")?.wait()?;
    ensure!(status.success(), "{status}");
    Ok(())
}

fn hash_source() -> Result<String> {
    let mut command = Command::new("bash");
    command
        .args(["-o", "pipefail", "-c", HASH_SOURCE])
        .env("LC_ALL", "C");
    let output = command
        .current_dir(workspace())
        .output()
        .context("running bash")?;
    ensure!(
        output.status.success(),
        "cannot list the source code: {}; --all needs a clone of the repository",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8(output.stdout)?)
}

impl Progress {
    /// If the file is missing or damaged, no part has run.
    fn open(file: PathBuf) -> Progress {
        let text = fs::read(&file).unwrap_or_default();
        let runs = serde_json::from_slice(&text).unwrap_or_default();
        Progress { file, runs }
    }

    fn forget(&mut self, parts: &[Part]) {
        for part in parts {
            self.runs.remove(&part.to_string());
        }
    }

    fn has_passed(&self, part: Part, source: &str) -> bool {
        let run = self.runs.get(&part.to_string());
        run.is_some_and(|run| run.outcome == Outcome::Passed && run.source == source)
    }

    /// Runs a part unless it has passed. Fails only if the outcome cannot be recorded.
    fn run(&mut self, part: Part, source: &str, check: impl FnOnce() -> Result<()>) -> Result<()> {
        if self.has_passed(part, source) {
            println!("== part {part}: passed earlier");
            return Ok(());
        }
        let start = Instant::now();
        let mut record = |outcome| {
            let run = Run {
                source: source.to_owned(),
                outcome,
                seconds: start.elapsed().as_secs(),
            };
            self.runs.insert(part.to_string(), run);
            self.save()
        };
        record(Outcome::Interrupted)?;
        match step(&format!("part {part}"), check) {
            Ok(()) => record(Outcome::Passed),
            Err(error) => {
                eprintln!("{error:#}");
                record(Outcome::Failed)
            }
        }
    }

    fn save(&self) -> Result<()> {
        let draft = self.file.with_extension("draft");
        fs::write(&draft, serde_json::to_vec_pretty(&self.runs)?)
            .and_then(|()| fs::rename(&draft, &self.file))
            .with_context(|| format!("writing {}", self.file.display()))
    }

    fn table(&self, parts: &[Part], source: &str) -> String {
        let mut table = format!("{:<18}{:>7}  RESULT\n", "PART", "MIN:SEC");
        for part in parts {
            let run = self.runs.get(&part.to_string());
            let result = run.map_or("not run", |run| run.describe(source));
            let ended = run.filter(|run| run.outcome != Outcome::Interrupted);
            let time = ended.map(|run| format!("{}:{:02}", run.seconds / 60, run.seconds % 60));
            table += &format!(
                "{part:<18}{:>7}  {result}\n",
                time.as_deref().unwrap_or("-")
            );
        }
        table
    }
}

impl Run {
    fn describe(&self, source: &str) -> &'static str {
        match self.outcome {
            Outcome::Passed if self.source == source => "passed",
            Outcome::Passed => "outdated: the source code has changed",
            Outcome::Failed => "FAILED",
            Outcome::Interrupted => "interrupted",
        }
    }
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;

    #[test]
    fn a_resumed_run_skips_only_what_has_passed_with_the_same_source() -> Result<()> {
        let directory = tempfile::tempdir()?;
        let open = || Progress::open(directory.path().join("results.json"));
        open().run(Part::Lints, "new", || bail!("a warning"))?;
        open().run(Part::Crates, "new", || Ok(()))?;
        open().run(Part::Stories, "old", || Ok(()))?;
        let killed = std::panic::catch_unwind(|| open().run(Part::NewInputs, "new", || panic!()));
        assert!(killed.is_err());

        let table = open().table(Part::value_variants(), "new");
        let rows = table.lines().skip(1).take(5);
        let results = Vec::from_iter(rows.filter_map(|row| row.rsplit("  ").next()));
        let outdated = "outdated: the source code has changed";
        assert_eq!(
            results,
            ["FAILED", "passed", outdated, "interrupted", "not run"]
        );

        let mut repeated = Vec::new();
        for &part in &Part::value_variants()[..5] {
            open().run(part, "new", || {
                repeated.push(part);
                Ok(())
            })?;
        }
        assert_eq!(
            repeated,
            [Part::Lints, Part::Stories, Part::NewInputs, Part::Variants]
        );
        Ok(())
    }
}
