//! The plans of a machine: scenarios, and what holds for random histories.
#![allow(clippy::unwrap_used)]

mod guard;
mod histories;
mod scenarios;
mod world;
