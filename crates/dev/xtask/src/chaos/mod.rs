//! `cargo xtask chaos`: injects faults into a cluster of real machines, in an order that a seed
//! decides.
//!
//! After each fault the cluster must converge, and the fault must not have affected units on other
//! machines. Both are checked against each machine's own systemd and journal, not against fleet.
//!
//! | file | purpose |
//! |---|---|
//! | `workload` | the units that run meanwhile |
//! | `fault` | the kinds of faults and the sequence of a seed |
//! | `inject` | causes a fault and ends it |
//! | `converge` | waits until every unit is placed and running |
//! | `observe` | reads unit states and starts from systemd |
//! | `invariants` | compares the states before and after a fault |
//! | `probe` | checks that the cluster still starts and removes units |
//! | `volumes` | the run with `--volumes`, which has its own faults and checks |
//! | `everyday` | the run with `--everyday`, which compares a cluster with a plain server |
//! | `evidence` | prints notes with their time, and saves journals |

mod converge;
pub(crate) mod everyday;
mod evidence;
mod fault;
mod inject;
mod interrupt;
mod invariants;
mod observe;
mod probe;
mod report;
mod volumes;
mod workload;

use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use integration::{Backing, Cluster, Lab};

use crate::program_source::ProgramSource;
use crate::{build, deps};
use converge::wait_until_converged;
use fault::{Fault, FaultSequence};
use inject::{FaultInjector, Injected};
use interrupt::Interrupt;
use observe::{Period, UnitStates};
use report::Report;

/// `agent_ttl=` of the cluster: short, so that many leases expire in a run.
const TTL: Duration = Duration::from_secs(5);

/// With four machines, most are up while one is lost.
const MACHINES: usize = 4;

/// Options of `cargo xtask chaos`.
#[derive(Args)]
pub(crate) struct Options {
    /// Stop injecting faults after N minutes
    #[arg(long, value_name = "N", default_value = "10")]
    pub(crate) minutes: u64,
    /// Seed of the fault sequence, to repeat an earlier run [default: random]
    #[arg(long, value_name = "SEED")]
    pub(crate) seed: Option<u64>,
    /// Use a real etcd instead of the embedded store
    #[arg(long)]
    pub(crate) etcd: bool,
    /// Check that the data of volumes outlives overlapping faults and commands
    #[arg(long)]
    pub(crate) volumes: bool,
    #[command(flatten)]
    pub(crate) everyday: Option<everyday::Options>,
    #[command(flatten)]
    pub(crate) source: ProgramSource,
}

/// Builds fleet, boots a cluster, injects faults, prints a report and removes the cluster.
///
/// The first Ctrl-C ends the run with a report. The second exits immediately; the lab's guard
/// process then removes the machines.
///
/// # Errors
/// A fault violated the invariant, or a step failed.
pub(crate) fn run(options: &Options) -> Result<()> {
    if let Some(everyday) = options.everyday.as_ref().filter(|it| it.everyday) {
        let seed = options.seed.map_or_else(random_seed, Ok)?;
        return everyday::run(
            everyday,
            &options.source,
            seed,
            Duration::from_secs(60 * options.minutes),
        );
    }
    deps::ensure_lab()?;
    options.source.build()?;
    run_built(options)
}

/// Like [`run`], with the programs that are built already.
pub(crate) fn run_built(options: &Options) -> Result<()> {
    let seed = options.seed.map_or_else(random_seed, Ok)?;
    let backing = if options.etcd {
        Backing::Etcd
    } else {
        Backing::EmbeddedStore
    };
    let ttl = format!("agent_ttl={}s", TTL.as_secs());
    let fleet = options.source.fleet()?.conf(ttl).conf("verbosity=1");
    let duration = Duration::from_secs(60 * options.minutes);
    if options.volumes {
        return volumes::run(&fleet, backing, seed, duration);
    }
    println!("Booting {MACHINES} machines with {backing}; seed {seed}");
    let cluster = Cluster::boot(Lab::unique("chaos")?, MACHINES, backing, &fleet)?;
    let units = workload::start(&cluster)?;
    let injector = FaultInjector {
        cluster: &cluster,
        backing,
        units: &units,
    };
    let interrupt = Interrupt::install()?;
    let mut chaos_run = Run::begin(injector)?;
    chaos_run.inject_faults(seed, duration, &interrupt);
    chaos_run.finish(seed)?;
    ensure!(
        !interrupt.received(),
        "interrupted before the time was over"
    );
    Ok(())
}

/// A seed that differs from run to run.
pub(crate) fn random_seed() -> Result<u64> {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    Ok(now.context("the clock is before the epoch")?.as_secs() % 100_000)
}

/// A run of faults. The check after each fault covers the period since the previous check, so
/// that no start goes unnoticed.
struct Run<'a> {
    injector: FaultInjector<'a>,
    start: Instant,
    states: UnitStates,
    last_check: Duration,
    report: Report,
}

impl<'a> Run<'a> {
    fn begin(injector: FaultInjector<'a>) -> Result<Run<'a>> {
        let (states, _) = wait_until_converged(injector.cluster, injector.units, None)?;
        Ok(Run {
            injector,
            start: Instant::now(),
            states,
            last_check: observe::now()?,
            report: Report::default(),
        })
    }

    /// Injects faults until the time is over, a signal arrives, or the cluster fails to converge.
    fn inject_faults(&mut self, seed: u64, duration: Duration, interrupt: &Interrupt) {
        for fault in FaultSequence::new(seed, MACHINES) {
            if self.start.elapsed() >= duration || interrupt.received() {
                break;
            }
            match self.inject_and_check(&fault) {
                Ok(()) => {}
                // Ctrl-C also interrupts the commands that the check runs
                Err(_) if interrupt.received() => {
                    println!("           {fault}: interrupted, not checked");
                    break;
                }
                Err(error) => {
                    self.record_violations(&fault, &[format!("{error:#}")]);
                    break;
                }
            }
        }
    }

    fn inject_and_check(&mut self, fault: &Fault) -> Result<()> {
        let FaultInjector { cluster, units, .. } = self.injector;
        let injected_at = self.start.elapsed().as_secs_f32();
        let injected = self.injector.inject(fault)?;
        let (_, convergence_time) = wait_until_converged(cluster, units, None)?;
        println!(
            "[{injected_at:6.1} s] {fault:<48} converged after {:4.1} s  {}",
            convergence_time.as_secs_f32(),
            injected.note
        );
        self.report
            .record_convergence(fault.kind(), convergence_time);
        probe::check_all_machines(cluster)?;
        let (states, _) = wait_until_converged(cluster, units, None)?;
        self.check_invariants(fault, injected, states)
    }

    fn check_invariants(
        &mut self,
        fault: &Fault,
        injected: Injected,
        states: UnitStates,
    ) -> Result<()> {
        let period = Period::since(self.last_check)?;
        let FaultInjector { cluster, units, .. } = self.injector;
        let starts = observe::start_counts(cluster.lab.machines(), units, &period)?;
        let mut violations = injected.violations;
        violations.extend(invariants::violations(
            units,
            &injected.impact,
            &self.states,
            &states,
            &starts,
        ));
        self.record_violations(fault, &violations);
        self.report.instances += self.states.len();
        self.report.starts += starts.values().sum::<usize>();
        self.last_check = period.end();
        self.states = states;
        Ok(())
    }

    fn record_violations(&mut self, fault: &Fault, violations: &[String]) {
        for violation in violations {
            println!("           VIOLATION: {violation}");
        }
        self.report.record_violations(fault.to_string(), violations);
    }

    fn finish(self, seed: u64) -> Result<()> {
        let minutes = self.start.elapsed().as_secs_f32() / 60.0;
        let Run {
            injector, report, ..
        } = self;
        println!(
            "\nchaos, seed {seed}, {}: {} faults in {minutes:.1} minutes",
            injector.backing,
            report.faults()
        );
        print!("{report}");
        if report.is_clean() {
            return Ok(());
        }
        let logs = save_logs(injector.cluster, seed)?;
        bail!(
            "invariants violated; logs of all fleetd: {}",
            logs.display()
        )
    }
}

/// Saves the logs of every fleetd, because the machines are removed at the end.
fn save_logs(cluster: &Cluster, seed: u64) -> Result<PathBuf> {
    let path = build::target_dir().join(format!("chaos-{seed}.log"));
    std::fs::write(&path, cluster.logs()).with_context(|| format!("writing {}", path.display()))?;
    Ok(path)
}
