//! The addresses of views.

use maud::{Markup, html};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// Leaves the usual names of units readable.
const ENCODED: AsciiSet = NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'@');

pub(crate) fn unit_path(name: &str) -> String {
    format!("/units/{}", utf8_percent_encode(name, &ENCODED))
}

pub(crate) fn set_path(name: &str) -> String {
    format!("/sets/{}", utf8_percent_encode(name, &ENCODED))
}

/// The name of a set as a link to its view.
pub(crate) fn set_link(name: &str) -> Markup {
    html! { a href=(set_path(name)) { (name) } }
}

pub(crate) fn machine_path(id: &str) -> String {
    format!("/machines/{}", utf8_percent_encode(id, &ENCODED))
}

/// Adds the parameters that are not empty to a path.
pub(crate) fn with_query(path: &str, parameters: &[(&str, &str)]) -> String {
    let mut address = path.to_owned();
    for (name, value) in parameters.iter().filter(|(_, value)| !value.is_empty()) {
        let separator = if address.contains('?') { '&' } else { '?' };
        address += &format!("{separator}{name}={}", utf8_percent_encode(value, &ENCODED));
    }
    address
}

/// The name of a unit as a link to its view.
pub(crate) fn unit_link(name: &str) -> Markup {
    html! { a href=(unit_path(name)) { (name) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_leave_their_place_in_an_address() {
        assert_eq!(
            unit_path(r"srv-a\x2db@1.mount"),
            "/units/srv-a%5Cx2db@1.mount"
        );
        assert_eq!(machine_path("../x?y"), "/machines/..%2Fx%3Fy");
        let query = [("q", "a&b=#"), ("state", ""), ("page", "2")];
        assert_eq!(with_query("/units", &query), "/units?q=a%26b%3D%23&page=2");
    }
}
