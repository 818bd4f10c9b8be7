//! The model from outside: `[X-Fleet]` sections and the JSON of the API.
#![allow(clippy::unwrap_used)]

mod api_json;
mod ca_replacement;
mod files;
mod health;
mod requirements;
