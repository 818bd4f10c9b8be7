//! `/metrics`, with any method: counters and gauges in the text format of Prometheus.
//!
//! The page is built for each request: from the counters that the components keep, the control groups
//! of the units and, on the leader, the records.

mod cluster;
pub(crate) mod handler;
mod page;
mod requests;
mod sets;
mod volumes;

pub use page::Page;
pub(crate) use requests::RequestMetrics;
