//! Jobs: their recorded runs, and what they do on their next machine.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Cluster, wait_for};

use crate::eventually::wait_for_output;
use crate::support::{ensure_failed_with, stories, wait_for_state, wait_until_moved};

const STAMP: &str = "/var/lib/systemd/timers/stamp-backup.timer";

fn job(command: &str) -> String {
    format!("[Service]\nType=oneshot\nExecStart=/bin/sh -c '{command}'\n")
}

/// Waits until `fleetctl runs` lists these results and messages.
fn wait_for_runs(cluster: &Cluster, unit: &str, expected: &[&str]) -> Result<()> {
    wait_for(
        &format!("{unit} to have the runs {expected:?}"),
        Duration::from_secs(60),
        || {
            let table = cluster.fleetctl(&format!("runs --no-legend {unit}"));
            let table = table.map_err(|error| error.to_string())?;
            let results = table.lines().map(|line| {
                let cells = line.split('\t').filter(|cell| !cell.is_empty());
                Vec::from_iter(cells.skip(4)).join(" ")
            });
            results
                .eq(expected.iter().copied())
                .then_some(())
                .ok_or(table)
        },
    )
}

fn wait_for_activity(cluster: &Cluster, unit: &str, activity: &str, machine: &str) -> Result<()> {
    let list = format!("list-units --no-legend --activity {activity} --machine {machine} {unit}");
    wait_for_output(cluster, &list, unit)
}

/// Waits until `migrate.service` is finished on a machine, and checks that it has not run there.
fn ensure_not_migrated_on(cluster: &Cluster, machine: &str) -> Result<()> {
    wait_for_activity(cluster, "migrate.service", "finished", machine)?;
    let mark = cluster.machine(machine)?.read_file("/root/migrated");
    ensure!(mark.is_err(), "migrate.service ran again on {machine}");
    Ok(())
}

stories! {
    a_job_that_ends_while_fleetd_is_down_has_its_result(1)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let command = "until test -e /run/go; do sleep 0.1; done; echo done";
        cluster.write_unit("migrate.service", &job(command))?;
        cluster.fleetctl("start --no-block migrate")?;
        wait_for_runs(cluster, "migrate", &["running -"])?;
        // the restart of fleetd lets the job end, and waits for that
        let drop_in = "[Service]\nExecStartPre=+/bin/sh -c 'touch /run/go; \
                       while systemctl list-jobs | grep -q migrate; do sleep 0.1; done'\n";
        let restart = "d=/run/systemd/system/fleet.service.d; mkdir -p $d; echo \"$0\" >$d/job.conf
            systemctl daemon-reload; systemctl restart fleet; rm $d/job.conf; systemctl daemon-reload";
        cluster.machine("m1")?.read(["sh", "-ec", restart, drop_in])?;
        wait_for_runs(cluster, "migrate", &["succeeded done"])
    }

    jobs_continue_on_their_next_machine(3)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.fleetctl("cordon m1 m2")?;
        cluster.start("migrate.service", &job("touch /root/migrated; echo first; echo on %H"))?;
        cluster.start("prepare.service", &(job("echo on %H") + "RemainAfterExit=yes\n"))?;
        cluster.write_unit("bad.service", &job("echo disk full; exit 3"))?;
        cluster.fleetctl("load bad")?;
        let needs_bad = job("true") + "[Unit]\nRequires=bad.service\nAfter=bad.service\n";
        ensure!(cluster.start("report.service", &needs_bad).is_err());
        wait_for_activity(cluster, "report.service", "dependency-stopped", "m3")?;
        cluster.write_unit("long.service", &job("sleep infinity"))?;
        cluster.fleetctl("start --no-block long")?;
        let failure = "failed exit status 3: disk full";
        wait_for_runs(cluster, "", &[failure, "running -", "succeeded on m3", "succeeded on m3"])?;
        cluster.fleetctl("destroy bad report")?;
        ensure_failed_with(&cluster.try_fleetctl("runs bad")?, "does not exist")?;
        cluster.fleetctl("submit bad")?;
        wait_for_runs(cluster, "bad", &[])?;

        // The timer last elapsed before a date that has passed, and m3 is lost before it catches up.
        cluster.write_unit("backup.service", "[Service]\nExecStart=/bin/echo on %H\n")?;
        let timer = "[Timer]\nOnCalendar=2020-01-01\nOnCalendar=2150-01-01\nPersistent=yes\n\
                     AccuracySec=1ms\n[X-Fleet]\nMachineOf=backup.service\n";
        cluster.fleetctl("load backup")?;
        cluster.start("backup.timer", timer)?;
        cluster.machine("m3")?.read(["touch", "--no-create", "--date=2019-01-01", STAMP])?;
        cluster.machine("m3")?.read(["systemctl", "stop", "backup.timer"])?;
        wait_for_state(cluster, "backup.timer", "inactive")?;
        wait_for_runs(cluster, "backup.timer", &[])?;
        // a repeated start changes nothing
        cluster.fleetctl("start migrate")?;

        cluster.fleetctl("uncordon m2")?;
        cluster.machine("m3")?.kill()?;
        wait_for_runs(cluster, "backup.timer", &["succeeded on m2"])?;
        wait_for_runs(cluster, "long", &["running -", "lost -"])?;
        wait_for_runs(cluster, "prepare", &["succeeded on m2", "succeeded on m3"])?;
        ensure_not_migrated_on(cluster, "m2")?;

        cluster.fleetctl("stop long")?;
        wait_for_runs(cluster, "long", &["failed signal 15", "lost -"])?;
        cluster.fleetctl("uncordon m1")?;
        cluster.fleetctl("drain m2")?;
        wait_until_moved(cluster, "backup.timer", "m2")?;
        ensure_not_migrated_on(cluster, "m1")?;
        cluster.fleetctl("restart migrate")?;
        wait_for_runs(cluster, "migrate", &["succeeded on m1", "succeeded on m3"])?;
        wait_for_runs(cluster, "backup", &["succeeded on m2"])
    }
}
