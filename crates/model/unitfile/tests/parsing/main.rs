//! The parsers of unit names and unit files.
#![allow(clippy::unwrap_used)]

mod files;
mod names;
mod properties;
