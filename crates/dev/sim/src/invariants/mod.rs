//! What must hold at every moment, whatever faults are active.
//!
//! Each file has one invariant. A check returns the description of a violation, if there is one.

mod acknowledged_writes;
mod last_ready;
mod mass_failure;
mod removed_units;
mod rising_tokens;
mod single_copy;
mod undisturbed_units;

pub(crate) use acknowledged_writes::AcknowledgedWrites;
pub(crate) use last_ready::LastReady;
pub(crate) use mass_failure::RetainedUnits;
pub(crate) use removed_units::find_remains;
pub(crate) use rising_tokens::RisingTokens;
pub(crate) use single_copy::overlapping_invocations;
pub(crate) use undisturbed_units::{QUIET_PERIOD, UndisturbedUnits};
