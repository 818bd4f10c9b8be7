//! Tests of fleetd from outside: its command line, configuration and API, and clusters of daemons.
#![allow(clippy::unwrap_used)]

mod api;
mod ca_replacement;
mod check;
mod cli;
mod cluster;
mod cluster_port;
mod config;
mod contents;
mod earlier_releases;
mod embedded_store;
mod events;
mod fenced_units;
mod fleetctl_1_0;
mod fuzz;
mod handover;
mod http;
mod journal;
mod limits;
mod metrics;
mod reads;
mod rollouts;
mod scenario;
mod simulate;
mod sticky_units;
mod store_logins;
mod test_cluster;
mod test_member;
mod timeouts;
mod watch;
