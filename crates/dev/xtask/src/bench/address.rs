//! `bench address`: how long a client gets no answer at an address, and whether two machines have it.
//!
//! Flotilla, keepalived and Pacemaker run on the same machines at the same time, each with an address
//! of its own. Every fault hits all three.

mod managers;

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use integration::{Cluster, Machine, wait_for};
use testkit::Rng;

use self::managers::Manager;
use super::witness::{Observations, Witness};
use super::{RECOVERY_TIMEOUT, median_and_worst};
use crate::chaos::random_seed;

/// Time for the programs to complete a move.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// Options of `cargo xtask bench address`.
#[derive(Args)]
pub(crate) struct Options {
    /// Number of measurements of each fault
    #[arg(long, default_value_t = 10)]
    rounds: usize,
    /// Duration of the random faults in minutes
    #[arg(long, default_value_t = 60)]
    minutes: u64,
    /// Seed of the random faults [default: random]
    #[arg(long)]
    seed: Option<u64>,
}

#[derive(Clone, Copy)]
enum Fault {
    Power,
    Cable,
    Freeze,
}

impl Fault {
    const ALL: [Fault; 3] = [Fault::Power, Fault::Cable, Fault::Freeze];

    fn name(self) -> &'static str {
        match self {
            Fault::Power => "power cut",
            Fault::Cable => "cable cut",
            Fault::Freeze => "frozen daemon",
        }
    }

    fn inject(self, machine: &Machine) -> Result<()> {
        match self {
            Fault::Power => machine.kill(),
            Fault::Cable => machine.cut(),
            Fault::Freeze => Manager::ALL
                .iter()
                .try_for_each(|it| machine.freeze(it.daemon()).map(drop)),
        }
    }

    fn repair(self, machine: &Machine) -> Result<()> {
        match self {
            Fault::Power => machine.boot(),
            Fault::Cable => machine.heal(),
            Fault::Freeze => Manager::ALL
                .iter()
                .try_for_each(|it| machine.thaw(it.daemon()).map(drop)),
        }
    }
}

struct Bench<'a> {
    cluster: &'a Cluster,
    witness: Witness,
    rng: Rng,
}

/// A figure for each of [`Manager::ALL`].
type Row<T> = Vec<T>;

pub(crate) fn run(cluster: &Cluster, options: &Options) -> Result<()> {
    let seed = options.seed.map_or_else(random_seed, Ok)?;
    println!("Starting keepalived and Pacemaker; seed {seed}");
    Manager::ALL.iter().try_for_each(|it| it.start(cluster))?;
    let mut bench = Bench {
        cluster,
        witness: Witness::start(&cluster.lab, &Manager::ALL.map(Manager::address))?,
        rng: Rng::new(seed),
    };
    bench.wait_until_recovered()?;
    bench.measure_silences(options.rounds)?;
    bench.count_double_owners(options.minutes)?;
    let seen = bench.witness.observations(Manager::Flotilla.address())?;
    ensure!(
        seen.double_owners == 0,
        "two machines had Flotilla's address\n{}",
        cluster.logs()
    );
    Ok(())
}

impl<'a> Bench<'a> {
    fn measure_silences(&mut self, rounds: usize) -> Result<()> {
        let mut rows: BTreeMap<&str, Vec<Row<Duration>>> = BTreeMap::new();
        for fault in Fault::ALL.repeat(rounds) {
            let mut machines: Vec<&Machine> = self.cluster.lab.machines().iter().collect();
            self.rng.shuffle(&mut machines);
            let (victim, mac) = (machines[0], mac_of(machines[0])?);
            // then each address has to move to the victim
            self.move_to(machines[1])?;
            let moved = self.silence_during(|| self.move_to(victim))?;
            rows.entry("planned move").or_default().push(moved);
            sleep(self.rng.millis(0..=2_000));
            let failed = self.silence_during(|| {
                fault.inject(victim)?;
                self.wait_for_owners(|owners| owners.iter().any(|it| *it != mac))
            })?;
            println!("{} on {}: {failed:.2?}", fault.name(), victim.name());
            rows.entry(fault.name()).or_default().push(failed);
            fault.repair(victim)?;
            self.wait_until_recovered()?;
        }
        println!("\nSeconds without an answer to pings, median / worst");
        print_row("", |column| format!("{:?}", Manager::ALL[column]));
        for (name, rows) in rows {
            print_row(name, |column| {
                median_and_worst(&Vec::from_iter(rows.iter().map(|row| row[column])))
            });
        }
        Ok(())
    }

    fn count_double_owners(&mut self, minutes: u64) -> Result<()> {
        let (before, start, mut faults) = (self.observations()?, Instant::now(), 0);
        while start.elapsed().as_secs() < minutes * 60 {
            let (owner, other) = (self.random_machine(), self.random_machine());
            let victim = if self.rng.one_in(2) { owner } else { other };
            let fault = self.rng.pick(&Fault::ALL);
            self.move_to(owner)?;
            fault.inject(victim)?;
            // some faults end just when the other machines take over
            sleep(self.rng.millis(500..=15_000));
            fault.repair(victim)?;
            self.wait_until_recovered()?;
            faults += 1;
        }
        let after = self.observations()?;
        println!("\n{faults} random faults in {minutes} min");
        print_row("two owners", |column| {
            (after[column].double_owners - before[column].double_owners).to_string()
        });
        Ok(())
    }

    fn random_machine(&mut self) -> &'a Machine {
        let machines = self.cluster.lab.machines();
        &machines[self.rng.below(machines.len())]
    }

    fn observations(&self) -> Result<Row<Observations>> {
        Manager::ALL
            .iter()
            .map(|it| self.witness.observations(it.address()))
            .collect()
    }

    fn silence_during(&self, change: impl FnOnce() -> Result<()>) -> Result<Row<Duration>> {
        let before = self.observations()?;
        change()?;
        let pairs = before.iter().zip(self.observations()?);
        Ok(pairs
            .map(|(before, after)| after.silences.iter().skip(before.silences.len()).sum())
            .collect())
    }

    fn move_to(&self, target: &Machine) -> Result<()> {
        for manager in Manager::ALL {
            wait_for("a move", RECOVERY_TIMEOUT, || {
                manager.move_to(self.cluster, target)
            })?;
        }
        let mac = mac_of(target)?;
        self.wait_for_owners(|owners| owners == [mac.as_str()])
    }

    fn wait_until_recovered(&self) -> Result<()> {
        Manager::ALL
            .iter()
            .try_for_each(|it| it.wait_for_members(self.cluster))?;
        self.wait_for_owners(|owners| owners.len() == 1)
    }

    /// Waits until each address has the expected owners and answers pings.
    fn wait_for_owners(&self, is_expected: impl Fn(&[String]) -> bool) -> Result<()> {
        for manager in Manager::ALL {
            wait_for(
                &format!("the address of {manager:?}"),
                RECOVERY_TIMEOUT,
                || {
                    let seen = self.witness.observations(manager.address())?;
                    ensure!(
                        is_expected(&seen.owners) && !seen.is_silent,
                        "{:?}",
                        seen.owners
                    );
                    Ok(())
                },
            )?;
        }
        sleep(SETTLE_TIME);
        Ok(())
    }
}

fn mac_of(machine: &Machine) -> Result<String> {
    let link = machine.read(["ip", "-brief", "link", "show", "host0"])?;
    Ok(link
        .split_whitespace()
        .nth(2)
        .context("no MAC address")?
        .to_owned())
}

fn print_row(name: &str, cell: impl Fn(usize) -> String) {
    println!("  {name:15}{:>16}{:>16}{:>16}", cell(0), cell(1), cell(2));
}
