//! A page of metrics, which is built for one request.

use prometheus::core::Collector;
use prometheus::process_collector::ProcessCollector;
use prometheus::{Counter, CounterVec, Encoder, Gauge, GaugeVec, Opts, Registry, TextEncoder};

/// The page's `Content-Type`.
pub(crate) const CONTENT_TYPE: &str = prometheus::TEXT_FORMAT;

/// Collects metrics and prints them in the order of their names.
pub struct Page(Registry);

impl Page {
    /// Creates a page with the metrics of the process: memory, processor time, open files.
    pub(crate) fn new() -> Self {
        let page = Page(Registry::new());
        page.add(Ok(ProcessCollector::for_self()));
        page
    }

    /// Adds a counter.
    pub fn counter(&self, name: &str, help: &str, value: f64) {
        self.add(Counter::new(name, help).inspect(|counter| counter.inc_by(value)));
    }

    /// Adds a gauge.
    pub fn gauge(&self, name: &str, help: &str, value: f64) {
        self.add(Gauge::new(name, help).inspect(|gauge| gauge.set(value)));
    }

    /// Adds a counter for each row of label values. The metric is omitted if there are none.
    pub fn counters<const N: usize>(
        &self,
        name: &str,
        help: &str,
        labels: &[&str; N],
        rows: impl IntoIterator<Item = ([impl AsRef<str>; N], f64)>,
    ) {
        let metric = CounterVec::new(Opts::new(name, help), labels);
        self.add(metric.inspect(|metric| {
            for (label_values, value) in rows {
                let label_values = label_values.each_ref().map(AsRef::as_ref);
                metric.with_label_values(&label_values).inc_by(value);
            }
        }));
    }

    /// Adds a gauge for each row of label values. The metric is omitted if there are none.
    pub fn gauges<const N: usize>(
        &self,
        name: &str,
        help: &str,
        labels: &[&str; N],
        rows: impl IntoIterator<Item = ([impl AsRef<str>; N], f64)>,
    ) {
        let metric = GaugeVec::new(Opts::new(name, help), labels);
        self.add(metric.inspect(|metric| {
            for (label_values, value) in rows {
                let label_values = label_values.each_ref().map(AsRef::as_ref);
                metric.with_label_values(&label_values).set(value);
            }
        }));
    }

    fn add<C: Collector + 'static>(&self, metric: prometheus::Result<C>) {
        let added = metric.and_then(|metric| self.0.register(Box::new(metric)));
        if let Err(error) = added {
            tracing::error!(%error, "adding a metric failed");
        }
    }

    /// Encodes the page in the text format.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut text = Vec::new();
        if let Err(error) = TextEncoder::new().encode(&self.0.gather(), &mut text) {
            tracing::error!(%error, "encoding the metrics failed");
        }
        text
    }
}
