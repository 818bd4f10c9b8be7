//! The objects of the HTTP API, which fleetd serves and its clients read.
//!
//! [`v1`] is the API of fleet 1.0, and [`v2`] has the requests that Flotilla adds. The crate has no
//! clock, no randomness and no I/O.

pub mod v1;
pub mod v2;
pub mod warning;
