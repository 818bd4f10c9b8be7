//! `cargo xtask chaos --volumes`: checks that data outlives sequences of overlapping faults and
//! commands.
//!
//! | file | purpose |
//! |---|---|
//! | `workload`, `writer.py` | the units, which log their acknowledged writes outside of the cluster |
//! | `sequence` | the faults and commands of a seed |
//! | `hands` | an operator's stops and signals, and their repair |
//! | `inject` | plays a sequence and repairs its faults |
//! | `check` | follows the advice of `why`, and looks for every acknowledged write |
//! | `history` | finds second writers and silent starts on older data in the log |

mod check;
mod hands;
mod history;
mod inject;
mod sequence;
mod workload;

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Fleet, Lab, Machine};

use super::evidence::{note, output_of, save_machines};
use super::interrupt::Interrupt;
use crate::{build, deps};
use check::Tally;
use sequence::Sequence;
use workload::Unit;

const MACHINES: usize = 3;

const DISK_GIGABYTES: u32 = 4;

/// Plays the sequences of `first_seed` and the following seeds. A cluster that does not recover is
/// replaced.
pub(super) fn run(
    fleet: &Fleet,
    backing: Backing,
    first_seed: u64,
    duration: Duration,
) -> Result<()> {
    deps::ensure(&[deps::WRONG_CLOCKS])?;
    let (mut cluster, mut units) = boot(fleet, backing)?;
    let (interrupt, start) = (Interrupt::install()?, Instant::now());
    let (mut sequences, mut summary, mut tally) = (0, Vec::new(), Tally::default());
    loop {
        let seed = first_seed.wrapping_add(sequences);
        note(&format!("---- seed {seed} ----"));
        let mut violations = Vec::new();
        let played = play_and_check(&cluster, &mut units, seed, &mut violations, &mut tally);
        // Ctrl-C also interrupts the commands of the check
        if interrupt.received() {
            break;
        }
        sequences += 1;
        violations.extend(played.as_ref().err().map(|error| format!("{error:#}")));
        for violation in &violations {
            note(&format!("VIOLATION: {violation}"));
            summary.push(format!("seed {seed}: {violation}"));
        }
        if !violations.is_empty() {
            save_evidence(&cluster, &units, seed)?;
        }
        if start.elapsed() >= duration {
            break;
        }
        if played.is_err() {
            drop(cluster);
            (cluster, units) = boot(fleet, backing)?;
        }
    }
    println!(
        "\nchaos with volumes, seed {first_seed}, {backing}: {sequences} sequences in {:.1} minutes\n  {tally}",
        start.elapsed().as_secs_f32() / 60.0
    );
    ensure!(summary.is_empty(), "violations:\n{}", summary.join("\n"));
    println!("  no violations");
    ensure!(
        !interrupt.received(),
        "interrupted before the time was over"
    );
    Ok(())
}

fn boot(fleet: &Fleet, backing: Backing) -> Result<(Cluster, Vec<Unit>)> {
    note(&format!("Booting {MACHINES} machines with {backing}"));
    let cluster = Cluster::boot(Lab::unique("chaos-data")?, MACHINES, backing, fleet)?;
    cluster.ensure_certificates()?;
    for machine in cluster.lab.machines() {
        machine.give_own_disk(DISK_GIGABYTES)?;
        cluster.wait_for_members(MACHINES)?;
    }
    if backing == Backing::EmbeddedStore {
        cluster.wait_for_votes()?;
    }
    let units = workload::start(&cluster)?;
    Ok((cluster, units))
}

/// Plays the sequence of a seed, then recovers, checks and backs up each unit. After an error, the
/// cluster is unfit for another sequence.
fn play_and_check(
    cluster: &Cluster,
    units: &mut [Unit],
    seed: u64,
    violations: &mut Vec<String>,
    tally: &mut Tally,
) -> Result<()> {
    let sequence = Sequence::new(seed);
    inject::play(cluster, units, &sequence)?;
    for unit in units {
        check::recover(cluster, unit, tally)?;
        violations.extend(check::violations(cluster, unit, &sequence, tally)?);
        // a restore in the next sequence then gives up only the writes of that one
        operate(
            cluster.fleetctl_machine()?,
            &format!("volume backup {}", unit.name),
        );
    }
    note(&tally.to_string());
    Ok(())
}

/// Runs fleetctl, and prints and returns its output. Faults may make any command fail or hang.
fn operate(machine: &Machine, arguments: &str) -> String {
    let prompt = format!("{}# fleetctl {arguments}", machine.name());
    note(&prompt);
    let output = output_of(
        machine,
        &format!("exec 2>&1; timeout 60 fleetctl {arguments}"),
    );
    note(format!("{prompt} has ended\n{output}").trim_end());
    output
}

fn save_evidence(cluster: &Cluster, units: &[Unit], seed: u64) -> Result<()> {
    let folder = build::target_dir().join(format!("chaos-volumes-{seed}"));
    save_machines(cluster.lab.machines(), &folder, 20)?;
    for unit in units {
        fs::write(folder.join(unit.name), unit.log()?)?;
    }
    note(&format!("Journals and logs saved in {}", folder.display()));
    Ok(())
}
