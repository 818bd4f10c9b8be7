//! Narrows a list to one namespace.

use std::collections::BTreeSet;

use maud::{Markup, html};
use model::Namespace;

use crate::links::with_query;

/// Whether a list with this value of `namespace=` has a name. An empty value selects all names.
pub(crate) fn contains(selected: &str, name: &str) -> bool {
    selected.is_empty() || Namespace::of_name(name).is_some_and(|it| it.to_string() == selected)
}

/// The links to a view for each namespace among the names; nothing if there is none.
pub(crate) fn tabs<'a>(path: &str, names: impl Iterator<Item = &'a str>, selected: &str) -> Markup {
    let namespaces = BTreeSet::from_iter(names.filter_map(Namespace::of_name));
    html! {
        @if !namespaces.is_empty() {
            nav.tabs aria-label="Namespaces" {
                a href=(path) aria-current=[selected.is_empty().then_some("true")] { "All namespaces" }
                @for name in namespaces.iter().map(Namespace::to_string) {
                    a href=(with_query(path, &[("namespace", &name)])) aria-current=[(name == selected).then_some("true")] { (name) }
                }
            }
        }
    }
}
