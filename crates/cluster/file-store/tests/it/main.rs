//! Tests of the plans and of the store. `crates/server/fleetd/tests/it/contents.rs` tests whole daemons.
#![allow(clippy::unwrap_used)]

mod plan;
mod store;
