//! How the costs of a cluster grow with its machines: `sim scale`, and `cargo xtask bench scale`.
//!
//! Clusters of two sizes go through the same [phases](Phase), and the costs of each phase are compared.
//! Every machine runs fleetd's daemon with membership, engine, agent and contents, and has its own
//! connection to the store. systemd is simulated, and starts units at once.
//!
//! Bytes are those of gRPC messages in both directions, without HTTP/2 and TLS. Left out is what needs
//! certificates or a real machine: replication between stores, the cluster's port, fence agents and DNS
//! names. `services` has the network, the front, the alarms and the conditions.

mod host;
mod phases;
mod services;
mod traffic;

use std::time::Duration;

use anyhow::{Result, anyhow};
use clap::{Args, ValueEnum};
use testkit::{Rng, determinism};

/// Options of `sim scale`.
#[derive(Debug, Clone, Args)]
pub struct Options {
    /// Machines of the small cluster
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(10..))]
    pub small: u32,
    /// Machines of the large cluster
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(10..))]
    pub large: u32,
    /// Where the records are
    #[arg(long, value_enum, default_value = "simulated")]
    pub store: StoreKind,
    /// Machines that a rollout updates at a time [default: a tenth]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub parallelism: Option<u32>,
    /// Leave out the members, the network, the front, the alarms and the conditions
    #[arg(long)]
    pub bare: bool,
}

/// Where the records are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum StoreKind {
    /// The embedded store, in simulated time and on one thread
    Simulated,
    /// The embedded store, in real time
    Embedded,
    /// The program etcd, in real time
    Etcd,
}

/// What a cluster goes through, in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The machines join within ten seconds.
    Join,
    /// Ten sites start with three instances each, until all machines serve them. Not in a bare cluster.
    Serve,
    /// A global unit starts, and three other units for each machine.
    Start,
    /// Nothing changes for two minutes.
    Rest,
    /// The global unit gets a new version.
    RollOut,
    /// A tenth of the machines fail at once, and their units start on others.
    Lose,
}

/// What a phase has cost.
#[derive(Debug, Clone, Copy)]
pub struct Cost {
    /// The phase.
    pub phase: Phase,
    /// The traffic of all machines with the store.
    pub bytes: u64,
    /// That of the leader.
    pub leader_bytes: u64,
    /// The median of the other machines.
    pub member_bytes: u64,
    /// The processor time of all machines and the store.
    pub time: Duration,
    /// That of the leader and of the store; none if they share a thread with the machines.
    pub leader_and_store_time: Option<(Duration, Duration)>,
}

/// Measures both clusters, and prints their costs side by side.
///
/// # Errors
/// A cluster cannot be created, or a phase does not end.
pub fn run(options: &Options) -> Result<()> {
    let (small, large) = (options.small, options.large);
    let of_small = measure(small, options.store, options.parallelism, options.bare)?;
    let of_large = measure(large, options.store, options.parallelism, options.bare)?;
    let title = format!("{:?} store; machines:", options.store);
    println!("{title:<38} {small:>10} {large:>10}   ratio");
    for (small, large) in of_small.iter().zip(&of_large) {
        let mut phase = small.phase.name();
        for ((figure, small), (_, large)) in small.figures().into_iter().zip(large.figures()) {
            let (phase, ratio) = (std::mem::take(&mut phase), large / small);
            println!("{phase:<13} {figure:<24} {small:>10.1} {large:>10.1} {ratio:>7.1}");
        }
    }
    Ok(())
}

/// Takes a cluster through all phases. Without `parallelism`, a tenth is updated at a time.
///
/// # Errors
/// The cluster cannot be created, or a phase does not end.
pub fn measure(
    machines: u32,
    store: StoreKind,
    parallelism: Option<u32>,
    bare: bool,
) -> Result<Vec<Cost>> {
    let parallelism = parallelism.unwrap_or(machines / 10);
    let is_simulated = store == StoreKind::Simulated;
    let measure = move || {
        if is_simulated {
            determinism::seed_thread(Rng::new(1));
        }
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().start_paused(is_simulated).build()?;
        runtime.block_on(async {
            if is_simulated {
                determinism::start_clocks(|| tokio::time::Instant::now().into_std());
            }
            Box::pin(phases::run(machines, store, parallelism, bare)).await
        })
    };
    let outcome = std::thread::spawn(measure).join();
    outcome.map_err(|_| anyhow!("the cluster of {machines} machines panicked"))?
}

impl Phase {
    fn name(self) -> &'static str {
        match self {
            Phase::Join => "join",
            Phase::Serve => "add sites",
            Phase::Start => "start units",
            Phase::Rest => "rest",
            Phase::RollOut => "roll out",
            Phase::Lose => "lose a tenth",
        }
    }
}

impl Cost {
    fn figures(&self) -> Vec<(&'static str, f64)> {
        let kibibytes = |bytes: u64| bytes as f64 / 1024.0;
        let milliseconds = |time: Duration| time.as_secs_f64() * 1000.0;
        let mut figures = vec![
            ("KiB in all", kibibytes(self.bytes)),
            ("  the leader", kibibytes(self.leader_bytes)),
            ("  another machine", kibibytes(self.member_bytes)),
            ("processor ms in all", milliseconds(self.time)),
        ];
        if let Some((leader, store)) = self.leader_and_store_time {
            figures.push(("  the leader", milliseconds(leader)));
            figures.push(("  the store", milliseconds(store)));
        }
        figures
    }
}
