//! Tests as text files with inputs and expected outputs. `UPDATE=1` writes the actual outputs to the
//! files; the diff is the review.
//!
//! Relative paths begin at the crate under test.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

/// Returns the files of a directory that have this extension, sorted by name. Panics if there is none.
pub fn files(directory: impl AsRef<Path>, extension: &str) -> Vec<PathBuf> {
    let directory = directory.as_ref();
    let entries = fs::read_dir(directory).unwrap();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|found| found == extension));
    paths.sort();
    assert!(!paths.is_empty(), "{} has no tests", directory.display());
    paths
}

/// Compares a file with its actual text, or rewrites it.
///
/// # Errors
/// The text differs; the message shows the first different lines.
pub fn compare(path: &Path, actual: &str) -> Result<(), String> {
    let expected = fs::read_to_string(path).unwrap_or_default();
    let name = path.display();
    if expected == actual {
        return Ok(());
    }
    if env::var_os("UPDATE").is_some() {
        return fs::write(path, actual).map_err(|error| format!("cannot write {name}: {error}"));
    }
    let pairs = expected.lines().zip(actual.lines());
    let equal = pairs.take_while(|(a, b)| a == b).count();
    let [expected, actual] = [&expected, actual].map(|text| {
        let lines = text.lines().chain(["(the end)"]).skip(equal);
        lines.take(8).collect::<Vec<_>>().join("\n    ")
    });
    let line = equal + 1;
    Err(format!(
        "{name}:{line}: expected\n    {expected}\nactual\n    {actual}"
    ))
}

/// Like [`check`], for the rows of the first table after a heading of a page in `docs`.
pub fn check_table(page: &str, heading: &str, rows: &str) {
    let path = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs")).join(page);
    let text = fs::read_to_string(&path).unwrap_or_default();
    let after = |start: usize, part: &str| match text[start..].find(part) {
        Some(offset) => start + offset + part.len(),
        None => panic!("{page} has no table under {heading:?}"),
    };
    let (before, rest) = text.split_at(after(after(0, &format!("# {heading}\n")), "---|\n"));
    let rest = rest
        .split_inclusive('\n')
        .skip_while(|it| it.starts_with('|'));
    check(&path, &format!("{before}{rows}{}", String::from_iter(rest)));
}

/// Like [`compare`], but panics if the text differs.
pub fn check(path: &Path, actual: &str) {
    if let Err(difference) = compare(path, actual) {
        panic!("{difference}\nUPDATE=1 rewrites the file");
    }
}

/// Removes the progress messages that a busy host has caused from the marked output of a command.
///
/// fleetctl prints them after two seconds without progress. The messages that `transcript` expects
/// remain, and so do all messages of a faster command.
pub fn without_stall_messages(output: &str, took: Duration, transcript: &str) -> String {
    let may_have_stalled = took >= Duration::from_secs(2) && env::var_os("UPDATE").is_none();
    let is_stall_message = |line: &str| {
        let is_progress =
            line.starts_with("E| Waiting for ") || line.starts_with("O| Waiting for ");
        may_have_stalled && is_progress && !transcript.contains(line)
    };
    let lines = output.split_inclusive('\n');
    lines.filter(|line| !is_stall_message(line)).collect()
}

/// Plays every file of a directory: blocks of lines, `----`, and what they print. `new_player` starts
/// each file with a player of its own, which returns what a line prints.
pub fn play<P: FnMut(&str) -> String>(directory: &str, new_player: impl Fn() -> P) {
    for path in files(directory, "txt") {
        let scenario = fs::read_to_string(&path).unwrap();
        check(&path, &replay(&scenario, new_player()));
    }
}

/// The scenario with the current output of each block. Blocks are separated by an empty line.
fn replay(scenario: &str, mut player: impl FnMut(&str) -> String) -> String {
    let blocks = scenario.trim_end().split("\n\n").map(|block| {
        let input = block.split_once("\n----").map_or(block, |(input, _)| input);
        let lines = input.lines().filter(|line| !line.starts_with('#'));
        let output: String = lines.map(&mut player).collect();
        if output.is_empty() {
            format!("{input}\n")
        } else {
            format!("{input}\n----\n{output}")
        }
    });
    blocks.collect::<Vec<_>>().join("\n")
}
