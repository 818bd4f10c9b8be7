//! The journals of several machines as one stream, ordered by time.
//!
//! Each machine reads its own journal with journalctl. The fleetd that a client asks merges them.
//! Entries stay the lines of JSON that journalctl prints. Nothing is collected: a slow client slows
//! down the journalctl of every machine.
//!
//! | file | content |
//! |---|---|
//! | `access` | leaves out the entries of the machine's own units |
//! | `item` | what a journal has next, and how it is written as a line |
//! | `lines` | splits a stream of bytes into lines of limited length |
//! | `local` | the journal of this machine |
//! | `machine` | the journal of any machine; continues after an interruption |
//! | `merge` | several journals as one |
//! | `readers` | limits the processes that read this machine's journal |

mod access;
mod item;
mod lines;
mod local;
mod machine;
mod merge;
mod readers;

pub(crate) use machine::{CLIENT_HEADER, Location, MachineJournal};
pub(crate) use merge::{Merge, Source};
