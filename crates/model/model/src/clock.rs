//! What fences and addresses assume about the clocks of machines.

/// How much faster than another a clock may run, in percent.
pub const MAX_CLOCK_DRIFT: u32 = 1;
