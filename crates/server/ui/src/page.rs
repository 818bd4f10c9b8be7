//! What the handler of a view returns.

use axum::Extension;
use axum::response::{IntoResponse, Response};
use maud::Markup;
use model::escape;

/// The entry of the navigation that a view belongs to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Section {
    Overview,
    Applications,
    Units,
    Machines,
    Domains,
    Volumes,
    Jobs,
    Operations,
    Events,
}

/// A view without the document around it.
#[derive(Clone)]
pub(crate) struct Page {
    pub(crate) section: Section,
    pub(crate) title: String,
    pub(crate) body: Markup,
    pub(crate) is_live: bool,
}

impl Page {
    /// Creates a view that follows the changes of the cluster.
    pub(crate) fn new(section: Section, title: impl Into<String>, body: Markup) -> Self {
        Page {
            section,
            title: title.into(),
            body,
            is_live: true,
        }
    }

    /// Keeps the view as it is: an operator confirms what they have read, and simulations are expensive.
    pub(crate) fn without_updates(self) -> Self {
        Page {
            is_live: false,
            ..self
        }
    }
}

/// `layout::render` adds the body.
impl IntoResponse for Page {
    fn into_response(self) -> Response {
        Extension(self).into_response()
    }
}

/// Returns the HTML with control characters made visible: some of them reverse the text that follows.
pub(crate) fn to_text(markup: &Markup) -> String {
    escape::text(&markup.0).into_owned()
}
