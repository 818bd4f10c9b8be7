//! Small parts of views: states, times, tables and commands.

use jiff::Timestamp;
use maud::{Markup, Render, html};
use model::text::{age, shell_word};

/// How much attention something needs, the most first. Each has a color and a symbol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Health {
    Bad,
    Warning,
    Busy,
    Good,
    Idle,
}

impl Health {
    /// The class in the style sheet.
    pub(crate) fn class(self) -> &'static str {
        match self {
            Health::Bad => "bad",
            Health::Warning => "warning",
            Health::Busy => "busy",
            Health::Good => "good",
            Health::Idle => "idle",
        }
    }

    pub(crate) fn is_problem(self) -> bool {
        self <= Health::Warning
    }

    /// The name of a state in its color.
    pub(crate) fn badge(self, state: &str) -> Markup {
        html! { span.badge.(self.class()) { (state) } }
    }
}

/// A point in time, given in milliseconds since the Unix epoch. The script converts it to local time.
pub(crate) fn time(milliseconds: u64) -> Markup {
    let time = timestamp(milliseconds / 1000);
    html! { time.clock datetime=(time) { (time.strftime("%b %d %H:%M:%S UTC")) } }
}

/// How long ago a time was; nothing if it is 0. It has no seconds, which would be out of date at once.
pub(crate) fn ago(seconds: u64, now: u64) -> Markup {
    html! {
        @if seconds > 0 {
            time datetime=(timestamp(seconds)) {
                @if now.saturating_sub(seconds) < 60 { "just now" } @else { (age(seconds, now)) }
            }
        }
    }
}

fn timestamp(seconds: u64) -> Timestamp {
    Timestamp::from_second(seconds.cast_signed()).unwrap_or_default()
}

/// The beginning of a unit file's hash, as `fleetctl history` prints it.
pub(crate) fn version(hash: &str) -> Markup {
    html! { code { (hash.get(..7).unwrap_or(hash)) } }
}

/// A command line of `fleetctl` that is safe to paste into a shell.
pub(crate) fn command(name: &str, arguments: &[&str]) -> Markup {
    html! {
        code.command {
            "fleetctl " (name)
            @if arguments.iter().any(|argument| argument.starts_with('-')) { " --" }
            @for argument in arguments { " " (shell_word(argument)) }
        }
    }
}

/// A command line with long options and their values.
pub(crate) fn command_with_options(name: &str, options: &[(&str, &str)]) -> Markup {
    html! { code.command { "fleetctl " (name) @for (option, value) in options { " --" (option) "=" (shell_word(value)) } } }
}

/// A table, or the text `empty` if it has no rows. Columns without any content are left out.
pub(crate) fn table<const N: usize>(
    header: [&str; N],
    rows: impl IntoIterator<Item = [Markup; N]>,
    empty: &str,
) -> Markup {
    let rows: Vec<[Markup; N]> = rows.into_iter().collect();
    let has_content = |column: &usize| rows.iter().any(|row| !row[*column].0.is_empty());
    let columns: Vec<usize> = (0..N).filter(has_content).collect();
    html! {
        @if rows.is_empty() {
            p.muted { (empty) }
        } @else {
            table {
                thead { tr { @for column in &columns { th scope="col" { (header[*column]) } } } }
                tbody { @for row in &rows { tr { @for column in &columns { td { (row[*column]) } } } } }
            }
        }
    }
}

/// An entry of a description list; nothing if the value is empty.
pub(crate) fn fact(name: &str, value: impl Render) -> Markup {
    let value = value.render();
    html! { @if !value.0.is_empty() { dt { (name) } dd { (value) } } }
}

/// A text of any length, cut to what fits into a list. The view of its unit or machine has all of it.
pub(crate) fn excerpt(text: &str) -> Markup {
    shortened(text, 300)
}

pub(crate) fn shortened(text: &str, characters: usize) -> Markup {
    match text.char_indices().nth(characters) {
        Some((end, _)) => html! { (text[..end]) "…" },
        None => text.render(),
    }
}

/// Formats a number as `1 machine` or `3 machines`.
pub(crate) fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::command;

    #[test]
    fn names_stay_arguments_in_a_command() {
        let text = command("move", &["-.mount", "$(reboot)"]).0;
        assert!(
            text.contains(">fleetctl move -- -.mount '$(reboot)'<"),
            "{text}"
        );
    }
}
