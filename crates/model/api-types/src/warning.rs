//! Warnings: doubts about a request that is carried out anyway, unless its author is strict.

mod kind;
mod policy;

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

pub use kind::WarningKind;
pub use policy::{Finding, Refusal, WarningPolicy, Weight, plain_verdict};

/// The request header that turns warnings into refusals, with the value `1`.
pub const STRICT_HEADER: &str = "fleet-strict";

/// The request header with the names of the warnings that refuse nothing, separated by commas.
pub const ALLOW_HEADER: &str = "fleet-allow";

/// The response header with one warning, percent-encoded. It may occur several times.
pub const WARNING_HEADER: &str = "fleet-warning";

const PREFIX: &str = "WARNING: ";

impl WarningKind {
    /// The kind with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|it| it.name() == name)
    }

    /// A warning of this kind: `WARNING: TEXT`.
    pub fn says(self, text: impl fmt::Display) -> Warning {
        self.with_line(format!("{PREFIX}{text}"))
    }

    /// A warning of this kind whose line has a form of its own.
    pub fn with_line(self, line: String) -> Warning {
        Warning {
            line,
            kind: Some(self),
        }
    }
}

/// A line for the author of a request. In the API it is a string, as clients of all releases expect:
/// `WARNING: TEXT [NAME]`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(from = "String", into = "String")]
pub struct Warning {
    /// The line, without the name.
    pub line: String,
    /// `None` for a [note](Self::note).
    pub kind: Option<WarningKind>,
}

impl Warning {
    /// A line that only informs, and refuses nothing.
    pub fn note(line: String) -> Self {
        Warning { line, kind: None }
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            Some(kind) => write!(f, "{} [{}]", self.line, kind.name()),
            None => f.write_str(&self.line),
        }
    }
}

impl From<Warning> for String {
    fn from(warning: Warning) -> Self {
        warning.to_string()
    }
}

impl From<String> for Warning {
    fn from(line: String) -> Self {
        if !line.starts_with(PREFIX) {
            return Warning::note(line);
        }
        let parts = line.strip_suffix(']').and_then(|it| it.rsplit_once(" ["));
        let named = parts
            .and_then(|(line, name)| Some(WarningKind::named(name)?.with_line(line.to_owned())));
        named.unwrap_or_else(|| WarningKind::Other.with_line(line))
    }
}

/// Whether the cluster refuses the requests that get a warning about lost or exposed data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Strictness {
    /// If true, such a request must name its warnings in the header `Fleet-Allow`.
    pub strict: bool,
}

/// The warning for a user who removes their own login.
pub fn lost_login(user: &str) -> Warning {
    WarningKind::LostLogin.says(format!(
        "you are logged in as {user}, and lose your access; only another admin, or root on a \
         machine of the cluster, can add {user} again"
    ))
}

/// The names of warnings as `--allow` and [`ALLOW_HEADER`] take them.
pub fn names(kinds: &BTreeSet<WarningKind>) -> String {
    Vec::from_iter(kinds.iter().map(|it| it.name())).join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_all_releases_are_understood() {
        for (line, kind) in [
            ("WARNING: a [b] [override]", Some(WarningKind::Override)),
            ("WARNING: add it to [X-Fleet]", Some(WarningKind::Other)),
            ("WARNING: a [of-a-later-release]", Some(WarningKind::Other)),
            ("Ignored files: a [override]", None),
        ] {
            let warning = Warning::from(line.to_owned());
            assert_eq!(warning.kind, kind, "{line}");
            assert_eq!(Warning::from(warning.to_string()), warning);
        }
    }

    #[test]
    fn the_reference_lists_every_warning() {
        let rows = WarningKind::ALL.iter().map(|it| {
            let is_refused = WarningKind::OF_DATA.contains(it);
            let strict = if is_refused { " refused " } else { " " };
            let (name, help, remedy) = (it.name(), it.help(), it.remedy());
            format!("| `{name}` | {help} | {remedy} |{strict}|\n")
        });
        testkit::scenario::check_table("reference/warnings.md", "Names", &String::from_iter(rows));
    }
}
