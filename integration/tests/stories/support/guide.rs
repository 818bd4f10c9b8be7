//! Follows a page of the manual on a terminal of the cluster, and compares what it shows.
//!
//! | in an indented block | meaning |
//! |---|---|
//! | first line `# shop/web.service` | the block is written to this file, if the path has a directory |
//! | `$ COMMAND` | must succeed, or fail if it ends with `# fails` |
//! | `root# COMMAND` | the same; the story chooses the machine |
//! | `n2# COMMAND` | the same on this machine; `TOKEN` is that of the latest printed `cluster join` |
//! | `all# COMMAND` | the same on one machine after the other |
//! | lines below a command | its whole output, in any order; without such lines, any output |
//! | `...` | further lines, or any part of a line |
//! | `~12K` | a number that varies, with its unit |
//!
//! All other numbers must be equal. Machines and their roles, timestamps and hashes match each other, and
//! lines that begin with "Waiting for" need not be shown. Other blocks are not run. The questions of ssh,
//! sudo and apt get the [answers](ANSWERS) that a person would type.

use std::io::{Read, Write};
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use integration::{Cluster, Lab, Machine, wait_for};

/// Commands that change nothing. They are repeated until the cluster has come as far as the guide.
const OBSERVERS: &[&str] = &[
    "curl",
    "dig",
    "fleetctl cluster status",
    "fleetctl events",
    "fleetctl exec db redis-cli get",
    "fleetctl fence test",
    "fleetctl journal",
    "fleetctl list-",
    "fleetctl resolve",
    "fleetctl runs",
    "fleetctl top",
    "fleetctl volume list",
    "fleetctl why",
    "redis-cli",
];
const PATIENCE: Duration = Duration::from_secs(90);

/// The machines and the network of the manual, and those of the lab.
const IN_THE_LAB: [(&str, &str); 10] = [
    (" n1", " m1"),
    (" n2", " m2"),
    (" n3", " m3"),
    (" n4", " m4"),
    (" n5", " m5"),
    ("10.0.0.1 ", "10.99.0.11 "),
    ("10.0.0.1:7443", "10.99.0.11:7443"),
    ("10.0.0.", "10.99.0."),
    ("OLD:", "10.99.0.12:"),
    ("registry.example.com", "10.99.0.1:5000"),
];

/// The password of users who need one for sudo.
pub(crate) const PASSWORD: &str = r#"it's a "$ecret" \n"#;

/// Parts of questions, and what is typed. The first match counts.
const ANSWERS: [(&str, &str); 4] = [
    ("(yes/no/[fingerprint])?", "yes"),
    ("[Y/n]", "y"),
    ("(Enter for the previous one):", ""),
    ("[sudo] password for", PASSWORD),
];

/// The directory in which the commands run.
const HOME: &str = "/root/units";

/// Follows a page below `docs`: all of it, or `page.md#Heading` up to the next heading.
pub(crate) fn follow(cluster: &Cluster, page: &str) -> Result<()> {
    follow_in(&cluster.lab, page)
}

/// Like [`follow`], for machines that are not one cluster. `$` is the first one that runs.
pub(crate) fn follow_in(lab: &Lab, page: &str) -> Result<()> {
    let terminal = lab.machines().iter().find(|it| it.is_running());
    let terminal = terminal.context("no machine runs")?;
    follow_on(lab, terminal, page)
}

/// Like [`follow_in`], with `terminal` as `$`.
pub(crate) fn follow_on(lab: &Lab, terminal: &Machine, page: &str) -> Result<()> {
    follow_with(lab, terminal, lab.machines().len(), page)
}

/// Like [`follow_in`], but the lab's last machine is the reader's own computer, which `all#` leaves out.
pub(crate) fn follow_on_laptop(lab: &Lab, page: &str) -> Result<()> {
    let (laptop, servers) = lab.machines().split_last().context("no machine")?;
    follow_with(lab, laptop, servers.len(), page)
}

fn follow_with(lab: &Lab, terminal: &Machine, servers: usize, page: &str) -> Result<()> {
    let blocks = blocks(&on_each_machine(&read(page)?, servers));
    let has_commands = blocks.iter().any(|block| !steps(block).is_empty());
    ensure!(has_commands, "{page} has no commands");
    let (mut differences, mut token) = (Vec::new(), String::new());
    for block in &blocks {
        let (first, rest) = block.split_once('\n').unwrap_or_default();
        let file = first.strip_prefix("# ");
        if let Some(file) = file.filter(|it| it.contains('/') && !it.contains(' ')) {
            terminal.write_file(Path::new(HOME).join(file), in_the_lab(rest))?;
            continue;
        }
        for step in steps(block) {
            let machine = match step.machine {
                Some(number) => lab.machine(&format!("m{number}"))?,
                None => terminal,
            };
            let command = step.command.replace(" TOKEN", &format!(" {token}"));
            let run = || run(machine, &command, &step.shown);
            let outcome = if OBSERVERS.iter().any(|it| command.starts_with(it)) {
                wait_for("the output", PATIENCE, run)
            } else {
                run()
            };
            match outcome {
                // a recipe is what users copy, so it gets no warning that it does not show
                Ok(screen)
                    if page.contains("recipes")
                        && has_warning(&screen)
                        && !has_warning(&step.shown) =>
                {
                    differences.push(format!("$ {command}\n{screen}"));
                }
                Ok(screen) => token = join_token(&screen).map_or(token, str::to_owned),
                Err(error) => differences.push(format!("$ {command}\n{error:#}")),
            }
        }
    }
    ensure!(
        differences.is_empty(),
        "{page}:\n{}",
        differences.join("\n")
    );
    Ok(())
}

fn has_warning(output: &str) -> bool {
    output.contains("WARNING:") || output.contains(" warning: ")
}

fn read(page: &str) -> Result<String> {
    let (file, section) = page.split_once('#').unzip();
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
    let whole = std::fs::read_to_string(path.join(file.unwrap_or(page)))?;
    let Some(section) = section else {
        return Ok(whole);
    };
    let found = whole.split_once(&format!("## {section}\n"));
    let (_, rest) = found.with_context(|| format!("{page} does not exist"))?;
    Ok(rest.split("\n#").next().unwrap_or_default().to_owned())
}

/// Repeats the commands with the prompt `all#`.
fn on_each_machine(text: &str, machines: usize) -> String {
    let repeat = |line: &str| match line.strip_prefix("    all#") {
        Some(command) => String::from_iter((1..=machines).map(|it| format!("    n{it}#{command}"))),
        None => line.to_owned(),
    };
    text.split_inclusive('\n').map(repeat).collect()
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

/// A command, with the output that the page shows for it.
struct Step<'a> {
    /// The number in a prompt such as `n2#`.
    machine: Option<u8>,
    command: &'a str,
    shown: String,
}

impl Step<'_> {
    /// Returns `None` for a line without a prompt.
    fn parse(line: &str) -> Option<Step<'_>> {
        // the blocks in a list are indented further
        let (prompt, command) = line.trim_start().split_once(' ')?;
        let machine = match prompt {
            "$" | "root#" => None,
            _ => Some(prompt.strip_prefix('n')?.strip_suffix('#')?.parse().ok()?),
        };
        let shown = String::new();
        Some(Step {
            machine,
            command,
            shown,
        })
    }
}

fn steps(block: &str) -> Vec<Step<'_>> {
    let mut steps: Vec<Step> = Vec::new();
    for line in block.lines() {
        match (Step::parse(line), steps.last_mut()) {
            (Some(step), _) => steps.push(step),
            (None, Some(step)) => step.shown.extend([line, "\n"]),
            (None, None) => {}
        }
    }
    steps
}

fn join_token(screen: &str) -> Option<&str> {
    let mut lines = screen.lines().map(str::trim);
    let arguments = lines.find_map(|line| line.strip_prefix("fleetctl cluster join "))?;
    arguments.split(' ').nth(1)
}

fn in_the_lab(text: &str) -> String {
    let replace = |text: String, (manual, lab): &(&str, &str)| text.replace(manual, lab);
    IN_THE_LAB.iter().fold(text.to_owned(), replace)
}

/// Runs a command, and returns its screen if that is as shown.
pub(crate) fn run(machine: &Machine, command: &str, shown: &str) -> Result<String> {
    let script = format!(
        "mkdir -p {HOME}; cd {HOME}; stty cols 200 rows 50; {}",
        in_the_lab(command)
    );
    let terminal = "env TERM=xterm NO_COLOR=1 SHELL=/bin/bash timeout 10m script -qec";
    let mut terminal = machine.command(terminal.split(' ').chain([&script, "/dev/null"]))?;
    let mut terminal = terminal
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let screen = screen(&answer_questions(&mut terminal)?);
    let status = terminal.wait()?;
    println!("{}$ {command}\n{screen}", machine.name());
    if status.success() == command.ends_with("# fails") {
        bail!("{status}:\n{screen}");
    }
    ensure!(
        shown.trim().is_empty() || matches(&in_the_lab(shown), &screen),
        "prints:\n{screen}"
    );
    Ok(screen)
}

/// Reads the output of a terminal until its command ends, and answers each question in it.
fn answer_questions(terminal: &mut Child) -> Result<String> {
    let mut keyboard = terminal.stdin.take().context("no input")?;
    let mut display = terminal.stdout.take().context("no output")?;
    let (mut output, mut answered, mut buffer) = (Vec::new(), 0, [0; 4096]);
    while let length @ 1.. = display.read(&mut buffer)? {
        output.extend(&buffer[..length]);
        let line = output[answered..].rsplit(|byte| *byte == b'\n').next();
        let line = String::from_utf8_lossy(line.unwrap_or_default());
        if let Some((_, answer)) = ANSWERS.iter().find(|(question, _)| line.contains(question)) {
            writeln!(keyboard, "{answer}")?;
            answered = output.len();
        }
    }
    Ok(String::from_utf8_lossy(&output).into_owned())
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
    // a vague line must not take the output that an exact one needs
    shown.sort_by_key(|line| (line.contains("..."), line.contains('~')));
    let has_all = shown.iter().all(|line| {
        let found = screen.iter().position(|it| fits(line, it));
        found.map(|index| screen.remove(index)).is_some()
    });
    has_all && (!is_complete || screen.iter().all(|it| it.starts_with("Waiting for")))
}

/// Compares a line of a page, which may have `...` and `~`, with a line of output.
fn fits(shown: &str, line: &str) -> bool {
    if let Some(rest) = shown.trim_start().strip_prefix("...") {
        let mut ends = (0..=line.len()).filter_map(|start| line.get(start..));
        return ends.any(|end| fits(rest.trim_start(), end));
    }
    if let Some(rest) = shown.strip_prefix('~').and_then(after_number) {
        // a time may have several parts, as in "1min 2s"
        return after_number(line)
            .is_some_and(|end| fits(rest, end) || fits(shown, end.trim_start()));
    }
    let (mut shown, mut line) = (shown.chars(), line.chars());
    let first = shown.next();
    first == line.next() && (first.is_none() || fits(shown.as_str(), line.as_str()))
}

/// Skips a number and its unit, if the text begins with one.
fn after_number(text: &str) -> Option<&str> {
    let rest = text.strip_prefix(|it: char| it.is_ascii_digit())?;
    let unit = rest.trim_start_matches(|it: char| it.is_ascii_digit() || it == '.');
    Some(unit.trim_start_matches(char::is_alphabetic))
}

/// Returns the words of a line, with placeholders for what the scheduler, the clock or chance has chosen.
fn words(line: &str) -> String {
    let general = |word: &str| {
        let bare = word.trim_matches(|it: char| it.is_ascii_punctuation());
        let placeholder = match bare.replace(|it: char| it.is_ascii_digit(), "0").as_str() {
            "m0" | "n0" => "<machine>",
            "leader" | "voter" => "<role>",
            "0000-00-00" | "00:00:00" | "0000-00-00T00:00:00Z" => "<time>",
            _ if bare.len() >= 7 && bare.chars().all(|it| it.is_ascii_hexdigit()) => "<hash>",
            _ => bare,
        };
        word.replace(bare, placeholder)
    };
    Vec::from_iter(line.split_whitespace().map(general)).join(" ")
}

#[test]
fn only_what_varies_may_differ_from_a_guide() {
    let output = "Port 8080\r\nweb: waiting\r\ndb: waiting\r\x1b[K\x1b[A\x1b[K\
                  web@1.service  started on m3 after 1min 2s\r\n";
    let screen = screen(output);
    for (shown, is_right) in [
        ("web@1.service started on n1 after ~3s\nPort 8080", true),
        ("web@1.service started on n1 after 3s\n...", false),
        ("web@1.service ... after 1min 2s\n...", true),
        ("web@1.service started ...\n...", true),
        ("web@1.service started ...", false),
        ("web@2.service started on n1 after ~3s\n...", false),
        ("Port 8081\n...", false),
        ("Port 80\n...", false),
        ("Port ~8081\n...", true),
        ("web: waiting\n...", false),
    ] {
        assert_eq!(matches(shown, &screen), is_right, "{shown}");
    }
}
