//! What all crates need of the operating system.

pub mod program;
