//! What all crates need of the operating system.

pub mod file;
#[cfg(target_os = "linux")]
pub mod file_watch;
pub mod own_service;
pub mod program;
pub mod readable;
pub mod time;
