//! Small graphs of the last hours, as SVG.

use std::fmt::Write;

use api_types::v2::Sample;
use maud::{Markup, html};
use model::format_time_span;

use crate::widgets::{shortened, time};

const WIDTH: f64 = 240.0;
const HEIGHT: f64 = 60.0;
/// The periods that a graph can span, in seconds. It takes the shortest one that has all samples.
const SPANS: [u64; 4] = [900, 3600, 7200, 14_400];
/// Seconds between two samples from which the line is interrupted.
const GAP: u64 = 150;
/// How many of the latest marks are named below the graphs.
const NAMED_MARKS: usize = 3;

/// One figure over time.
pub(crate) struct Graph {
    pub(crate) title: String,
    /// The figure now.
    pub(crate) current: String,
    pub(crate) lines: Vec<Line>,
    /// The value at the upper edge, unless a sample is higher.
    pub(crate) top: u64,
    pub(crate) format: fn(u64) -> String,
}

/// The samples of one machine, disk or unit, oldest first.
pub(crate) struct Line {
    pub(crate) name: String,
    pub(crate) samples: Vec<Sample<u64>>,
    /// The value now. `None` if the machine does not measure it.
    pub(crate) current: Option<u64>,
}

/// A change that may explain a graph.
pub(crate) struct Mark {
    /// In seconds since the Unix epoch.
    pub(crate) time: u64,
    pub(crate) text: String,
}

/// The period that all graphs of a view share.
#[derive(Clone, Copy)]
struct Period {
    start: u64,
    seconds: u64,
}

impl Period {
    fn x(self, time: u64) -> f64 {
        (time.saturating_sub(self.start) as f64 / self.seconds as f64).min(1.0) * WIDTH
    }
}

/// Draws the graphs that have values, with the marks in each.
pub(crate) fn draw(graphs: &[Graph], marks: &[Mark], now: u64) -> Markup {
    let lines = graphs.iter().flat_map(|graph| &graph.lines);
    let first = lines.filter_map(|line| Some(line.samples.first()?.time));
    let age = now.saturating_sub(first.min().unwrap_or(now));
    let seconds = SPANS.into_iter().find(|span| age <= *span);
    let seconds = seconds.unwrap_or(SPANS[SPANS.len() - 1]);
    let start = now.saturating_sub(seconds);
    let mut marks = Vec::from_iter(marks.iter().filter(|mark| mark.time >= start));
    marks.sort_by_key(|mark| mark.time);
    html! {
        div.graphs {
            @for graph in graphs { (graph.draw(Period { start, seconds }, &marks)) }
        }
        ul.marks {
            @for mark in marks.iter().rev().take(NAMED_MARKS) { li { (time(mark.time.saturating_mul(1000))) " " (shortened(&mark.text, 100)) } }
        }
    }
}

impl Graph {
    fn draw(&self, period: Period, marks: &[&Mark]) -> Markup {
        let samples = self.lines.iter().flat_map(|line| line.within(period));
        let Some(peak) = samples.map(|it| it.value).max() else {
            return html! {};
        };
        let top = self.top.max(peak).max(1);
        html! {
            figure {
                figcaption { span.muted { (self.title) } b { (self.current) } }
                div.scale { span { ((self.format)(top)) } span { "0" } }
                svg viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } preserveAspectRatio="none" aria-hidden="true" {
                    @for mark in marks {
                        path.mark d=(format!("M{:.1} 0V{HEIGHT}", period.x(mark.time))) { title { (shortened(&mark.text, 100)) } }
                    }
                    @for line in &self.lines { path d=(line.path(period, top)) { title { (line.name) } } }
                }
                p { span { "last " (format_time_span(period.seconds)) } span { "peak " ((self.format)(peak)) } }
            }
        }
    }
}

impl Line {
    /// The samples of a period, and the current value at its end.
    fn within(&self, period: Period) -> impl Iterator<Item = Sample<u64>> {
        let time = period.start + period.seconds;
        let current = self.current.map(|value| Sample { time, value });
        let samples = self.samples.iter().copied().chain(current);
        samples.filter(move |it| it.time >= period.start)
    }

    /// The line in the syntax of SVG. A sample without neighbors becomes a dot.
    fn path(&self, period: Period, top: u64) -> String {
        let mut path = String::new();
        let mut previous = None;
        for sample in self.within(period) {
            let y = HEIGHT * (1.0 - sample.value as f64 / top as f64);
            let point = format!("{:.1} {y:.1}", period.x(sample.time));
            let earlier = previous.replace(sample.time);
            let _ = match earlier.filter(|time| sample.time.abs_diff(*time) < GAP) {
                Some(_) => write!(path, "L{point}"),
                None => write!(path, "M{point}h0"),
            };
        }
        path
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_interrupted_where_samples_are_missing() {
        let samples = [(940, 9), (1000, 0), (1060, 10), (1600, 5)];
        let line = Line {
            name: String::new(),
            samples: samples.map(|(time, value)| Sample { time, value }).into(),
            current: Some(5),
        };
        let period = Period {
            start: 1000,
            seconds: 1200,
        };
        assert_eq!(
            line.path(period, 10),
            "M0.0 60.0h0L12.0 0.0M120.0 30.0h0M240.0 30.0h0"
        );
    }
}
