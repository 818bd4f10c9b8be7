//! Requirements and preferences about the metadata of a machine.

use std::collections::{BTreeMap, BTreeSet};

use super::Expression;

/// Requirements and preferences about the metadata of a machine.
///
/// They do not depend on other units, so the scheduler evaluates equal selectors only once.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct MachineSelector {
    /// `MachineMetadata=`: the accepted values of each key.
    pub metadata: BTreeMap<String, BTreeSet<String>>,
    /// `Constraint=`: expressions that must all hold.
    pub constraints: Vec<Expression>,
    /// `Prefer=` and `Avoid=`: expressions with the cost of a machine for which they hold. The cost
    /// of a preferred machine is negative.
    pub preferences: Vec<(i32, Expression)>,
    /// `Spread=`: keys over whose values the instances of a template are spread, with weights.
    pub spread: Vec<(i32, String)>,
}

impl MachineSelector {
    /// Whether a machine with this metadata meets all requirements.
    pub fn matches(&self, metadata: &BTreeMap<String, String>) -> bool {
        self.missing_metadata(metadata).next().is_none()
            && self.unmet_constraints(metadata).next().is_none()
    }

    /// The requirements of `MachineMetadata=` that this metadata does not meet, each in the form
    /// `key=value|value`.
    pub fn missing_metadata<'a>(
        &'a self,
        metadata: &'a BTreeMap<String, String>,
    ) -> impl Iterator<Item = String> + 'a {
        let unmet = self.metadata.iter().filter(move |(key, accepted)| {
            let value = metadata.get(*key);
            !value.is_some_and(|value| accepted.contains(value))
        });
        unmet.map(|(key, accepted)| {
            let accepted: Vec<&str> = accepted.iter().map(String::as_str).collect();
            format!("{key}={}", accepted.join("|"))
        })
    }

    /// The expressions of `Constraint=` that do not hold for this metadata.
    pub fn unmet_constraints<'a>(
        &'a self,
        metadata: &'a BTreeMap<String, String>,
    ) -> impl Iterator<Item = &'a Expression> + 'a {
        let constraints = self.constraints.iter();
        constraints.filter(|expression| !expression.matches(metadata))
    }

    /// The cost of a machine with this metadata: the sum over all preferences that apply to it.
    pub fn preference_cost(&self, metadata: &BTreeMap<String, String>) -> i32 {
        self.preferences
            .iter()
            .filter(|(_, expression)| expression.matches(metadata))
            .map(|(cost, _)| cost)
            .sum()
    }

    /// The values of the `Spread=` keys in this metadata. A missing key has an empty value.
    pub fn spread_values(&self, metadata: &BTreeMap<String, String>) -> Vec<String> {
        let value = |key| metadata.get(key).cloned().unwrap_or_default();
        self.spread.iter().map(|(_, key)| value(key)).collect()
    }
}
