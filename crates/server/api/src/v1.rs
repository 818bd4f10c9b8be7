//! Handlers of fleet 1.0's API, `/fleet/v1`. Requests and responses are the same, byte for byte.

pub(super) mod convert;
pub(super) mod discovery;
pub(super) mod machines;
pub(super) mod state;
pub(super) mod units;
