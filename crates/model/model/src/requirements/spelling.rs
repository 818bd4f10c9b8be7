//! Other spellings of values: quotes, and domains as people type them.
//!
//! The parsers get only the standard spelling.

use super::options::{DOMAIN, DOMAIN_BALANCE, DOMAIN_PROTOCOL, HEALTH_CHECK, PORT, PUBLIC_PORT};
use crate::domain;

const QUOTES: [char; 2] = ['"', '\''];
const TYPOGRAPHIC_QUOTES: [char; 5] = ['“', '”', '„', '‘', '’'];

/// Returns the value of an option of `[X-Fleet]` in its standard spelling.
pub fn standard_spelling(option: &str, value: &str) -> String {
    let value = value.trim();
    let rewritten = match option {
        PORT | PUBLIC_PORT | DOMAIN_BALANCE | DOMAIN_PROTOCOL => unquoted(value),
        DOMAIN => unquoted(value).map(domain_list),
        HEALTH_CHECK => unquoted_probe(value).map(str::to_owned),
        _ => None,
    };
    rewritten.unwrap_or_else(|| value.to_owned())
}

/// Says what was expected in place of an invalid value, if its spelling shows the mistake.
pub(super) fn expected(option: &str, value: &str) -> Option<&'static str> {
    let is_quote = |c| QUOTES.contains(&c) || TYPOGRAPHIC_QUOTES.contains(&c);
    match option {
        PORT | PUBLIC_PORT | DOMAIN | DOMAIN_BALANCE | DOMAIN_PROTOCOL | HEALTH_CHECK
            if value.trim_matches(is_quote) != value =>
        {
            Some("no quotes, or a pair of straight quotes around the value")
        }
        DOMAIN => value.split_whitespace().find_map(domain::expected),
        _ => None,
    }
}

/// Removes pairs of quotes; none if a quote is not closed.
fn unquoted(value: &str) -> Option<String> {
    let (mut text, mut open) = (String::new(), None);
    for c in value.chars() {
        match open {
            None if QUOTES.contains(&c) => open = Some(c),
            Some(quote) if quote == c => open = None,
            _ => text.push(c),
        }
    }
    open.is_none().then(|| text.trim().to_owned())
}

/// Removes the quotes around a whole `HealthCheck=`, as in `"curl -f localhost"`. `None` if they
/// may enclose only a program, as in `"/opt/my app/check"`: they then belong to the command.
fn unquoted_probe(value: &str) -> Option<&str> {
    let quote = value.chars().next().filter(|c| QUOTES.contains(c))?;
    let inner = value[1..].strip_suffix(quote)?.trim();
    let is_path = inner.starts_with(['/', '%']);
    let is_bare_name = !inner.is_empty() && !inner.contains([' ', ':']);
    let is_program = is_path || is_bare_name;
    (!is_program && !inner.contains(quote)).then_some(inner)
}

fn domain_list(value: String) -> String {
    let words = value.split([',', ';']).flat_map(str::split_whitespace);
    let domains = Vec::from_iter(words.map(domain::standard_spelling));
    // a lone comma must not reset the list
    if domains.is_empty() || value.split_whitespace().eq(&domains) {
        value
    } else {
        domains.join(" ")
    }
}
