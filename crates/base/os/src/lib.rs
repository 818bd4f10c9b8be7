//! What all crates need of the operating system.

pub mod file;
#[cfg(target_os = "linux")]
pub mod file_watch;
pub mod pace;
pub mod parsed_file;
pub mod program;
pub mod readable;
pub mod state_file;
pub mod task;
pub mod time;
