//! The names of an application's variables.

use maud::{Markup, html};

use crate::Visit;
use crate::links::set_path;

/// Returns nothing if the set has no variables, or they cannot be read.
pub(super) async fn section(visit: &Visit, set: &str) -> Markup {
    let variables = visit.client.variables(set).await.unwrap_or_default();
    html! {
        @if !variables.is_empty() {
            section #variables {
                div.heading {
                    h2 { "Variables" }
                    @if visit.is_operator {
                        div.actions { a.button href={ (set_path(set)) "/variable" } { "Set a variable" } }
                    }
                }
                p { @for variable in &variables { code { (variable.name) } " " } }
                p.muted { "Values are never shown." }
            }
        }
    }
}
