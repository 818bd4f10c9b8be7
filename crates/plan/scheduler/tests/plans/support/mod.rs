//! The events of scenarios, and random clusters.

pub(crate) mod events;
pub(crate) mod random;
