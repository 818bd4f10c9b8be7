//! Certificates in files and in TLS handshakes.
#![allow(clippy::unwrap_used)]

mod files;
mod handshake;
