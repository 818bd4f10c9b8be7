//! Builds the images of containers with `Project=`, on this computer or on a machine.
//!
//! | file | content |
//! |---|---|
//! | `request` | what `[X-Build]` asks for, with the values of arguments and secrets |
//! | `context` | the files that the engine gets, and those that it must not get |
//! | `engine` | runs podman or Docker |
//! | `assets` | adds the assets of the previous release to an image |
//! | `remote` | sends a request and its files to a machine |
//! | `on_machine` | what that machine's fleetctl does with them |

mod assets;
mod context;
mod engine;
pub(super) mod on_machine;
pub(super) mod remote;
mod request;

pub(super) use context::Context;
pub(super) use engine::Engine;
pub(crate) use request::SECTION;
pub(super) use request::{Location, Request};
