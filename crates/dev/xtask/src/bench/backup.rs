//! `bench backup`: backups of the volume of `bench volumes` to another machine, beside restic over SFTP.
//!
//! restic alone reads the files while they change, so its snapshot is not a state that the unit had.

use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use integration::{Cluster, wait_for};

use super::start::run_script;
use super::volumes::{SSH, start_writer, timed};
use super::{RECOVERY_TIMEOUT, median, ratio};

const REMOVE_BACKUPS: &str =
    "rm -rf /home/core/restic /root/.cache/restic /var/{lib,cache}/fleet-backups/*";

/// Options of `cargo xtask bench backup`.
#[derive(Args)]
pub(crate) struct Options {
    /// Size of the volume in MiB; the host needs three times as much
    #[arg(long, default_value_t = 2048)]
    size: u32,
    /// Number of measurements of each backup
    #[arg(long, default_value_t = 3)]
    rounds: u32,
}

pub(crate) fn run(cluster: &Cluster, options: &Options) -> Result<()> {
    start_writer(cluster, options.size)?;
    println!("\nA volume of {} MiB, of which 1 % changes", options.size);
    println!("  {:22} {:>10} {:>10}  ratio", "", "Flotilla", "restic");
    for (work, is_first) in [("first backup", true), ("next backup", false)] {
        let (mut own, mut plain) = (Vec::new(), Vec::new());
        for _ in 0..options.rounds {
            for machine in cluster.lab.machines().iter().filter(|_| is_first) {
                run_script(machine, REMOVE_BACKUPS)?;
            }
            let reference = with_restic(cluster, is_first)?;
            let (time, freeze) = with_flotilla(cluster)?;
            print_row(work, time, reference, &freeze);
            own.push(time);
            plain.push(reference);
        }
        print_row("  median", median(own), median(plain), "");
    }
    Ok(())
}

fn with_restic(cluster: &Cluster, is_first: bool) -> Result<Duration> {
    let other = format!("core@{}", cluster.machine("m2")?.address());
    let init = if is_first { "init" } else { "" };
    let script = format!(
        "export RESTIC_PASSWORD=lab RESTIC_REPOSITORY=sftp:{other}:restic
         for verb in {init} 'backup /var/lib/data'; do
             restic -q -o sftp.command='{SSH} {other} /usr/lib/openssh/sftp-server' $verb || exit
         done; sync"
    );
    timed(cluster.machine("m1")?, &script)
}

/// Returns the time of `fleetctl volume backup`, and the end of its output, which tells how long
/// the unit was frozen.
fn with_flotilla(cluster: &Cluster) -> Result<(Duration, String)> {
    let holder = cluster.machine("m1")?;
    let time = timed(holder, "fleetctl volume backup data >/root/backup")?;
    // the expiry and the check that follow a backup must not slow down the next measurement
    wait_for("the tasks to end", RECOVERY_TIMEOUT, || {
        let list = "for _ in 1 2 3; do sleep 0.1; systemctl list-units -q 'fleet-volume-*'; done";
        let tasks = holder.read(["sh", "-c", list])?;
        ensure!(tasks.trim().is_empty(), "{tasks}");
        Ok(())
    })?;
    let said = String::from_utf8(holder.read_file("/root/backup")?)?;
    let freeze = said.trim().rsplit(", ").next().unwrap_or_default();
    Ok((time, freeze.to_owned()))
}

fn print_row(work: &str, own: Duration, reference: Duration, remark: &str) {
    println!(
        "  {work:22} {:8.1} s {:8.1} s  {:5.2}  {remark}",
        own.as_secs_f64(),
        reference.as_secs_f64(),
        ratio(own, reference)
    );
}
