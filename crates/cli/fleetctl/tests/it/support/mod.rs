//! A simulated cluster behind a unix socket, and a player for transcripts.

pub(crate) mod cluster;
pub(crate) mod server;
pub(crate) mod transcript;
