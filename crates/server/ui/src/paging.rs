//! Divides long lists into pages, so that the size of a view does not depend on that of the cluster.

use maud::{Markup, html};
use serde::Deserialize;

use crate::links::with_query;

/// The query of a view that has pages and no filter.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Parameters {
    pub(crate) page: usize,
}

/// Returns the items of a page, counted from 1, and the links to its neighbors. `address` is that of the
/// first page.
pub(crate) fn page<'a, T>(
    items: &'a [T],
    size: usize,
    number: usize,
    address: &str,
) -> (&'a [T], Markup) {
    let last = items.len().div_ceil(size).max(1);
    let number = number.clamp(1, last);
    let (start, end) = ((number - 1) * size, items.len().min(number * size));
    let link = |number: usize| with_query(address, &[("page", &number.to_string())]);
    let navigation = html! {
        @if last > 1 {
            nav.pages aria-label="Pages" {
                @if number > 1 { a rel="prev" href=(link(number - 1)) { "Previous" } }
                span { (start + 1) " to " (end) " of " (items.len()) }
                @if number < last { a rel="next" href=(link(number + 1)) { "Next" } }
            }
        }
    };
    (&items[start..end], navigation)
}

/// Counts the items that a shortened list leaves out, with a link to the view that has them.
pub(crate) fn more(all: usize, shown: usize, address: Option<&str>) -> Markup {
    html! {
        @if all > shown { p.more { a href=[address] { "and " (all - shown) " more" } } }
    }
}

#[cfg(test)]
mod tests {
    use super::page;

    #[test]
    fn a_page_out_of_range_is_the_nearest_one() {
        let items = |number| page(&[1, 2, 3, 4, 5], 2, number, "/").0;
        assert_eq!(items(0), [1, 2]);
        assert_eq!(items(2), [3, 4]);
        assert_eq!(items(usize::MAX), [5]);
        assert!(page::<u8>(&[], 2, 7, "/").0.is_empty());
    }
}
