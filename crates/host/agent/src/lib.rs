//! Runs the units that the cluster's schedule assigns to this machine.
//!
//! The crate `agent-plan` decides. This crate observes systemd, the disk and the cluster's records,
//! carries out the plans, and publishes the state of every unit. A new agent first adopts the units
//! that an earlier one has left, and does not touch those that run as they should.
//!
//! | module | |
//! |---|---|
//! | `driver` | passes observations to the planner, and starts the actions of its plans |
//! | `reconciler`, `isolation`, `leave` | drive the planner with the schedule, with the last schedule after a boot without the cluster, and when the machine leaves |
//! | `lookup`, `fetch`, `file_batch`, `start_stop` | the actions: reads of the records, fetches of the files of units, changes of files, starts and stops |
//! | `claims` | the machine's claims in the records, on fenced units and on addresses |
//! | `fence` | puts fenced units and replicated volumes under the guard |
//! | `addresses` | the grants of addresses, which systemd adds and removes (`Address=`) |
//! | `volumes` | tells the crate `volumes` which units need which volumes |
//! | `health` | runs the health checks of units (`HealthCheck=`) |
//! | `exec` | runs the commands of `fleetctl exec` |
//! | `unit_context` | gives checks and those commands the user, environment and sandbox of their unit |
//! | `runs` | the runs of jobs and the stamps of timers, which outlive the machine |
//! | `sites` | the running units with a `Domain=`, for fronts that cannot read the records |
//! | `templates` | templates that systemd instantiates |
//! | `own_units` | units that the machine has of its own, and that fleetd leaves alone |
//! | `unit_files` | files on disk, and fleetd's receipts and marks for them |
//! | `liveness` | whether the reconciler still works, for systemd's watchdog |
//! | `credentials` | the values that units read at their start |
//! | `last_schedule` | the units that start although the cluster is out of reach |
//! | `publisher` | unit states and events on their way to the records |
//! | `podman` | runs podman: its generator, and pulls of images |

mod addresses;
mod agent;
mod blocking;
mod claims;
mod clock;
pub mod container_commands;
mod containers;
mod content_source;
mod counters;
mod credential_source;
mod credentials;
mod driver;
mod event_queue;
mod exec;
mod failure;
mod fence;
mod fetch;
mod file_batch;
mod health;
mod isolation;
mod last_schedule;
mod leave;
mod liveness;
mod lookup;
mod own_units;
mod podman;
mod publisher;
mod reconciler;
mod revision_file;
mod run;
mod runs;
mod sites;
mod start_stop;
mod task_result;
mod templates;
mod turn;
mod unit_context;
mod unit_files;
mod volumes;

pub use agent::{Agent, AgentError};
pub use agent_plan::{LeaveLimits, VolumeUser};
pub use claims::ROLLBACK_NOTICED_AFTER;
pub use containers::Containers;
pub use content_source::{ContentSource, FetchResult};
pub use counters::Counters;
pub use credential_source::{CredentialResult, CredentialSource, RestoreResult};
pub use exec::{ExecError, Executor};
pub use fence::Fence;
pub use isolation::has_units_to_start_alone;
pub use own_units::OwnUnits;
pub use podman::Podman;
pub use unit_files::{Directories, FileError, UnitHistory, migrate_drop_ins};
pub use volumes::VolumeLink;
