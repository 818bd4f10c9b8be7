//! Deterministic simulation testing: a whole cluster in one process, with faults from a seed.
//!
//! The simulation runs the production code of fleetd: registry, engine, agent and wiring. The store
//! is the real one, with its log in memory. systemd, the network and time are simulated. A seed
//! decides everything that is random: requests, faults, their timing, and what the product itself
//! draws.
//!
//! # Run seeds, and replay one
//!
//! ```text
//! cargo xtask sim --seeds 1000                      # optimized build, an hour of simulated time per seed
//! cargo xtask sim --seeds 1 --from 4711 --verbose   # replay seed 4711 with its trace and all logs
//! ```
//!
//! A run that violates an invariant prints the violation, the end of its trace, and the command
//! that replays it. A replay is exact, down to the last record. It needs the same source code and
//! the same `--minutes`.
//!
//! # A run
//!
//! [`simulation`] begins with four short scenarios:
//!
//! - [`fences`] keeps systemd from stopping a fenced unit.
//! - [`twins`] compares a machine whose fleetd is killed again and again with an undisturbed one.
//! - [`deployments`] does the same for deployments whose clients and leaders are killed.
//! - [`planned_stops`] lets all kinds of planned stops hit one service.
//!
//! Then it creates a cluster of two to five machines and repeats until the time is over:
//!
//! 1. for ten minutes, inject random faults and send random API requests;
//! 2. end all faults, and wait until the cluster has converged ([`convergence`]);
//! 3. check that a second plan is empty ([`at_rest`]);
//! 4. sometimes, disconnect most machines at once ([`mass_failure`]);
//! 5. sometimes, boot a copy of a machine beside it ([`clones`]).
//!
//! Finally the store loses its records or is restored from a backup ([`data_loss`]). The invariants
//! are checked after every step. Each run ends with histories of a volume ([`volume_sim`]), which
//! drive its planner without a daemon: btrfs and rsync cannot run in simulated time.
//!
//! | module | purpose |
//! |---|---|
//! | [`seeds`], [`seed`] | run many seeds in parallel, and one seed in its own process |
//! | [`cluster`], [`machine`], [`disk`], [`network`], [`store_server`], [`addresses`] | what is simulated |
//! | [`workload`], [`units`] | the API requests and the units |
//! | [`stimulus`] | connections, times, files and crashes that start and end units |
//! | [`rollouts`] | updates of a service, some of which fail |
//! | [`fault`], [`inject`] | the kinds of faults, and how they begin and end |
//! | [`invariants`], [`observer`] | what must hold at every moment |
//! | [`scale`] | the costs of large clusters, without faults |
//! | [`trace`], [`stats`] | the log of a run, and its figures |
//!
//! # Limits
//!
//! Not simulated: raft between several stores, the store's disk, different clock rates of the
//! fleetd processes (those of their systemds do differ), and the timers of a frozen fleetd, which
//! keep running; their effects are held back until it continues. A machine of the earlier protocol
//! registers it, but runs the present code; the story `upgrades` has real programs of both.
//! fleetd is killed only where it waits, never between two writes to its disk.

mod addresses;
mod at_rest;
mod clones;
mod cluster;
mod convergence;
mod data_loss;
mod deployments;
mod disk;
mod fault;
mod fences;
mod freezable;
mod inject;
mod invariants;
mod machine;
mod mass_failure;
mod network;
mod observer;
mod planned_stops;
mod rollouts;
pub mod scale;
pub mod seed;
pub mod seeds;
mod simulation;
mod stats;
mod stimulus;
mod store_server;
mod trace;
mod twins;
mod units;
mod workload;

pub use simulation::Outcome;
pub use stats::Stats;

testkit::replace_libc!();
