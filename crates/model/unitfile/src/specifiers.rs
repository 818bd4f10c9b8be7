//! The specifiers that fleet expands in the `[X-Fleet]` section.

use crate::UnitName;

/// Replaces `%n`, `%N`, `%p` and `%i`, in this order, with the parts of a unit name.
pub fn expand_specifiers(text: &str, name: &UnitName) -> String {
    text.replace("%n", name.as_str())
        .replace("%N", name.stem())
        .replace("%p", name.prefix())
        .replace("%i", name.instance().unwrap_or(""))
}
