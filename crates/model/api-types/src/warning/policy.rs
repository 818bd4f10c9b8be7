//! Decides whether a request is carried out or refused, from the findings of its guards.
//!
//! A *guard* is a check of a request. It only reports findings, and never refuses by itself.
//!
//! | caller | finding | answer |
//! |---|---|---|
//! | any | [forbidden](Weight::Forbidden) | refused |
//! | limited to namespaces | [changes](Weight::Changes) a unit outside of them | refused |
//! | strict | a warning that is not allowed | refused |
//! | any, on a strict cluster | a warning [of data](WarningKind::OF_DATA) that is not allowed | refused |
//! | any other | any other | done, with the warning |

use std::collections::BTreeSet;

use super::{Warning, WarningKind, names};

/// Something that a guard has found in a request.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    /// What the author is told if the request is carried out. Most findings have one.
    pub warning: Option<Warning>,
    /// Whose requests it can refuse.
    pub weight: Weight,
}

/// How serious a finding is.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Weight {
    /// Every release has refused this, for the given reason. A new guard never has this weight.
    Forbidden(String),
    /// The request changes a unit that it does not name, or takes something of it.
    Changes {
        /// That unit.
        unit: String,
        /// What happens to it.
        reason: String,
    },
    /// It may be a mistake.
    Doubt,
}

impl Finding {
    /// See [`Weight::Forbidden`].
    pub fn forbidden(reason: String) -> Self {
        Finding {
            warning: None,
            weight: Weight::Forbidden(reason),
        }
    }

    /// Creates a finding with [`Weight::Changes`]. Without a `kind` it has no warning, so a caller
    /// who may change the unit is told nothing.
    pub fn changes(unit: &str, reason: String, kind: Option<WarningKind>) -> Self {
        let unit = unit.to_owned();
        Finding {
            warning: kind.map(|kind| kind.says(&reason)),
            weight: Weight::Changes { unit, reason },
        }
    }
}

impl From<Warning> for Finding {
    fn from(warning: Warning) -> Self {
        Finding {
            warning: Some(warning),
            weight: Weight::Doubt,
        }
    }
}

/// Why the policy refuses a request, with a line for each reason.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// No caller may make it.
    #[error("{}", .0.join("\n"))]
    Forbidden(Vec<String>),
    /// It changes something outside of the caller's namespaces.
    #[error("{}", .0.join("; "))]
    OutOfReach(Vec<String>),
    /// It has warnings, and the caller is strict.
    #[error("{}\nRefused because of --strict; --allow NAME accepts a warning", .0.join("\n"))]
    Strict(Vec<String>),
    /// It has warnings of these kinds, and the cluster is strict.
    #[error(
        "{}\nRefused because the cluster is strict; to accept these warnings, add --allow {}, \
         or the header Fleet-Allow",
        .0.join("\n"),
        names(.1)
    )]
    StrictCluster(Vec<String>, BTreeSet<WarningKind>),
}

/// What the author of a request wants done about warnings.
#[derive(Debug, Clone, Default)]
pub struct WarningPolicy {
    /// Whether a warning refuses the request.
    pub strict: bool,
    /// The warnings that the author has accepted.
    pub allowed: BTreeSet<WarningKind>,
}

impl WarningPolicy {
    /// Whether the author has accepted this warning.
    pub fn allows(&self, warning: &Warning) -> bool {
        warning
            .kind
            .is_some_and(|kind| self.allowed.contains(&kind))
    }

    /// Whether this warning refuses the request.
    pub fn refuses(&self, warning: &Warning) -> bool {
        self.strict && warning.kind.is_some() && !self.allows(warning)
    }

    /// The answer of a strict cluster to a request with these warnings. `None` if it accepts them,
    /// and then the caller need not find out whether the cluster is strict.
    pub fn refusal_by_strict_cluster<'a>(
        &self,
        warnings: impl IntoIterator<Item = &'a Warning>,
    ) -> Option<Refusal> {
        let (mut lines, mut kinds) = (Vec::new(), BTreeSet::new());
        for warning in warnings.into_iter().filter(|it| !self.allows(it)) {
            if let Some(kind) = warning.kind.filter(|it| WarningKind::OF_DATA.contains(it)) {
                lines.push(warning.to_string());
                kinds.insert(kind);
            }
        }
        (!lines.is_empty()).then_some(Refusal::StrictCluster(lines, kinds))
    }

    /// Returns the warnings with which a request is carried out. `reaches` tells whether its author may
    /// change a unit.
    ///
    /// # Errors
    /// The request is refused.
    pub fn verdict(
        &self,
        findings: &[Finding],
        reaches: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<Warning>, Refusal> {
        let (mut forbidden, mut outside) = (BTreeSet::new(), BTreeSet::new());
        for finding in findings {
            match &finding.weight {
                Weight::Forbidden(reason) => forbidden.insert(reason.clone()),
                Weight::Changes { unit, reason } if !reaches(unit) => {
                    outside.insert(reason.clone())
                }
                Weight::Changes { .. } | Weight::Doubt => continue,
            };
        }
        let mut seen = BTreeSet::new();
        let all = findings.iter().flat_map(|finding| &finding.warning);
        let warnings = Vec::from_iter(all.filter(|warning| seen.insert(*warning)).cloned());
        let refusing = warnings.iter().filter(|warning| self.refuses(warning));
        let refusing = Vec::from_iter(refusing.map(Warning::to_string));
        if !forbidden.is_empty() {
            Err(Refusal::Forbidden(Vec::from_iter(forbidden)))
        } else if !outside.is_empty() {
            Err(Refusal::OutOfReach(Vec::from_iter(outside)))
        } else if !refusing.is_empty() {
            Err(Refusal::Strict(refusing))
        } else {
            Ok(warnings)
        }
    }
}

/// The verdict for a caller who is neither strict nor limited.
///
/// # Errors
/// The request is forbidden.
pub fn plain_verdict(findings: &[Finding]) -> Result<Vec<Warning>, Refusal> {
    WarningPolicy::default().verdict(findings, &|_| true)
}
