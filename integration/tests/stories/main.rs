//! Stories: tests on real machines. They need root; `cargo xtask test` runs them.
//!
//! Only `cargo xtask test --all` runs the tests in modules named `long`. Most stories exist for both
//! kinds of store: see [`support::stories`].
#![allow(clippy::unwrap_used)]

mod activation;
mod addresses;
mod applications;
mod apply;
mod busy_sockets;
mod configuration;
mod conformance;
mod container_engine;
mod credentials;
mod duplicate_machine_id;
mod eventually;
mod examples;
mod external_etcd;
mod failing_units;
mod failover_examples;
mod failure_detection;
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
mod power_fencing;
mod provisioning;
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
mod timers;
mod unit_lifecycle;
mod unit_syntax;
mod unit_types;
mod unmet_needs;
mod upgrades;
mod web_page;
mod wrong_clock;
