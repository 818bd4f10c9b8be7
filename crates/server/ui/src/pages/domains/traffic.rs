//! Graphs of the requests that the fronts have counted.

use std::collections::BTreeMap;

use api_types::v2::{DomainStatus, RequestCounts, Sample, Traffic};
use client::Client;
use maud::{Markup, html};

use crate::graph::{self, Graph, Line};

/// How many domains of a view get graphs.
const DRAWN: usize = 10;
const MINUTE: u64 = 60;

/// Draws the requests of the first domains. Returns nothing if none of them has had any.
pub(in crate::pages) async fn graphs(
    client: &Client,
    domains: &[DomainStatus],
    now: u64,
) -> Markup {
    let urls = Vec::from_iter(domains.iter().take(DRAWN).map(|it| it.url.as_str()));
    if urls.is_empty() {
        return html! {};
    }
    let front = client.front_with_traffic(&urls).await.unwrap_or_default();
    let counted = front
        .domains
        .iter()
        .filter_map(|it| Some((&it.url, it.traffic.as_ref()?)));
    let counted = Vec::from_iter(counted.filter(|(_, traffic)| !traffic.history.is_empty()));
    html! {
        @if !counted.is_empty() {
            section #traffic {
                h2 { "Requests a minute" }
                @for (url, traffic) in counted {
                    h3 { (url) }
                    (graph::draw(&figures(traffic, now), &[], now))
                }
                @if !front.uncounted.is_empty() { p.muted { "Fronts that are missing from the counts: " (front.uncounted.len()) } }
                @if domains.len() > DRAWN { p.muted { "The page of each application has the graphs of its domains." } }
            }
        }
    }
}

fn figures(traffic: &Traffic, now: u64) -> [Graph; 3] {
    let minutes = minutes(&traffic.history, now);
    let graph = |title: &str, select: fn(&RequestCounts) -> u64| Graph {
        title: title.to_owned(),
        current: format!("{} in the last hour", select(&traffic.last_hour)),
        lines: vec![Line {
            name: title.to_owned(),
            samples: Vec::from_iter(minutes.iter().map(|(&time, counts)| Sample {
                time,
                value: select(counts),
            })),
            current: None,
        }],
        // one scale shows which share of the requests has failed
        top: minutes
            .values()
            .map(|it| it.requests)
            .max()
            .unwrap_or_default(),
        format: |count| count.to_string(),
    };
    [
        graph("All requests", |it| it.requests),
        graph("Server errors", |it| it.server_errors),
        graph("Slower than a second", |it| it.slow),
    ]
}

/// Adds the minutes without requests, from the first sample until now.
fn minutes(history: &[Sample<RequestCounts>], now: u64) -> BTreeMap<u64, RequestCounts> {
    let first = history.first().map_or(now, |it| it.time);
    let last = now.min(first.saturating_add(240 * MINUTE));
    let idle = (first..=last)
        .step_by(MINUTE as usize)
        .map(|time| (time, RequestCounts::default()));
    idle.chain(history.iter().map(|it| (it.time, it.value)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minute_without_requests_is_drawn_as_zero() {
        let value = RequestCounts {
            requests: 5,
            server_errors: 2,
            slow: 0,
        };
        let history = [60, 180].map(|time| Sample { time, value }).into();
        let [_, errors, _] = figures(
            &Traffic {
                last_hour: value,
                history,
            },
            250,
        );
        let drawn = Vec::from_iter(errors.lines[0].samples.iter().map(|it| it.value));
        assert_eq!((drawn, errors.top), (vec![2, 0, 2, 0], 5));
    }
}
