//! The HTTP API: fleet 1.0's `/fleet/v1`, byte for byte, and `/fleet/v2` with everything newer.
//!
//! `routes` has every route in one table. Handlers live in `v1` and `v2`, in files named after
//! their route; everything else is shared by them.

mod access;
mod alarm_sender;
mod ask_machines;
mod author;
mod clock;
mod context;
mod credentials;
mod error;
mod health;
mod jobs;
mod journal;
mod json;
mod judge;
mod machine_addresses;
pub mod metrics;
mod old_clients;
mod on_demand;
mod page_cache;
mod page_token;
mod query;
mod reach;
mod request;
mod request_limits;
mod response;
mod router;
mod routes;
mod rules;
mod selection;
mod server;
mod snapshot;
mod store_logins;
mod uninterrupted;
mod unread_body;
mod v1;
mod v2;
mod web_page;
mod worker;
mod write_units;

pub use context::{Api, EtcdProblems};
pub use credentials::Credentials;
pub use server::Listener;
pub use v2::cluster::local_status::can_lose_machine;
