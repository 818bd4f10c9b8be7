//! Secrets that a script has failed to fill in.

use std::fmt;

use api_types::warning::{Warning, WarningKind};
use model::credentials::is_secret;

/// What stands in the place of a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unset {
    /// Nothing, or only white space and quotes.
    Empty,
    /// `$NAME` or `${NAME}`, which no shell has replaced.
    Variable,
}

impl Unset {
    pub(super) fn of(value: &str) -> Option<Unset> {
        let value = value.trim().trim_matches(['"', '\'']);
        let Some(name) = value.strip_prefix('$') else {
            return value.is_empty().then_some(Unset::Empty);
        };
        let is_name = name.starts_with(|c: char| !c.is_ascii_digit())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        (is_name || (name.starts_with('{') && name.ends_with('}'))).then_some(Unset::Variable)
    }

    /// Finds the unset secrets in a credential, each with its line number. Checks the credential as
    /// a whole, and assignments such as `PASSWORD=`.
    pub fn in_credential(value: &[u8]) -> Vec<(usize, Unset)> {
        let text = String::from_utf8_lossy(value);
        let assigned = (1..).zip(text.lines()).filter_map(|(number, line)| {
            let (name, value) = line.trim_start_matches("export ").split_once('=')?;
            // a name in mixed case is probably a line of Base64, which may end in `=` too
            let is_variable = super::is_name(name.trim())
                && (name == name.to_uppercase() || name == name.to_lowercase());
            Some((
                number,
                Unset::of(value).filter(|_| is_variable && is_secret(name))?,
            ))
        });
        Unset::of(&text)
            .map(|unset| (1, unset))
            .into_iter()
            .chain(assigned)
            .collect()
    }

    /// The warning, unless the operator has allowed this. It never has the value, which may be real.
    pub fn warning(self, place: impl fmt::Display, allow_empty: bool) -> Option<Warning> {
        let problem = match self {
            Unset::Empty if allow_empty => return None,
            Unset::Empty => "is empty; give it a value, or add --allow-empty",
            Unset::Variable => {
                "has the form $NAME, which fleetctl does not replace; let the shell put in the value"
            }
        };
        Some(WarningKind::EmptySecret.says(format!("{place}: the secret {problem}")))
    }
}

#[cfg(test)]
mod tests {
    use super::Unset::{self, Empty, Variable};

    #[test]
    fn hashes_and_ordinary_settings_are_values() {
        let found = |text: &str| Unset::in_credential(text.as_bytes());
        assert_eq!(found("\n"), [(1, Empty)]);
        assert_eq!(found("${{ secrets.DB }}\n"), [(1, Variable)]);
        assert_eq!(
            found("OPTIONS=\nPASSWORD=''\nexport API_KEY=\"$KEY\""),
            [(2, Empty), (3, Variable)]
        );
        for value in [
            "$2y$04$abc",
            "$argon2id$v=19",
            "aKeyQ=",
            "# TOKEN=",
            "PATH=$PATH",
        ] {
            assert_eq!(found(value), [], "{value}");
        }
    }
}
