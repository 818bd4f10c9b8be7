//! How the texts about a cluster name its machines.

use model::text::names;

/// Returns what people call the machine with an ID.
pub type Naming<'a> = &'a dyn Fn(&str) -> String;

/// Names some machines, and counts the others.
pub fn list(ids: &[&str], name: Naming<'_>) -> String {
    let mut named: Vec<String> = ids.iter().map(|id| name(id)).collect();
    named.sort();
    names(&named.iter().map(String::as_str).collect::<Vec<_>>())
}
