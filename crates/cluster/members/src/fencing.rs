//! Switches lost machines off (`fence_command=`), so that units with `Fence=yes` need not wait until
//! those machines must have stopped them.
//!
//! | file | content |
//! |---|---|
//! | `candidates` | which machines are to be switched off |
//! | `fencer` | the loop on each machine that has a fence agent |
//! | `agent` | runs the fence agent |
//! | `parameters` | the file that tells the agent how to reach a machine's power switch |
//! | `error` | why the agent has not done its work |

mod agent;
mod candidates;
mod error;
mod fencer;
mod parameters;

pub use agent::{FenceAgent, Power};
pub use error::FenceError;
pub use fencer::Fencer;
