//! `apply` and `start` tell the truth about units that cannot run, or can run only on some machines.

use anyhow::{Result, ensure};
use integration::Backing;

use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::{SLEEP, ensure_failed_with, run_story, stderr_of, wait_until_moved};

fn apply_fails_each_time_for_a_unit_that_cannot_run() -> Result<()> {
    run_story("cannot-run-s", 1, Backing::EmbeddedStore, |cluster| {
        for (name, option, cause) in [
            (
                "asserts",
                "[Unit]\nAssertPathExists=/missing",
                "AssertPathExists=/missing",
            ),
            (
                "requires",
                "[Unit]\nRequires=missing.service",
                "missing.service",
            ),
            ("pending", "[X-Fleet]\nMachineMetadata=disk=ssd", "disk=ssd"),
        ] {
            cluster.write_unit(
                &format!("{name}/{name}.service"),
                &format!("{SLEEP}{option}\n"),
            )?;
            for _ in 0..2 {
                ensure_failed_with(&cluster.try_fleetctl(&format!("apply {name}"))?, cause)?;
            }
        }
        cluster.machine("m1")?.write_file("/missing", "")?;
        cluster.fleetctl("start asserts")?;
        cluster.wait_active("asserts.service").map(drop)
    })
}

#[test]
fn exec_conditions_and_assertions_choose_machines() -> Result<()> {
    run_story("exec-condition-s", 2, Backing::EmbeddedStore, |cluster| {
        cluster.machine("m2")?.write_file("/srv/card0", "")?;
        let condition = "ExecCondition=/usr/bin/test -e /srv/card0";
        let options = "[X-Fleet]\nUpdateSettleSec=1\n";
        for version in 1..=2 {
            let unit =
                format!("{SLEEP}{condition}\nEnvironment=V={version}\n{options}Global=yes\n");
            cluster.write_unit("gpu/gpu.service", &unit)?;
            let applied = cluster.try_fleetctl("apply gpu")?;
            let text = String::from_utf8_lossy(&applied.stdout).into_owned() + &stderr_of(&applied);
            ensure!(
                applied.status.success() && text.contains("skipped on 1 machine"),
                "{text}"
            );
        }
        ensure!(cluster.fleetctl("cat gpu")?.contains("V=2"));

        let assertion = "[Unit]\nAssertPathExists=/srv/card0";
        for (name, check) in [("a.service", condition), ("b.service", assertion)] {
            cluster.start(name, &format!("{SLEEP}{check}\n{options}Prefer=name=m1\n"))?;
            ensure!(cluster.wait_active(name)? == "m2");
        }

        cluster.start(
            "c.service",
            &format!("{SLEEP}{condition}\n{options}Prefer=name=m2\n"),
        )?;
        ensure_failed_with(&cluster.try_fleetctl("move c m1")?, "c.service skipped on")?;
        wait_until_moved(cluster, "c.service", "m1").map(drop)
    })
}

#[test]
fn a_crashed_unit_is_reported_and_started_before_its_pause_ends() -> Result<()> {
    run_story("restart-pause-s", 1, Backing::EmbeddedStore, |cluster| {
        let m1 = cluster.machine("m1")?;
        cluster.start(
            "mail.service",
            &format!("{SLEEP}Restart=always\nRestartSec=1h\n"),
        )?;
        m1.read(["systemctl", "kill", "--signal=KILL", "mail.service"])?;
        wait_for_output(cluster, "events --kind failed mail.service", "mail.service")?;
        cluster.fleetctl("start mail")?;
        ensure!(m1.property("mail.service", "SubState")? == "running");
        Ok(())
    })
}

fn an_update_waits_for_dependent_jobs_and_reports_broken_dependents() -> Result<()> {
    run_story("dependents-s", 1, Backing::EmbeddedStore, |cluster| {
        let m1 = cluster.machine("m1")?;
        let write_db = |version: u32| {
            let unit = format!("{SLEEP}Environment=V={version}\n[X-Fleet]\nUpdateSettleSec=5\n");
            cluster.write_unit("app/db.service", &unit)
        };
        let needs_db = "[Unit]\nRequires=db.service\nAfter=db.service\n[Service]\n";
        let backup = "Type=oneshot\nExecStart=/bin/sh -c 'until test -e /srv/go; do sleep 0.2; done'\n\
                      ExecStart=/bin/touch /srv/saved\n";
        let web = "ExecStart=/bin/sh -c 'test ! -e /srv/broken && exec sleep infinity'\n\
                   [X-Fleet]\nUpdateSettleSec=1\n";
        cluster.write_unit("app/backup.service", &format!("{needs_db}{backup}"))?;
        cluster.write_unit("app/backup.timer", "[Timer]\nOnCalendar=yearly\n")?;
        cluster.write_unit("app/web.service", &format!("{needs_db}{web}"))?;
        write_db(1)?;
        cluster.fleetctl("apply app")?;

        m1.read(["systemctl", "start", "--no-block", "backup.service"])?;
        wait_for_output(cluster, "list-units --state activating", "backup.service")?;
        write_db(2)?;
        std::thread::scope(|scope| {
            let applied = scope.spawn(|| cluster.fleetctl("apply app"));
            let waits = wait_for_text(&["waiting for the end of a running job"], || {
                m1.journal("fleet.service")
            });
            m1.write_file("/srv/go", "")?;
            applied.join().unwrap().and(waits)
        })?;
        m1.read_file("/srv/saved")?;

        m1.write_file("/srv/broken", "")?;
        write_db(3)?;
        ensure_failed_with(
            &cluster.try_fleetctl("apply app")?,
            "web.service has failed",
        )
    })
}

#[test]
fn a_failed_start_names_the_dependency_and_its_cause() -> Result<()> {
    run_story("dependency-s", 1, Backing::EmbeddedStore, |cluster| {
        let needs = |option: &str, unit: &str| {
            format!("{SLEEP}[Unit]\n{option}={unit}.service\nAfter={unit}.service\n")
        };
        let disk = "[Service]\nType=oneshot\nExecStart=/bin/sh -c 'echo no disk; exit 1'\n";
        cluster.write_unit("disk.service", disk)?;
        cluster.write_unit("db.service", &needs("Requires", "disk"))?;
        cluster.write_unit("web.service", &needs("Requires", "db"))?;
        cluster.write_unit("idle.service", SLEEP)?;
        cluster.write_unit("report.service", &needs("Requisite", "idle"))?;
        cluster.fleetctl("load disk db idle")?;
        let cause = "dependency disk.service has failed: no disk";
        ensure_failed_with(&cluster.try_fleetctl("start web")?, cause)?;
        let cause = "dependency not active: idle.service";
        ensure_failed_with(&cluster.try_fleetctl("start report")?, cause)
    })
}

#[test]
fn start_and_restart_wait_for_a_global_unit_that_has_failed() -> Result<()> {
    run_story("global-start-s", 2, Backing::EmbeddedStore, |cluster| {
        let m2 = cluster.machine("m2")?;
        let unit = format!(
            "{SLEEP}ExecStartPre=/usr/bin/test -e /srv/ok\n[X-Fleet]\nGlobal=yes\nUpdateSettleSec=0\n"
        );
        cluster.machine("m1")?.write_file("/srv/ok", "")?;
        cluster.start("probe.service", &unit)?;
        wait_for_output(cluster, "list-units --activity failed", "probe.service")?;
        for command in ["start probe", "restart probe"] {
            ensure_failed_with(&cluster.try_fleetctl(command)?, "ExecStartPre=")?;
        }
        m2.write_file("/srv/ok", "")?;
        cluster.fleetctl("restart probe")?;
        ensure!(m2.property("probe.service", "ActiveState")? == "active");
        let listed = cluster.fleetctl("list-units --no-legend --fields=activity,restarts")?;
        ensure!(
            listed
                .split_whitespace()
                .eq(["running", "0", "running", "0"]),
            "{listed}"
        );
        Ok(())
    })
}

mod long {
    crate::support::tests! {
        apply_fails_each_time_for_a_unit_that_cannot_run,
        an_update_waits_for_dependent_jobs_and_reports_broken_dependents,
    }
}
