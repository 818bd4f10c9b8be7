//! Follows a page of the manual on a terminal of the cluster, and compares what it shows.
//!
//! | in an indented block | meaning |
//! |---|---|
//! | first line `# shop/web.service` | the block is written to this file, if the path has a directory |
//! | `$ COMMAND` | must succeed, or fail if it ends with `# fails` |
//! | lines below a command | its whole output, in any order; without such lines, any output |
//! | `...` | further lines, or the rest of a line |
//!
//! Words that differ from run to run, such as machines, times and hashes, match each other, and lines
//! that begin with "Waiting for" need not be shown. Other blocks are not run.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use integration::{Cluster, Machine, wait_for};

/// Commands that change nothing. They are repeated until the cluster has come as far as the guide.
const OBSERVERS: [&str; 7] = [
    "curl",
    "fleetctl events",
    "fleetctl journal",
    "fleetctl list-",
    "fleetctl runs",
    "fleetctl top",
    "fleetctl why",
];
const PATIENCE: Duration = Duration::from_secs(30);

/// Words without digits that depend on the date or on the load.
const VARYING: &str = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec cpu memory io none";

/// The machines and the network of the manual, and those of the lab.
const IN_THE_LAB: [(&str, &str); 4] = [
    (" n1", " m1"),
    (" n2", " m2"),
    (" n3", " m3"),
    ("10.0.0.", "10.99.0."),
];

/// Follows a page below `docs`: all of it, or the section `page.md#Heading`.
pub(crate) fn follow(cluster: &Cluster, page: &str) -> Result<()> {
    let (file, section) = page.split_once('#').unzip();
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
    let whole = std::fs::read_to_string(path.join(file.unwrap_or(page)))?;
    let mut text = whole.as_str();
    if let Some(section) = section {
        let found = text.split_once(&format!("## {section}\n"));
        let (_, rest) = found.with_context(|| format!("{page} does not exist"))?;
        text = rest.split("\n## ").next().unwrap_or_default();
    }
    ensure!(text.contains("\n    $ "), "{page} has no commands");
    let machine = cluster.fleetctl_machine()?;
    let mut differences = Vec::new();
    for block in blocks(text) {
        let (first, rest) = block.split_once('\n').unwrap_or_default();
        let file = first.strip_prefix("# ");
        if let Some(file) = file.filter(|it| it.contains('/') && !it.contains(' ')) {
            cluster.write_unit(file, &in_the_lab(rest))?;
            continue;
        }
        for step in format!("\n{block}").split("\n$ ").skip(1) {
            let (command, shown) = step.split_once('\n').unwrap_or((step, ""));
            let run = || run(machine, command, shown);
            let outcome = if OBSERVERS.iter().any(|it| command.starts_with(it)) {
                wait_for("the output", PATIENCE, run)
            } else {
                run()
            };
            differences.extend(outcome.err().map(|it| format!("$ {command}\n{it:#}")));
        }
    }
    ensure!(
        differences.is_empty(),
        "{page}:\n{}",
        differences.join("\n")
    );
    Ok(())
}

/// Returns the indented blocks of a page, without their indentation.
fn blocks(text: &str) -> Vec<String> {
    let mut blocks = vec![String::new()];
    for line in text.lines() {
        let block = blocks.last_mut().unwrap();
        match line.strip_prefix("    ") {
            Some(code) => block.extend([code, "\n"]),
            None if block.is_empty() => {}
            None if line.is_empty() => block.push('\n'),
            None => blocks.push(String::new()),
        }
    }
    let trimmed = blocks.iter().map(|block| format!("{}\n", block.trim_end()));
    trimmed.collect()
}

fn in_the_lab(text: &str) -> String {
    let replace = |text: String, (manual, lab): &(&str, &str)| text.replace(manual, lab);
    IN_THE_LAB.iter().fold(text.to_owned(), replace)
}

fn run(machine: &Machine, command: &str, shown: &str) -> Result<()> {
    let script = format!(
        "mkdir -p /root/units; cd /root/units; stty cols 200 rows 50; {}",
        in_the_lab(command)
    );
    let terminal = "env TERM=xterm NO_COLOR=1 SHELL=/bin/bash timeout 10m script -qec";
    let mut terminal = machine.command(terminal.split(' ').chain([&script, "/dev/null"]))?;
    let mut terminal = terminal
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    // the end of the input would appear on the screen
    let _keyboard = terminal.stdin.take();
    let output = terminal.wait_with_output()?;
    let screen = screen(&String::from_utf8_lossy(&output.stdout));
    if output.status.success() == command.ends_with("# fails") {
        bail!("{}:\n{screen}", output.status);
    }
    ensure!(
        shown.trim().is_empty() || matches(shown, &screen),
        "prints:\n{screen}"
    );
    Ok(())
}

/// Returns what remains on a terminal after lines were redrawn.
fn screen(output: &str) -> String {
    let mut screen = String::new();
    let output = output.replace('\r', "").replace("\x1b[0m", "");
    for part in output.split_inclusive("\x1b[K") {
        let Some(text) = part.strip_suffix("\x1b[K") else {
            return screen + part;
        };
        match text.strip_suffix("\x1b[A") {
            Some(_) => drop(screen.pop()),
            None => screen.push_str(text),
        }
        screen.truncate(screen.rfind('\n').map_or(0, |end| end + 1));
    }
    screen
}

fn matches(shown: &str, screen: &str) -> bool {
    let lines = |text: &str| Vec::from_iter(text.lines().map(words).filter(|it| !it.is_empty()));
    let (mut shown, mut screen) = (lines(shown), lines(screen));
    let is_complete = !shown.iter().any(|line| line == "...");
    shown.retain(|line| line != "...");
    let has_all = shown.iter().all(|line| {
        let found = screen.iter().position(|it| match line.strip_suffix("...") {
            Some(beginning) => it.starts_with(beginning.trim_end()),
            None => it == line,
        });
        found.map(|index| screen.remove(index)).is_some()
    });
    has_all && (!is_complete || screen.iter().all(|it| it.starts_with("Waiting for")))
}

/// Returns the words of a line, with one `*` for each run of words that vary.
fn words(line: &str) -> String {
    let varies = |word: &str| {
        let bare = word.trim_matches(|it: char| it.is_ascii_punctuation() && it != '%');
        let is_count = bare.len() == 1;
        let is_hash = bare.len() >= 7 && bare.chars().all(|it| it.is_ascii_hexdigit());
        let has_digit = bare.contains(|it: char| it.is_ascii_digit());
        let is_unit = bare.contains('@') && bare.contains('.');
        (has_digit && !is_count && !is_unit) || is_hash || VARYING.split(' ').any(|it| it == bare)
    };
    let words = line.split_whitespace();
    let mut words = Vec::from_iter(words.map(|word| if varies(word) { "*" } else { word }));
    words.dedup_by(|word, previous| *word == "*" && *previous == "*");
    words.join(" ")
}

#[test]
fn only_what_varies_may_differ_from_a_guide() {
    let output = "Deployment 2\r\nweb: waiting\r\ndb: waiting\r\x1b[K\x1b[A\x1b[K\
                  web@1.service  started on m3 after 1min 2s\r\n";
    let screen = screen(output);
    for (shown, is_right) in [
        ("web@1.service started on n1 after 3s\nDeployment 2", true),
        ("web@1.service started ...\n...", true),
        ("web@1.service started ...", false),
        ("web@2.service started on n1 after 3s\n...", false),
        ("Deployment 3\n...", false),
        ("web: waiting\n...", false),
    ] {
        assert_eq!(matches(shown, &screen), is_right, "{shown}");
    }
}
