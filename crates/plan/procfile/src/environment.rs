//! Reads `.env`, and writes the variables of the application to a credential.

use std::collections::BTreeMap;

use model::credentials::LITERAL_BRACES;

use crate::runtime::Runtime;
use crate::{Converter, Place, Problem, read};

const FILE: &str = ".env";

/// The values by name, each with its origin. Messages never quote a value.
pub(crate) type Variables = BTreeMap<String, (Place, String)>;

/// Whether a text can be the name of a variable.
pub fn is_name(text: &str) -> bool {
    text.starts_with(|char: char| !char.is_ascii_digit())
        && text
            .chars()
            .all(|char| char.is_ascii_alphanumeric() || char == '_')
}

/// The content of a file in the syntax of `.env`.
#[derive(Default)]
pub struct Dotenv {
    variables: Variables,
    /// The numbers of the lines that are not assignments.
    pub invalid_lines: Vec<usize>,
}

impl Dotenv {
    /// What an invalid line lacks.
    pub const EXPECTED: &str = "expected NAME=VALUE, with any quotes around the whole value";

    /// Reads a text with any kind of line ends.
    pub fn parse(text: &str) -> Dotenv {
        let text = text.replace("\r\n", "\n").replace('\r', "\n") + "\n";
        let mut dotenv = Dotenv::default();
        let (mut rest, mut number) = (text.as_str(), 1);
        while let Some((line, mut next)) = rest.split_once('\n') {
            let place = Place::new(FILE, number);
            if !line.trim().is_empty() && !line.trim().starts_with('#') {
                match dotenv.assignment(rest) {
                    Some((name, value, after)) => {
                        dotenv.variables.insert(name.to_owned(), (place, value));
                        next = after;
                    }
                    None => dotenv.invalid_lines.push(number),
                }
            }
            number += rest[..rest.len() - next.len()].matches('\n').count();
            rest = next;
        }
        dotenv
    }

    /// The values by name.
    pub fn into_values(self) -> BTreeMap<String, String> {
        let variables = self.variables.into_iter();
        variables.map(|(name, (_, value))| (name, value)).collect()
    }

    /// Returns the name, the value, and the lines after them. A value in quotes may have several lines.
    fn assignment<'t>(&self, text: &'t str) -> Option<(&'t str, String, &'t str)> {
        let (name, _) = text.lines().next()?.split_once('=')?;
        let raw = &text[name.len() + 1..];
        let name =
            Some(name.trim().trim_start_matches("export ").trim()).filter(|name| is_name(name))?;
        // Single quotes keep the text as it is. Double quotes allow escapes and variables. A bare
        // value allows variables, and ends at a comment.
        let (value, after) = match raw.trim_start_matches([' ', '\t']).split_at_checked(1) {
            Some(("'", inner)) => inner
                .split_once('\'')
                .map(|(value, after)| (value.to_owned(), after))?,
            Some(("\"", inner)) => unescape(inner)
                .map(|(value, after)| (self.expand(&value).replace(ESCAPED_DOLLAR, "$"), after))?,
            _ => {
                let value = raw
                    .lines()
                    .next()?
                    .split(" #")
                    .next()?
                    .split("\t#")
                    .next()?;
                (self.expand(value.trim()), &raw[value.len()..])
            }
        };
        let (comment, next) = after.split_once('\n')?;
        (comment.trim().is_empty() || comment.trim().starts_with('#'))
            .then_some((name, value, next))
    }

    /// Replaces `${NAME}` with an earlier variable. Any other `$` stays, because passwords have it.
    fn expand(&self, text: &str) -> String {
        let mut parts = text.split("${");
        let mut expanded = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let known = part
                .split_once('}')
                .and_then(|(name, rest)| Some((&self.variables.get(name)?.1, rest)));
            match known.filter(|_| expanded.len() < MAX_EXPANDED_BYTES) {
                Some((value, rest)) => expanded.extend([value.as_str(), rest]),
                None => expanded.extend(["${", part]),
            }
        }
        expanded
    }
}

impl Converter<'_> {
    pub(crate) fn read_dotenv(&mut self) -> Result<(), Problem> {
        let dotenv = Dotenv::parse(&read(self.project, FILE)?.unwrap_or_default());
        for line in dotenv.invalid_lines {
            self.report(Place::new(FILE, line), Dotenv::EXPECTED);
        }
        self.variables.extend(dotenv.variables);
        Ok(())
    }

    /// Gives a variable a new secret. It wins over the value in `.env`, which is for development.
    pub(crate) fn generate_secret(&mut self, name: &str, place: Place) {
        let earlier = self
            .variables
            .insert(name.to_owned(), (place, self.project.new_secret()));
        let is_new = self.options.earlier.units.is_empty();
        if !is_new && place.file != "app.json" {
            let set = &self.options.name;
            self.note(place, format!("if the application lacks {name}, run \"openssl rand -hex 32 | fleetctl credential set --set {set} {name}\""));
        }
        if let Some((own, _)) = earlier.filter(|(own, _)| own.file == FILE && is_new) {
            self.note(
                own,
                format!("{name} gets a generated secret in place of this value"),
            );
        }
    }

    /// With a written Dockerfile, leaves out the values that turn development on.
    pub(crate) fn drop_development_values(&mut self) {
        for (name, (place, value)) in self.variables.clone() {
            // the credential of an earlier conversion stays as it is
            if self.result.has_written_dockerfile
                && self.options.earlier.units.is_empty()
                && place.file == FILE
                && turns_development_on(&name, &value)
            {
                self.variables.remove(&name);
                self.note(place, format!("{name} is for development, and is left out"));
            }
        }
    }

    pub(crate) fn write_environment(&mut self) {
        let path = format!("credentials/{}.env", self.options.name);
        let mut text =
            "# The variables of the application. \"fleetctl apply\" rolls a change out.\n"
                .to_owned();
        self.variables.remove("PORT");
        if self.variables.values().any(|(_, it)| it.contains("{{")) {
            text.extend([LITERAL_BRACES, "\n"]);
        }
        for (name, (place, value)) in std::mem::take(&mut self.variables) {
            let is_local = value.contains("localhost") || value.contains("127.0.0.1");
            let is_weak_secret =
                place.file == FILE && name.contains("SECRET") && value.len() < MIN_SECRET_LENGTH;
            if is_local || is_weak_secret || turns_development_on(&name, &value) {
                self.note(
                    place,
                    format!("{name} looks like a value for development; check it in {path}"),
                );
            }
            if value.contains("${") || value.starts_with('$') {
                self.note(
                    place,
                    format!("the $ in {name} stays as it is; check it in {path}"),
                );
            }
            match self.runtime {
                Runtime::Image(_) if value.contains('\n') => {
                    let remedy = format!(
                        "save it as credentials/{name}, and add Secret={name},type=env to the containers"
                    );
                    self.report(place, format!("{name} has several lines, which podman cannot read from a file; {remedy}"));
                }
                // podman takes the rest of the line as it is
                Runtime::Image(_) => text += &format!("{name}={value}\n"),
                Runtime::Files => {
                    text += &format!(
                        "{name}=\"{}\"\n",
                        value.replace('\\', r"\\").replace('"', "\\\"")
                    )
                }
            }
        }
        self.write(path, text);
    }
}

fn turns_development_on(name: &str, value: &str) -> bool {
    let is_on = ["1", "true", "on", "yes"].contains(&value.to_lowercase().as_str());
    value == "development" || (name.ends_with("DEBUG") && is_on)
}

/// Rewrites a credential that systemd has read, so that podman reads the same values. `None` if a
/// line is not understood, or a value has several lines.
pub fn for_podman(text: &str) -> Option<String> {
    let line = |line: &str| {
        let Some((name, value)) = line.split_once('=').filter(|_| !line.starts_with('#')) else {
            return Some(format!("{line}\n"));
        };
        let plain = match value.trim().split_at_checked(1) {
            Some(("\"", inner)) => {
                let parts = inner.strip_suffix('"')?.split(r"\\");
                Vec::from_iter(parts.map(|it| it.replace("\\\"", "\"").replace(r"\$", "$")))
                    .join(r"\")
            }
            Some(("'", inner)) => inner.strip_suffix('\'')?.to_owned(),
            _ => value.trim().to_owned(),
        };
        Some(format!("{name}={plain}\n"))
    };
    text.lines().map(line).collect()
}

/// A shorter secret was probably typed by a person.
const MIN_SECRET_LENGTH: usize = 20;

/// Stands for `\$` until the variables are expanded. No text file has this character.
const ESCAPED_DOLLAR: char = '\0';

/// Linux passes no larger variable to a program.
const MAX_EXPANDED_BYTES: usize = 128 << 10;

/// Reads up to the closing double quote, and returns the value and the text after the quote.
fn unescape(text: &str) -> Option<(String, &str)> {
    let (mut value, mut chars) = (String::new(), text.chars());
    loop {
        match chars.next()? {
            '"' => return Some((value, chars.as_str())),
            '\\' => match chars.next()? {
                'n' => value.push('\n'),
                'r' => value.push('\r'),
                't' => value.push('\t'),
                '$' => value.push(ESCAPED_DOLLAR),
                escaped @ ('"' | '\\') => value.push(escaped),
                other => value.extend(['\\', other]),
            },
            char => value.push(char),
        }
    }
}
