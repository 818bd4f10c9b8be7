//! Tests of one machine's agent with a fake systemd, an in-memory store and a simulated clock.
#![allow(clippy::unwrap_used)]

mod addresses;
mod adoption;
mod credentials;
mod endings;
mod fencing;
mod files;
mod handover;
mod health;
mod isolation;
mod lost_connection;
mod names;
mod orphans;
mod own_units;
mod ports;
mod publishing;
mod restarts;
mod running_jobs;
mod starts;
mod templates;
mod test_machine;
mod unit_files;
mod units;
