//! What the command line writes and asks: messages, status lines, tables and confirmations.
//!
//! People get names, colors and lines that change in place. Scripts get the same bytes in every
//! release. No text of the cluster can control the terminal.

pub mod color;
pub mod confirm;
pub mod format;
pub mod output;
pub mod table;
pub mod terminal_table;
pub mod warnings;
