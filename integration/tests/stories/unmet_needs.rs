//! `apply` and `start` tell the truth about units that cannot run, or can run only on some machines.

use anyhow::{Result, ensure};
use integration::Backing;

use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::{SLEEP, ensure_failed_with, run_story};

#[test]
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
            cluster.fleetctl("apply gpu")?;
        }
        ensure!(cluster.fleetctl("cat gpu")?.contains("V=2"));

        let assertion = "[Unit]\nAssertPathExists=/srv/card0";
        for (name, check) in [("a.service", condition), ("b.service", assertion)] {
            cluster.start(name, &format!("{SLEEP}{check}\n{options}Prefer=name=m1\n"))?;
            ensure!(cluster.wait_active(name)? == "m2");
        }
        Ok(())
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

#[test]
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
