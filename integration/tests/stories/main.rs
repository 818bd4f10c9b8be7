//! Stories: tests on real machines. They need root; `cargo xtask test` runs them.
//!
//! Most stories run on both kinds of store: see [`support::stories`].
#![allow(clippy::unwrap_used)]

mod activation;
mod addresses;
mod applications;
mod apply;
mod configuration;
mod conformance;
mod container_engine;
mod credentials;
mod duplicate_machine_id;
mod examples;
mod external_etcd;
mod failing_units;
mod fencing;
mod handover;
mod isolated_machines;
mod jobs;
mod journal;
mod lab;
mod leader_changes;
mod lost_machines;
mod lost_records;
mod lost_state;
mod machine_failures;
mod machine_names;
mod maintenance;
mod malformed_records;
mod migration;
mod monitoring;
mod new_addresses;
mod packages;
mod placement;
mod readiness;
mod recovery;
mod refusals;
mod releases;
mod replication;
mod restored_records;
mod rollouts;
mod setup_machine;
mod ssh;
mod ssh_tunnel;
mod store_access;
mod store_outages;
mod support;
mod system_faults;
mod systemd;
mod systemd_versions;
mod templates;
mod unit_lifecycle;
mod unit_syntax;
mod unit_types;
mod upgrades;
mod wrong_clock;
