//! The text of a Quadlet, and the quoting that podman and systemd undo.

use crate::variables::{CLOSE, OPEN};

/// Stands for `%i` until the Quadlet is written.
pub(crate) const INSTANCE: char = '\u{e002}';

/// The order of the sections.
const SECTIONS: [&str; 7] = [
    "Unit",
    "Container",
    "Build",
    "Network",
    "Volume",
    "Service",
    "X-Fleet",
];

/// A Quadlet that is being written.
pub(crate) struct Unit {
    /// The section of its kind.
    section: &'static str,
    lines: Vec<(&'static str, String)>,
}

impl Unit {
    pub(crate) fn new(section: &'static str) -> Unit {
        let lines = Vec::new();
        Unit { section, lines }
    }

    /// Adds an option with a single value to the section of its kind.
    pub(crate) fn add(&mut self, option: &str, value: &str) {
        self.add_to(self.section, option, &literal(value));
    }

    /// Adds an option whose value podman splits into words.
    pub(crate) fn add_words(&mut self, option: &str, words: &[impl AsRef<str>]) {
        // Two words are passed through variables: podman's generator would end the line at an empty
        // word, and systemd would split the command at `;`.
        let mut write = |text: &str| {
            let variable = match text {
                "" => "EMPTY",
                ";" => "SEMICOLON",
                _ => return word(text),
            };
            self.add_to("Service", "Environment", &format!("{variable}={text}"));
            format!("${{{variable}}}")
        };
        let words = Vec::from_iter(words.iter().map(|text| write(text.as_ref())));
        self.add_to(self.section, option, &words.join(" "));
    }

    /// Adds an argument of podman for which Quadlets have no option.
    pub(crate) fn add_argument(&mut self, argument: &str) {
        self.add_words("PodmanArgs", &[argument]);
    }

    /// Adds a command to `[Service]` with the prefix `-`, so that systemd ignores its failure. The
    /// start of the container reports the resulting error.
    pub(crate) fn add_command(&mut self, option: &str, words: &[&str]) {
        let words = Vec::from_iter(words.iter().map(|text| word(text)));
        self.add_to("Service", option, &format!("-{}", words.join(" ")));
    }

    /// Adds an option as it is. It stays on one line, whatever the Compose file had.
    pub(crate) fn add_to(&mut self, section: &'static str, option: &str, value: &str) {
        let value = value.replace(['\n', '\r'], " ");
        let value = value
            .replace(OPEN, "${")
            .replace(CLOSE, "}")
            .replace(INSTANCE, "%i");
        let line = (
            section,
            format!("{option}={}", value.trim_end_matches([' ', '\\'])),
        );
        if !self.lines.contains(&line) {
            self.lines.push(line);
        }
    }

    pub(crate) fn to_text(&self) -> String {
        let sections = SECTIONS.iter().filter_map(|section| {
            let lines = self.lines.iter().filter(|(name, _)| *name == *section);
            let lines = String::from_iter(lines.flat_map(|(_, line)| [line, "\n"]));
            (!lines.is_empty() || *section == self.section).then(|| format!("[{section}]\n{lines}"))
        });
        Vec::from_iter(sections).join("\n")
    }
}

/// Keeps systemd from seeing specifiers and variables.
fn literal(text: &str) -> String {
    text.replace('%', "%%").replace('$', "$$")
}

fn word(text: &str) -> String {
    let is_special = |c: char| c.is_whitespace() || c.is_control() || "\"'\\".contains(c);
    if text.contains(is_special) {
        unitfile::quote_argument(text)
    } else {
        literal(text)
    }
}

/// Reduces a name to the characters that a file, a unit and a credential can have.
pub(crate) fn safe_name(name: &str) -> String {
    let is_safe = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let parts = name.split(|c| !is_safe(c)).filter(|part| !part.is_empty());
    Vec::from_iter(parts).join("-").to_lowercase()
}
