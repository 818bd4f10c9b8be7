//! The views. Each handler reads from the API, then renders without further I/O.

pub(crate) mod domains;
pub(crate) mod events;
pub(crate) mod home;
pub(crate) mod jobs;
pub(crate) mod journal;
pub(crate) mod load;
mod lookup;
pub(crate) mod machine;
pub(crate) mod machines;
pub(crate) mod operations;
pub(crate) mod rollouts;
pub(crate) mod set;
pub(crate) mod sets;
pub(crate) mod store;
pub(crate) mod unit;
pub(crate) mod units;
pub(crate) mod volumes;
