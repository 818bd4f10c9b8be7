//! Tests of the program `fleetctl`, against servers in this process.
#![allow(clippy::unwrap_used)]

mod cluster;
mod support;
mod tls;
mod transcripts;
