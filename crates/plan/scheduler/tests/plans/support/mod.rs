//! Clusters that tests describe in lines of text, and random ones.

pub(crate) mod cluster;
pub(crate) mod deployments;
pub(crate) mod events;
pub(crate) mod maintenance;
pub(crate) mod random;
pub(crate) mod rollouts;
