//! The versions of a unit: who has changed what, and when.

use api_types::v2::UnitVersion;
use client::Client;
use futures_util::future::join_all;
use maud::{Markup, html};
use model::text::names;

use crate::diff::{Change, submission, text};
use crate::widgets::{Health, excerpt};

/// Lists versions, the latest first, each with its difference from the one before.
pub(super) async fn list(client: &Client, versions: &[UnitVersion], now: u64) -> Markup {
    let changes = versions
        .windows(2)
        .map(|it| Change::read(client, &it[1], &it[0]));
    let changes = join_all(changes).await;
    html! {
        @for (index, this) in versions.iter().enumerate() {
            @let change = changes.get(index);
            details open[index == 0 && change.is_some()] {
                summary {
                    @if !this.message.is_empty() { b { (excerpt(&this.message)) } " " }
                    (submission(this, now))
                    @if index == 0 { " " (Health::Idle.badge("current")) }
                    @if let Some(change) = change.filter(|it| !it.others.is_empty()) {
                        span.closed.muted { (names(&Vec::from_iter(change.others.iter().map(String::as_str)))) }
                    }
                }
                @match change {
                    Some(change) => (change),
                    None => pre { (text(this)) },
                }
            }
        }
    }
}
