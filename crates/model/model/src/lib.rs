//! The model of a cluster: its units and machines, and the records that describe them.
//!
//! | module | content |
//! |---|---|
//! | [`cluster`] | a snapshot of all records, kept up to date with [`RecordChange`]s |
//! | [`activity`] | what a unit is doing on a machine, and why it is not running |
//! | [`condition`] | what machines have checked, and what a unit needs on its machine |
//! | [`health`] | what the health check of a unit has found |
//! | [`unit`], [`machine`] | units and machines, as their records describe them |
//! | [`spec`] | what a unit file means for the cluster: its kind, dependencies and credentials |
//! | [`requirements`] | the `[X-Fleet]` section of unit files |
//! | [`credentials`] | the cluster's credentials that a unit file names |
//! | [`progress`] | how far a unit is in an operation, a rollout or a deployment |
//! | [`namespace`] | the prefix under which a directory runs once more |
//! | [`content`] | the contents of the files of units, named by their SHA-256 |
//! | [`files`] | the files that travel with a unit (`Files=`), and their manifest |
//! | [`quadlet`] | the names of Podman's Quadlets, and the versions of podman |
//! | [`limits`] | the greatest sizes and numbers that are allowed |
//! | [`change`] | the changes that a plan makes to the schedule |
//! | [`encoding`] | how the types of the model are stored in records |
//! | [`protocol`] | which releases of fleetd work in one cluster |
//! | [`deployment`] | the records of sets and their deployments |
//! | [`rollout`] | how a new version reaches the units of a service |
//! | [`operation`] | the records of `scale` and `rebalance` |
//! | [`order`] | requests to restart, reload or stop a unit |
//! | [`run`] | the runs of jobs, and the stamps of timers |
//! | [`refusal`] | why a machine may not run a unit, and what to do about it |
//! | [`event`] | what `fleetctl events` shows |
//! | [`fence`], [`handover`] | how units with `Fence=yes` and `MoveOrder=start-first` move |
//! | [`address`] | the addresses of units (`Address=`) |
//! | [`network`] | the cluster's private network |
//! | [`volume`] | the directories in which units keep data, and their records |
//! | [`endpoints`], [`names`] | where clients find the units that take requests |
//! | [`superseded`] | which connections end after a failover |
//! | [`text`], [`escape`] | phrases that the command line and the web UI share |
//!
//! The crate has no clock, no randomness and no I/O: time is an argument.

pub mod activity;
pub mod address;
pub mod boot_order;
pub mod ca_replacement;
pub mod change;
mod change_set;
mod claim_expiry;
mod clock;
pub mod cluster;
pub mod condition;
pub mod container;
pub mod content;
pub mod credentials;
pub mod deployment;
pub mod domain;
pub mod encoding;
mod ending;
pub mod endpoints;
mod enum_names;
pub mod escape;
pub mod event;
mod expanded;
pub mod failed_checks;
pub mod fence;
pub mod files;
pub mod glob;
pub mod graph;
pub mod handover;
pub mod health;
pub mod health_peers;
mod kind;
pub mod limits;
mod losses;
pub mod machine;
mod machine_id;
mod machine_states;
pub mod maintenance;
pub mod names;
pub mod namespace;
pub mod network;
pub mod operation;
pub mod order;
pub mod own_service;
mod pending_reason;
mod phase;
pub mod program_output;
pub mod progress;
pub mod protocol;
pub mod quadlet;
mod record_change;
pub mod refusal;
mod remedy;
pub mod requirements;
pub mod resources;
pub mod rollout;
pub mod routing;
pub mod run;
mod shared_map;
pub mod spec;
pub mod stand_in;
pub mod superseded;
pub mod text;
mod time_span;
mod too_old;
pub mod unit;
mod unknown_fields;
mod versions;
pub mod volume;

pub use activity::{ActiveState, Activity, Readiness, Status};
pub use change::{Change, EvictionReason};
pub use change_set::{ChangeSet, ChangedItem};
pub use claim_expiry::ClaimExpiry;
pub use cluster::Cluster;
pub use ending::Ending;
pub use enum_names::UnknownName;
pub use event::{Event, EventKind};
pub use expanded::expanded;
pub use health::{Health, HealthStatus};
pub use kind::Kind;
pub use losses::Losses;
pub use machine::{Cordon, LostMachine, Machine};
pub use machine_id::{MachineId, MachineIdError};
pub use machine_states::MachineStates;
pub use namespace::Namespace;
pub use order::{Order, OrderResult, Verb};
pub use pending_reason::{is_skipped, pending_reason};
pub use phase::Phase;
pub use progress::Progress;
pub use protocol::Protocols;
pub use record_change::{FileRecord, RecordChange, ScheduleHeader};
pub use refusal::Refusal;
pub use remedy::closest_machine;
pub use requirements::{Requirements, UpdateAction};
pub use resources::Resources;
pub use rollout::Rollout;
pub use shared_map::{SharedMap, SharedSet};
pub use spec::UnitSpec;
pub use time_span::{format_time_span, parse_time_span};
pub use too_old::TooOld;
pub use unit::{
    Assignment, DesiredState, FailedAttempt, MoveRequest, RanOn, Reschedule, Unit, UnitRecord,
    UnitState,
};
pub use unknown_fields::UnknownFields;
pub use versions::{MAX_EARLIER_VERSIONS, Version, Versions};
