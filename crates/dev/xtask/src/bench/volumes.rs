//! `bench volumes`: the move of a volume with `VolumeMode=follow` beside rsync over SSH, and its backup
//! beside restic over SFTP.
//!
//! The unit keeps rewriting one file in a hundred. Without Flotilla, it would pause for the whole copy.

use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use integration::{Cluster, wait_for};

use super::cpu::peak_memory;
use super::idle::fleetd_pid;
use super::start::run_script;
use super::{RECOVERY_TIMEOUT, ratio};

const FILE_MIB: u32 = 8;

const UNIT: &str = "[Service]\nExecStart=/usr/bin/python3 /mnt/shared/writer.py\nStateDirectory=data\n\
                    [X-Fleet]\nVolumeMode=follow\n";

/// Notes on shared storage when it runs, and where.
const WRITER: &str = "
import glob, os, random, socket, time
log = open('/mnt/shared/running', 'a', buffering=1)
while True:
    for path in glob.glob('/var/lib/data/*00'):
        with open(path, 'r+b') as file:
            file.seek(random.randrange(2048) << 12)
            file.write(os.urandom(4096))
    print(socket.gethostname(), time.time(), file=log)
    time.sleep(0.02)
";

const SSH: &str = "ssh -o UserKnownHostsFile=/root/.fleetctl/known_hosts";

/// Options of `cargo xtask bench volumes`.
#[derive(Args)]
pub(crate) struct Options {
    /// Size of the volume in MiB; the host needs three times as much
    #[arg(long, default_value_t = 10_240)]
    size: u32,
}

pub(crate) fn run(cluster: &Cluster, options: &Options) -> Result<()> {
    cluster.lab.open_machines()?;
    let (first, second) = (cluster.machine("m1")?, cluster.machine("m2")?);
    std::fs::write(first.shared_storage().join("writer.py"), WRITER)?;
    let (size, other) = (options.size, format!("core@{}", second.address()));
    let fill = format!(
        "mkdir /var/lib/data; head -c {size}M /dev/urandom | split -da5 -b{FILE_MIB}M - /var/lib/data/"
    );
    run_script(first, &fill)?;
    cluster.write_unit("data.service", UNIT)?;
    cluster.fleetctl("submit data.service")?;
    cluster.fleetctl("volume adopt --yes --machine m1 data")?;
    cluster.fleetctl("start data")?;
    // neither pays for flushing what was written before it
    let timed = |script: &str| run_script(first, "sync").and_then(|_| run_script(first, script));

    let restic = format!(
        "export RESTIC_PASSWORD=lab RESTIC_REPOSITORY=sftp:{other}:restic
         for verb in init 'backup /var/lib/data'; do restic -q -o sftp.command='{SSH} {other} /usr/lib/openssh/sftp-server' $verb || exit; done; sync"
    );
    let plain_backup = timed(&restic)?;
    let backup = timed("fleetctl volume backup data >/root/backup 2>&1")?;
    let said = String::from_utf8(first.read_file("/root/backup")?)?;
    let rsync = timed(&format!(
        "{SSH} {other} rm -r restic && rsync -aHAXS -e '{SSH}' /var/lib/data {other}: && sync"
    ))?;
    run_script(second, "rm -r /home/core/data")?;
    let moved = timed("fleetctl move data m2 2>/dev/null")?;
    let log = first.shared_storage().join("running");
    let read_pause = || pause(&std::fs::read_to_string(&log)?);
    let pause = wait_for("the unit to write", RECOVERY_TIMEOUT, read_pause)?;

    println!("\nA volume of {size} MiB, of which 1 % changes");
    println!("  {:22} {:>10} {:>10}  ratio", "", "Flotilla", "reference");
    for (work, own, reference, aim) in [
        ("pause of a move", pause, rsync, "0.1"),
        ("all of the move", moved, rsync, "1"),
        ("first backup", backup, plain_backup, "1"),
    ] {
        let (ratio, own, reference) = (
            ratio(own, reference),
            own.as_secs_f64(),
            reference.as_secs_f64(),
        );
        println!("  {work:22} {own:8.1} s {reference:8.1} s  {ratio:.2} (at most {aim})");
    }
    println!(
        "  the unit was {}",
        said.trim().rsplit(", ").next().unwrap_or_default()
    );
    for machine in cluster.lab.machines() {
        let peak = peak_memory(fleetd_pid(machine)?).context("reading the memory of fleetd")?;
        println!(
            "  fleetd on {}: {:.1} MiB resident at most (at most 100)",
            machine.name(),
            peak as f64 / 1024.0
        );
    }
    Ok(())
}

/// The time between the last sign of life on one machine and the first on the next.
fn pause(log: &str) -> Result<Duration> {
    let lines = log.lines().filter_map(|it| it.split_once(' '));
    let signs = Vec::from_iter(
        lines.filter_map(|(machine, time)| Some((machine, time.parse::<f64>().ok()?))),
    );
    let change = signs.windows(2).find(|pair| pair[0].0 != pair[1].0);
    change
        .map(|pair| Duration::from_secs_f64(pair[1].1 - pair[0].1))
        .context("the unit has not run on both")
}
