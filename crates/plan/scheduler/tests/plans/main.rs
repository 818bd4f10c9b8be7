//! The scheduler's decisions for written and for random clusters.
#![allow(clippy::unwrap_used)]

mod cluster;
mod dead_ends;
mod fuzz;
mod histories;
mod many;
mod properties;
mod scenarios;
mod superseded;
mod support;
