//! The name server from outside: the zone of a cluster, its replies, and forwarding on loopback.
#![allow(clippy::unwrap_used)]

mod cluster;
mod forwarding;
mod replies;
mod views;
mod zone;
