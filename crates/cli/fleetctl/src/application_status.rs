//! Prints whether an application works, and the list of all applications.

use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use application::{Catalog, Cause, Meaning, State, Status, Target};
use client::{CONCURRENT_REQUESTS, Client, Depth};
use futures_util::{StreamExt, TryStreamExt, stream};
use model::domain::Domain;
use model::escape;
use model::text::age;
use terminal::color::{self, Color};
use terminal::terminal_table::{self, Row};
use terminal::{format, output};

use crate::args::OutputFormat;

/// The exit code for an application that does not work, as that of `systemctl status` for a unit.
const NOT_WORKING: u8 = 3;

const DNS_TIMEOUT: Duration = Duration::from_secs(2);

/// The width of the labels, with their gap.
const LABEL_WIDTH: usize = 12;

/// How many rows of each kind a terminal gets, so that all fit on one screen.
const MAX_ROWS: usize = 3;
const MAX_PROCESSES: usize = 6;

/// Prints the status of one application, and returns the exit code.
pub(crate) async fn show(
    client: &Client,
    catalog: Catalog,
    target: Target,
    format: OutputFormat,
) -> anyhow::Result<u8> {
    let name = target.meaning.name();
    let failed = || format!("Unable to check {name}");
    let now = os::time::unix_time().as_secs();
    output::set_status_line(&format!("Checking {name}"));
    let status = async {
        let lists = client.lists(catalog, Some(&target), now).await?;
        client.application_status(&lists, target, Depth::Logs).await
    };
    let status = status.await;
    output::set_status_line("");
    let mut status = status.with_context(failed)?;
    status.notes.extend(without_address(&status).await);
    match format {
        OutputFormat::Json => output::print_json(&status)?,
        OutputFormat::Text => print(&status, now),
    }
    Ok(if status.state == State::Working {
        0
    } else {
        NOT_WORKING
    })
}

/// Names the first domain that DNS does not resolve. The cluster visits a domain without DNS.
async fn without_address(status: &Status) -> Option<String> {
    let domains = status
        .domains
        .iter()
        .filter_map(|it| Domain::parse(&it.url));
    for domain in domains.filter(|it| !it.host().contains('*')).take(MAX_ROWS) {
        let lookup = tokio::net::lookup_host((domain.host(), 0));
        if !matches!(tokio::time::timeout(DNS_TIMEOUT, lookup).await, Ok(Ok(_))) {
            return Some(format!(
                "This computer finds no address for {} in DNS.",
                domain.host()
            ));
        }
    }
    None
}

/// Prints a line for each set of the namespace.
pub(crate) async fn list(client: &Client, format: OutputFormat) -> anyhow::Result<ExitCode> {
    let now = os::time::unix_time().as_secs();
    let all = async {
        let lists = client.lists(client.catalog().await?, None, now).await?;
        let sets = lists
            .catalog
            .sets()
            .filter(|set| client.namespace().contains(set));
        let statuses = stream::iter(sets).map(|set| {
            let target = lists.catalog.target(Meaning::Set(set.to_owned()));
            client.application_status(&lists, target, Depth::Verdict)
        });
        statuses
            .buffered(CONCURRENT_REQUESTS)
            .try_collect::<Vec<_>>()
            .await
    };
    let all = all.await.context("Unable to check the applications")?;
    if format == OutputFormat::Json {
        output::print_json(&all)?;
    } else if all.is_empty() {
        output::eprint(
            "No applications; \"fleetctl apply DIR\" deploys one, and \"fleetctl list-units\" lists single units",
        );
    } else {
        let header = ["APPLICATION", "STATE", "DOMAIN", "CAUSE"];
        terminal_table::print(&header, all.iter().map(row).collect());
        if let Some(first) = all.iter().find(|status| !status.causes.is_empty()) {
            output::eprint(&format!(
                "\"fleetctl status --set {}\" says more",
                first.name
            ));
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn row(status: &Status) -> Row {
    let urls = Vec::from_iter(status.domains.iter().map(|domain| &domain.url));
    let cause = status.causes.first().map_or("", |cause| &cause.message);
    let without_details = cause.split(": ").next().unwrap_or(cause);
    Row {
        cells: vec![
            status.name.clone(),
            status.state.as_str().to_owned(),
            format::names(&urls),
            format::with_names(without_details, false),
        ],
        color: (status.state != State::Working).then(|| color_of(status.state)),
    }
}

fn color_of(state: State) -> Color {
    match state {
        State::Working => Color::Green,
        State::Changing | State::Degraded => Color::Yellow,
        State::Failing => Color::Red,
        State::Stopped => Color::Dim,
    }
}

fn print(status: &Status, now: u64) {
    let state = match status.state {
        state if color::is_enabled() => color_of(state).paint(state.as_str()),
        state => state.as_str().to_owned(),
    };
    output::write_bytes(format!("{}: {state}\n", escape::cell(&status.name)).as_bytes());
    let mut screen = Screen {
        text: String::new(),
        width: std::io::stdout().is_terminal().then(output::width),
    };
    if let [first, others @ ..] = &status.causes[..] {
        screen.cause(first);
        let others = others.iter().map(|cause| cause.message.clone());
        screen.rows("Also", others.collect(), MAX_ROWS);
        screen.text.push('\n');
    }
    screen.details(status, now);
    output::print(&screen.text);
}

/// Labelled rows. On a terminal, long lines are wrapped or cut, and long lists are cut.
struct Screen {
    text: String,
    width: Option<usize>,
}

impl Screen {
    fn cause(&mut self, cause: &Cause) {
        self.paragraph("Cause", &cause.message, 4);
        if let Some(quote) = &cause.log {
            self.paragraph("Log", &format!("{}: {}", quote.process, quote.line), 3);
        }
        self.paragraph("Remedy", &cause.remedy, usize::MAX);
    }

    fn details(&mut self, status: &Status, now: u64) {
        let domains = status.domains.iter();
        let domains = domains.map(|it| [it.url.clone(), Status::describe_domain(it, now)]);
        self.rows("Visitors", aligned(domains), MAX_ROWS);
        let processes = status.processes.iter().map(|process| {
            let machines = process.machine_ids.iter().map(|id| format::short_id(id));
            let state = match Vec::from_iter(BTreeSet::from_iter(machines)) {
                machines if machines.is_empty() || process.job => process.describe(now),
                machines => format!("{} ({})", process.describe(now), format::names(&machines)),
            };
            [process.name.clone(), state]
        });
        self.rows("Processes", aligned(processes), MAX_PROCESSES);
        if let Some(it) = &status.deployment {
            let (number, state, age) = (it.number, &it.state, age(it.time, now));
            let parts = [
                format!("{number} {state}, {age} by {}", it.author),
                it.short_commit(),
                it.description(),
            ];
            let parts = Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty()));
            self.paragraph("Deployment", &parts.join("; "), 1);
        }
        let volumes = status.volumes.iter();
        let volumes = volumes.map(|it| [it.volume.name.clone(), it.describe(now)]);
        self.rows("Data", aligned(volumes), MAX_ROWS);
        self.rows("Notes", status.notes.clone(), MAX_ROWS - 1);
    }

    fn rows(&mut self, label: &str, rows: Vec<String>, limit: usize) {
        let is_cut = self.width.is_some() && rows.len() > limit;
        let shown = if is_cut { limit - 1 } else { rows.len() };
        let rest =
            is_cut.then(|| format!("and {} more; --output json has all", rows.len() - shown));
        for (index, row) in rows.into_iter().take(shown).chain(rest).enumerate() {
            self.paragraph(if index == 0 { label } else { "" }, &row, 2);
        }
    }

    fn paragraph(&mut self, label: &str, text: &str, max_lines: usize) {
        let text = format::with_names(&escape::cell(text), false);
        let room = self
            .width
            .map_or(usize::MAX, |it| it.saturating_sub(LABEL_WIDTH + 1));
        let mut lines = wrapped(&text, room);
        if lines.len() > max_lines {
            lines.truncate(max_lines);
            lines[max_lines - 1].push('…');
        }
        for (index, line) in lines.iter().enumerate() {
            let label = if index == 0 { label } else { "" };
            self.text += &format!("{label:<LABEL_WIDTH$}{line}\n");
        }
    }
}

/// Joins two columns.
fn aligned(rows: impl Iterator<Item = [String; 2]>) -> Vec<String> {
    let rows = Vec::from_iter(rows);
    let width = rows
        .iter()
        .map(|[name, _]| name.chars().count())
        .max()
        .unwrap_or(0);
    Vec::from_iter(
        rows.iter()
            .map(|[name, text]| format!("{name:<width$}  {text}")),
    )
}

/// Breaks a text at spaces. A quoted command stays on one line, so that it can be copied.
fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut words = Vec::<String>::new();
    let mut is_in_command = false;
    for word in text.split_inclusive(' ') {
        match words.last_mut() {
            Some(command) if is_in_command => command.push_str(word),
            _ => words.push(word.to_owned()),
        }
        is_in_command = word.starts_with("\"fleetctl") || (is_in_command && !word.contains('"'));
    }
    let mut lines = Vec::<String>::new();
    for word in words {
        match lines.last_mut() {
            Some(line) if line.chars().count() + word.trim_end().chars().count() <= width => {
                line.push_str(&word)
            }
            _ => lines.push(word),
        }
    }
    Vec::from_iter(lines.iter().map(|line| line.trim_end().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::wrapped;

    #[test]
    fn a_command_stays_on_one_line() {
        let lines = wrapped("Now run \"fleetctl start --set shop\". It starts.", 20);
        assert_eq!(
            lines,
            ["Now run", "\"fleetctl start --set shop\".", "It starts."]
        );
        assert_eq!(wrapped("", 20), [""; 0]);
    }
}
