//! Reads the values of the `[X-Fleet]` section in the forms that its options take.

use unitfile::{UnitFile, UnitName, expand_specifiers};

use super::SECTION;

/// The weight of a preference that does not state one.
pub const DEFAULT_WEIGHT: i32 = 50;

/// The `[X-Fleet]` section of a unit file.
pub(super) struct Section<'a> {
    pub(super) file: &'a UnitFile,
    /// The name that specifiers refer to. Without it, as for a template, they are left unexpanded.
    pub(super) unit: Option<&'a UnitName>,
}

impl Section<'_> {
    /// The items of all lines of the first option, then those of the next.
    ///
    /// This is the form of fleet 1.0's options: a quoted line is a list, any other a single item.
    pub(super) fn items(&self, options: &[&str]) -> Vec<String> {
        let lines = options
            .iter()
            .flat_map(|option| self.file.values(SECTION, option));
        lines
            .flat_map(quoted_list)
            .map(|item| self.expand(&item))
            .collect()
    }

    /// The values of all lines of an option, without quoting: the form of the options that fleet
    /// 1.0 does not have.
    pub(super) fn values<'s>(&'s self, option: &'s str) -> impl Iterator<Item = String> + 's {
        let lines = self.file.values(SECTION, option);
        lines.map(|line| self.expand(line.trim()))
    }

    /// The value of the last line of an option.
    pub(super) fn last_value(&self, option: &str) -> Option<String> {
        self.values(option).last()
    }

    /// The values of all lines of an option, each with its weight.
    pub(super) fn weighted_values<'s>(
        &'s self,
        option: &'s str,
    ) -> impl Iterator<Item = (i32, String)> + 's {
        self.values(option).map(|value| {
            let (weight, text) = split_weight(&value);
            (weight, text.to_owned())
        })
    }

    /// Whether the last line of a boolean option enables it.
    pub(super) fn is_enabled(&self, option: &str) -> bool {
        let last = self.items(&[option]).pop();
        last.is_some_and(|value| is_true(&value))
    }

    pub(super) fn expand(&self, text: &str) -> String {
        match self.unit {
            Some(unit) => expand_specifiers(text, unit),
            None => text.to_owned(),
        }
    }
}

/// Splits a value that starts and ends with `"` at the spaces outside of quotes, and removes the
/// quotes. There are no escapes. Any other value is a single item.
pub(super) fn quoted_list(value: &str) -> Vec<String> {
    if !(value.starts_with('"') && value.ends_with('"')) {
        return vec![value.to_owned()];
    }
    let mut items = Vec::new();
    let mut item = String::new();
    let mut in_quotes = false;
    for c in value.chars() {
        match c {
            '"' => in_quotes = !in_quotes,
            ' ' if !in_quotes => items.push(std::mem::take(&mut item)),
            c => item.push(c),
        }
    }
    items.push(item);
    items
}

/// Splits `key=value`. None if there are several `=` or a side is empty.
pub(super) fn split_key_value(item: &str) -> Option<(&str, &str)> {
    let (key, value) = item.split_once('=')?;
    let is_valid = !key.is_empty() && !value.is_empty() && !value.contains('=');
    is_valid.then_some((key, value))
}

/// Splits the weight from a value such as `80 zone=a`. A value without a weight has the default.
pub(super) fn split_weight(value: &str) -> (i32, &str) {
    let weighted = value.split_once(char::is_whitespace);
    weighted
        .and_then(|(weight, text)| Some((weight.parse().ok()?, text.trim())))
        .unwrap_or((DEFAULT_WEIGHT, value))
}

/// Whether a boolean is true: what systemd.syntax(7) lists, and `t`, which fleet 1.0 accepts too.
///
/// `y` is not among them: fleet 1.0 reads it as false.
pub(super) fn is_true(value: &str) -> bool {
    matches!(
        value.to_lowercase().as_str(),
        "true" | "yes" | "1" | "on" | "t"
    )
}

pub(super) fn is_false(value: &str) -> bool {
    matches!(
        value.to_lowercase().as_str(),
        "false" | "no" | "0" | "off" | "f"
    )
}
