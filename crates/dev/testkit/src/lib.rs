//! What the tests of several crates share.
//!
//! | item | purpose |
//! |---|---|
//! | [`Rng`] | random numbers that a seed repeats |
//! | [`determinism`] | the same for the product's own random numbers, and simulated clocks |
//! | [`fuzz`] | nearly valid inputs, with limits on time and memory |
//! | [`host`] | skips a test that lacks root or a program |
//! | [`in_own_process`] | a process for one test, which can then measure it |
//! | [`scenario`] | tests as text files with their expected output |
#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

pub mod determinism;
pub mod fuzz;
pub mod host;
mod own_process;
mod rng;
pub mod scenario;

pub use own_process::in_own_process;
pub use rng::Rng;

/// Returns the number in an environment variable, such as a seed. Panics if it is no number.
pub fn env_number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().expect(variable))
}
