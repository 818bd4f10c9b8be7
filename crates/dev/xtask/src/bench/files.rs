//! `bench files`: the time in which a program and a tree of small files reach three machines, beside
//! rsync over SSH to the same machines.
//!
//! rsync copies to all three at once, and only copies. `fleetctl apply` also flushes the files to the
//! disks, and returns when the unit runs with them on all three.

use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use integration::Cluster;

use super::cpu::peak_memory;
use super::idle::fleetd_pid;
use super::start::{millis, run_script};
use super::{median, ratio};

const ROUNDS: usize = 5;

const UNIT: &str = "[Service]\nExecStart=/bin/sleep infinity\n\
                    [X-Fleet]\nGlobal=yes\nFiles=program tree/\nUpdateSettleSec=0\nUpdateParallelism=3\n";

/// Writes the program, and files of 100 bytes to 16 kB in directories of 100.
const GENERATE: &str = "
import os, random, sys
os.chdir('/root/app')
with open('program', 'wb') as program:
    for _ in range(int(sys.argv[1])):
        program.write(os.urandom(1 << 20))
os.chmod('program', 0o755)
os.mkdir('tree')
random.seed(1)
for n in range(int(sys.argv[2])):
    os.makedirs(f'tree/{n // 100}', exist_ok=True)
    with open(f'tree/{n // 100}/{n}.js', 'wb') as file:
        file.write(os.urandom(int(100 * 160 ** random.random())))
";

/// Options of `cargo xtask bench files`.
#[derive(Args)]
pub(crate) struct Options {
    /// Size of the program in MiB
    #[arg(long, default_value_t = 200)]
    size: u32,
    /// Number of files in the tree
    #[arg(long, default_value_t = 20_000)]
    files: u32,
}

pub(crate) fn run(cluster: &Cluster, options: &Options) -> Result<()> {
    cluster.lab.open_machines()?;
    let machine = cluster.machine("m1")?;
    machine.write_file("/root/app/app.service", UNIT)?;
    let (size, files) = (options.size.to_string(), options.files.to_string());
    machine.read(["python3", "-c", GENERATE, &size, &files])?;

    let rsync = rsync_script(cluster);
    let round = |change: &str| -> Result<[Duration; 2]> {
        // neither pays for flushing what was written before it
        run_script(machine, &format!("{change}; sync"))?;
        let reference = run_script(machine, &rsync)?;
        run_script(machine, "sync")?;
        let apply = run_script(machine, "fleetctl apply /root/app >/dev/null")?;
        Ok([apply, reference])
    };
    let repeat = |change: &str| -> Result<[Duration; 2]> {
        let rounds: Vec<_> = (0..ROUNDS).map(|_| round(change)).collect::<Result<_>>()?;
        Ok([0, 1].map(|column| median(rounds.iter().map(|times| times[column]).collect())))
    };
    let rows = [
        ("first transfer", round("true")?),
        (
            "one changed file, median",
            repeat("date +%N >>/root/app/tree/changed")?,
        ),
        ("no change, median", repeat("true")?),
    ];

    println!("\nA program of {size} MiB and {files} files to three machines");
    println!(
        "  {:26} {:>14} {:>14}  ratio (at most 1)",
        "", "fleetctl apply", "rsync"
    );
    for (work, [apply, reference]) in rows {
        let ratio = ratio(apply, reference);
        let (apply, reference) = (millis(apply), millis(reference));
        println!("  {work:26} {apply:11.0} ms {reference:11.0} ms  {ratio:.2}");
    }
    for machine in cluster.lab.machines() {
        let compare = "for name in program tree; do diff -r /home/core/copy/$name /opt/fleet/app/$name || exit; done";
        run_script(machine, compare).context("comparing the files with those of rsync")?;
        let peak = peak_memory(fleetd_pid(machine)?).context("reading the memory of fleetd")?;
        let (name, peak) = (machine.name(), peak as f64 / 1024.0);
        println!("  fleetd on {name}: {peak:.1} MiB resident at most (at most 100)");
    }
    Ok(())
}

fn rsync_script(cluster: &Cluster) -> String {
    let machines = cluster.lab.machines().iter();
    let addresses = Vec::from_iter(machines.map(|machine| machine.address().to_string()));
    format!(
        "printf '%s\\n' {} | xargs -P0 -I% rsync -a --delete \
         -e 'ssh -o UserKnownHostsFile=/root/.fleetctl/known_hosts' /root/app/ core@%:copy/",
        addresses.join(" ")
    )
}
