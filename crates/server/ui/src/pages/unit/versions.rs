//! The versions of a unit: who has changed what, and when.

use api_types::v2::UnitVersion;
use maud::{Markup, html};

use crate::diff::{difference, submission, text};
use crate::widgets::Health;

/// Lists versions, the latest first, each with its difference from the one before.
pub(super) fn list(versions: &[UnitVersion], now: u64) -> Markup {
    html! {
        @for (index, this) in versions.iter().enumerate() {
            details open[index == 0 && versions.len() > 1] {
                summary {
                    (submission(this, now))
                    @if index == 0 { " " (Health::Idle.badge("current")) }
                }
                @match versions.get(index + 1) {
                    Some(previous) => (difference(previous, this)),
                    None => pre { (text(this)) },
                }
            }
        }
    }
}
