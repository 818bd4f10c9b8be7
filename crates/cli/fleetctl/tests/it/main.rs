//! Tests of the program `fleetctl`, against servers in this process.
#![allow(clippy::disallowed_methods, clippy::unwrap_used)]

mod cluster;
mod named_cluster;
mod support;
mod tls;
mod transcripts;
