//! Simulates clusters with faults, and checks what their clients see.
//!
//! The members are the real ones: [`Node`](crate::node::Node) and
//! [`RaftLoop`](crate::raft_loop::RaftLoop). Their network, disks and clocks are simulated, and
//! everything follows from a seed.
//!
//! | module | purpose |
//! |---|---|
//! | `member`, `disk`, `network` | the machines |
//! | `cluster` | the members that run |
//! | `faults`, `membership` | what happens to them |
//! | `clients`, `leases`, `watchers` | requests |
//! | `observer` | compares the states of the members while they run |
//! | `history`, `recorder` | what the clients saw |
//! | `checks` | whether they may have seen that |
//! | `half_dead` | one fault at a time, and how soon the members work around it |
//! | `disasters`, `site` | another simulation, of whole stores: recoveries and new addresses |
//!
//! `cargo test -p store simulation` runs some seeds. `STORE_SIM_SEEDS=1000` runs more, and
//! `STORE_SIM_SEED=7` repeats one and prints its events.

mod checks;
mod clients;
mod cluster;
mod disasters;
mod disk;
mod faults;
mod half_dead;
mod history;
mod leases;
mod member;
mod membership;
mod network;
mod observer;
mod recorder;
mod run;
mod seeds;
mod site;
mod watchers;

pub(crate) use disk::SimulatedDisk;

testkit::replace_libc!();
