//! Timers that choose their machine, and their jobs without `Type=oneshot`.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster};

use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::{SLEEP, ensure_failed_with, run_story};

fn write_timer(cluster: &Cluster, options: &str) -> Result<()> {
    let timer = format!("[Timer]\nOnCalendar=yearly\n[X-Fleet]\nUpdateSettleSec=1\n{options}\n");
    cluster.write_unit("app/backup.timer", &timer)
}

fn a_service_follows_the_requirements_and_conditions_of_its_timer() -> Result<()> {
    run_story("timer-machine-s", 2, Backing::EmbeddedStore, |cluster| {
        let apply_on = |machine: &str, options: &str| -> Result<()> {
            write_timer(cluster, options)?;
            cluster.fleetctl("apply app")?;
            ensure!(cluster.wait_active("backup.timer")? == machine);
            Ok(())
        };
        let condition = |path: &str| format!("[Unit]\nConditionPathExists={path}");
        let service = "[Service]\nExecStart=/bin/true\n[X-Fleet]\nPrefer=name=m1\n";
        cluster.write_unit("app/backup.service", service)?;
        cluster.machine("m2")?.write_file("/srv/tape", "")?;
        apply_on("m2", &condition("/srv/tape"))?;

        // without a condition the service leads, also after a failed update has added one
        apply_on("m2", "")?;
        apply_on("m1", "MachineMetadata=name=m1")?;
        apply_on("m1", "")?;
        write_timer(cluster, &(condition("/etc") + "\nRequires=missing.service"))?;
        ensure_failed_with(&cluster.try_fleetctl("apply app")?, "missing.service")?;
        ensure!(!cluster.fleetctl("cat backup")?.contains("MachineOf"));
        cluster.wait_active("backup.timer")?;
        write_timer(cluster, &condition("/missing"))?;
        ensure_failed_with(&cluster.try_fleetctl("apply app")?, "/missing is not met")?;
        ensure!(!cluster.fleetctl("cat backup.timer")?.contains("/missing"));
        cluster.wait_active("backup.timer")?;

        cluster.fleetctl("destroy backup.timer backup.service")?;
        write_timer(cluster, &condition("/missing"))?;
        ensure!(
            cluster
                .fleetctl("apply app")?
                .contains("backup.timer skipped")
        );
        Ok(())
    })
}

#[test]
fn the_job_of_a_timer_ends_before_it_moves_and_stops_on_request() -> Result<()> {
    run_story("timer-job-s", 2, Backing::EmbeddedStore, |cluster| {
        let (m1, m2) = (cluster.machine("m1")?, cluster.machine("m2")?);
        let job = "[Unit]\nRequires=db.service\nAfter=db.service\n[X-Fleet]\nMachineOf=db.service\n\
                   [Service]\nExecStart=/bin/sh -c \
                   'until test -e /srv/go; do sleep 0.2; done; touch /srv/saved'\n";
        let db = format!("{SLEEP}[X-Fleet]\nPrefer=name=m1\nUpdateSettleSec=1\n");
        cluster.write_unit("app/db.service", &db)?;
        cluster.write_unit("app/backup.service", job)?;
        write_timer(cluster, "")?;
        cluster.fleetctl("apply app")?;

        m1.read(["systemctl", "start", "backup.service"])?;
        wait_for_output(cluster, "list-units --state running", "backup.service")?;
        cluster.fleetctl("move --no-block db m2")?;
        wait_for_text(&["waiting for the end of a running job"], || {
            m1.journal("fleet.service")
        })?;
        wait_for_text(&["inactive"], || m1.property("backup.timer", "ActiveState"))?;
        ensure!(m1.property("db.service", "ActiveState")? == "active");
        wait_for_output(cluster, "events backup.timer", "still running on machine")?;
        ensure_failed_with(&cluster.try_fleetctl("stop backup")?, "fleetctl unload")?;
        m1.write_file("/srv/go", "")?;
        wait_for_text(&["active"], || {
            m2.read(["systemctl", "is-active", "backup.timer"])
        })?;
        wait_for_text(&["saved"], || m1.read(["ls", "/srv"]))?;

        m2.read(["systemctl", "start", "backup.service"])?;
        wait_for_output(
            cluster,
            "list-units --state running -m m2",
            "backup.service",
        )?;
        cluster.fleetctl("stop backup")?;
        wait_for_output(cluster, "runs backup", "signal 15")
    })
}

#[test]
fn interval_timers_continue_on_their_next_machine_and_leave_no_stamps() -> Result<()> {
    run_story("timer-interval-s", 2, Backing::EmbeddedStore, |cluster| {
        let timers = [
            ("boot", "OnBootSec=1ms\nOnUnitActiveSec=1\nPersistent=yes"),
            ("bare", "OnUnitInactiveSec=1"),
        ];
        for (name, options) in timers {
            let job =
                format!("[Service]\nType=oneshot\nExecStart=/bin/sh -c 'echo run >>/srv/{name}'\n");
            let beside = "[X-Fleet]\nMachineOf=db.service\n";
            cluster.write_unit(&format!("{name}.service"), &(job + beside))?;
            let timer = format!(
                "[Timer]\nAccuracySec=1ms\n{options}\n[X-Fleet]\nMachineOf={name}.service\n"
            );
            cluster.write_unit(&format!("{name}.timer"), &timer)?;
        }
        cluster.start("db.service", &format!("{SLEEP}[X-Fleet]\nPrefer=name=m1\n"))?;
        cluster.fleetctl("load boot.service bare.service")?;
        cluster.fleetctl("start boot.timer bare.timer")?;
        cluster.fleetctl("start bare.service")?;
        let keep_running_on = |machine: &str| -> Result<()> {
            let machine = cluster.machine(machine)?;
            for (name, _) in timers {
                let runs = || machine.read(["cat", &format!("/srv/{name}")]);
                wait_for_text(&["run\nrun\nrun"], runs)?;
            }
            Ok(())
        };
        keep_running_on("m1")?;
        cluster.fleetctl("move db m2")?;
        keep_running_on("m2")?;

        cluster.fleetctl("destroy boot.timer")?;
        for machine in ["m1", "m2"] {
            let test = "test -e /var/lib/systemd/timers/stamp-boot.timer || echo removed";
            wait_for_text(&["removed"], || {
                cluster.machine(machine)?.read(["sh", "-c", test])
            })?;
        }
        Ok(())
    })
}

#[test]
fn a_job_that_outlasts_the_interval_of_its_timer_has_results() -> Result<()> {
    run_story("timer-overdue-s", 1, Backing::EmbeddedStore, |cluster| {
        let command = "sleep 3; test -e /srv/ok || { echo no tape; exit 3; }";
        let job = format!("[Service]\nType=oneshot\nExecStart=/bin/sh -c '{command}'\n");
        cluster.write_unit("app/backup.service", &job)?;
        write_timer(cluster, "[Timer]\nOnCalendar=*:*:*\nAccuracySec=1ms")?;
        cluster.fleetctl("apply app")?;
        wait_for_output(cluster, "runs backup", "exit status 3: no tape")?;
        cluster.machine("m1")?.write_file("/srv/ok", "")?;
        wait_for_output(cluster, "runs backup", "succeeded")
    })
}

mod long {
    crate::support::tests! {
        a_service_follows_the_requirements_and_conditions_of_its_timer,
    }
}
