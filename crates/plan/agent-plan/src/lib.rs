//! Plans one machine: what systemd must do next with each unit, and why a unit waits.
//!
//! A [`Machine`] takes [`Observation`]s and [`Intents`], and returns a [`Plan`]: actions, reasons to
//! wait, and the time of the next plan. The crate `agent` observes and acts. This crate has no clock
//! and no I/O.
//!
//! A unit reaches its intent through one of these sequences of [`Action`]s, without those that it
//! does not need. An arrow means "then"; actions with commas between them are one batch.
//!
//! ```text
//! start or replace:  Prepare ─▶ Fetch ─▶ Stop ─▶ Ask ─▶ WriteFile, Claim, Restart, Resume ─▶ Start
//! update in place:   Prepare ─▶ Fetch ─▶ WriteFile, KeepRunning ─▶ ReloadUnit
//! remove:            Stop ─▶ RemoveFile ─▶ Release
//! ```
//!
//! `Prepare` reads the new unit file, and `Fetch` gets the files that it needs. `Ask` reads the
//! records, for example whether another machine still runs the unit. `Claim` and `Release` take and
//! give up the right to run a fenced unit. `Resume` reads how far a job or timer has come elsewhere.
//!
//! The planner has a module for each stage:
//!
//! | stage | question |
//! |---|---|
//! | `observe` | What does an observation say about a unit? |
//! | `follow` | What follows from new intents and from the time, without an action? |
//! | `need` | Which step brings a unit closer to its intent? |
//! | `decide` | May that step be taken now? `fetch`, `stop` and `start` have the reasons to wait. |
//! | `begin` | Notes the actions as in progress, so that the next plan does not repeat them. |
//! | `hold` | Which claims, on fenced units and on addresses, does the machine acquire and release? |
//!
//! Health checks run beside the plans: [`Machine::checks`] lists them, and `unit::health` judges their
//! results. [`guard`] decides for the process that ends fenced units without fleetd.
//!
//! A new rule is a [`Wait`] or an [`Action`], in the stage that it belongs to, with a scenario in
//! `tests/scenarios`.

mod begin;
mod check;
mod claim;
mod claims;
mod decide;
mod dependents;
mod failure;
mod follow;
pub mod guard;
mod hold;
mod inquiry;
mod intent;
mod late_dependencies;
mod machine;
mod need;
mod observation;
mod observe;
mod on_demand;
mod phase;
mod plan;
mod running_jobs;
mod site_ports;
mod state;
mod time;
mod unit;
mod version;
mod volumes;
mod wait;

pub use check::{Check, starting_pause};
pub use claim::{Claim, Hold, Subject};
pub use failure::{Failure, FailureKind};
pub use inquiry::{Answer, Question};
pub use intent::{Basis, Intent, Intents, LeaveLimits};
pub use machine::Machine;
pub use observation::{FileChange, Found, Observation, Outcome, Reading, StartResult, UnitEvent};
pub use phase::Phase;
pub use plan::{Action, Note, Plan};
pub use time::Time;
pub use version::{FileState, Version};
pub use volumes::{VolumeUser, volume_wait};
pub use wait::Wait;
