//! Runs the units that the cluster's schedule assigns to this machine.
//!
//! [`Agent::run`] compares the schedule with the units that are there ([`lifecycle`] defines the
//! steps between the two), changes unit files and systemd jobs accordingly, and publishes the state
//! of every unit. A new agent first adopts the units that an earlier one has left, and does not
//! touch those that run as they should. [`Agent::leave`] stops all units when the machine leaves
//! the cluster.
//!
//! [`Agent`] holds the parts. Only its entry points (`run`), the reconciler and `FileBatch::apply`
//! see it; every other module gets the parts that it needs.
//!
//! | module | |
//! |---|---|
//! | [`lifecycle`] | phases of a unit, and the steps from the actual to the desired state |
//! | `reconciler` | the loop: observes, derives steps, starts them, handles their results |
//! | `unit` | what is known about one unit |
//! | `file_batch`, `jobs` | the steps: unit files, start and stop jobs |
//! | `start_gate` | units that must not start yet |
//! | `fence` | claims and the lease timer of fenced units |
//! | `addresses` | claims of addresses, which systemd adds and removes (`Address=`) |
//! | `runs` | the runs of jobs and the stamps of timers, which outlive the machine |
//! | `templates` | templates that systemd instantiates |
//! | `own_units` | units that the machine has of its own, and that fleetd leaves alone |
//! | `unit_files` | files on disk, and fleetd's notes about them |
//! | `liveness` | whether the reconciler still works, for systemd's watchdog |
//! | `credentials` | the values that units read at their start |
//! | `last_schedule`, `isolation` | units that start although the cluster is out of reach |
//! | `leave` | the order in which units stop when the machine leaves |
//! | `publisher` | unit states and events on their way to etcd |

mod addresses;
mod agent;
mod counters;
mod credentials;
mod event_queue;
mod failure;
mod fence;
mod file_batch;
mod handover;
mod isolation;
mod jobs;
mod last_schedule;
mod leave;
pub mod lifecycle;
mod liveness;
mod own_units;
mod publisher;
mod reconciler;
mod revision_file;
mod run;
mod runs;
mod start_gate;
mod task_result;
mod templates;
mod unit;
mod unit_files;

pub use agent::{Agent, AgentError};
pub use counters::Counters;
pub use credentials::{CredentialResult, CredentialSource};
pub use leave::LeaveLimits;
pub use own_units::OwnUnits;
pub use unit_files::{Directories, FileError, UnitHistory};
