//! The objects of the API.
#![allow(clippy::unwrap_used)]

mod json;
