//! A release treats units as systemd does on one machine: services with their helpers, running jobs,
//! timers, conditions, and crashes.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster};

use crate::support::{ensure_failed_with, run_story, stderr_of, wait_for_state};

/// Writes a version of a service and of its helper, which runs on the same machine.
fn write_pair(cluster: &Cluster, version: u32, helper_command: &str) -> Result<()> {
    let options = "Instances=2\nUpdateSettleSec=2\n";
    let version = format!("Environment=VERSION={version}");
    cluster.write_unit(
        "cart/cart@.service",
        &format!("[Service]\n{version}\nExecStart=/bin/sleep infinity\n[X-Fleet]\n{options}"),
    )?;
    cluster.write_unit(
        "cart/cart-log@.service",
        &format!(
            "[Unit]\nRequires=cart@%i.service\nAfter=cart@%i.service\n\
             [Service]\n{version}\nExecStart={helper_command}\n\
             [X-Fleet]\nMachineOf=cart@%i.service\n{options}"
        ),
    )
}

fn ensure_versions(cluster: &Cluster, version: u32) -> Result<()> {
    for unit in [
        "cart@1",
        "cart@2",
        "cart-log@1",
        "cart-log@2",
        "cart@",
        "cart-log@",
    ] {
        let file = cluster.fleetctl(&format!("cat {unit}"))?;
        ensure!(
            file.contains(&format!("VERSION={version}\n")),
            "{unit}: {file}"
        );
    }
    Ok(())
}

#[test]
fn a_service_and_its_helper_are_released_together() -> Result<()> {
    run_story("release-pair-s", 2, Backing::EmbeddedStore, |cluster| {
        const RUNS: &str = "/bin/sleep infinity";
        write_pair(cluster, 1, RUNS)?;
        cluster.fleetctl("apply cart")?;
        write_pair(cluster, 2, RUNS)?;
        cluster.fleetctl("apply cart")?;
        ensure_versions(cluster, 2)?;

        write_pair(
            cluster,
            3,
            "/bin/sh -c \"sleep 1; echo no configuration; exit 1\"",
        )?;
        let failed = cluster.try_fleetctl("apply cart")?;
        ensure_failed_with(&failed, "no configuration")?;
        ensure_versions(cluster, 2)?;
        for unit in ["cart@1", "cart@2", "cart-log@1", "cart-log@2"] {
            cluster.wait_active(&format!("{unit}.service"))?;
        }
        Ok(())
    })
}

/// Writes a version of a job that leaves a file when it has ended, and its timer.
fn write_job(cluster: &Cluster, result: &str) -> Result<()> {
    cluster.write_unit(
        "backup/backup.service",
        &format!(
            "[Service]\nType=oneshot\nExecStart=/bin/sleep 8\nExecStart=/bin/touch /var/{result}\n"
        ),
    )?;
    cluster.write_unit(
        "backup/backup.timer",
        "[Timer]\nOnActiveSec=1s\nAccuracySec=100ms\n",
    )
}

fn a_running_job_ends_before_it_is_replaced_or_moved() -> Result<()> {
    run_story("release-job-s", 2, Backing::EmbeddedStore, |cluster| {
        let job = "backup.service";
        write_job(cluster, "first")?;
        cluster.fleetctl("apply backup")?;
        wait_for_state(cluster, job, "activating")?;
        write_job(cluster, "second")?;
        cluster.fleetctl("apply backup")?;
        let machine = cluster.wait_where(job, "has ended", |rows| match rows {
            [row] if row.active == "inactive" => Some(row.machine.clone()),
            _ => None,
        })?;
        cluster.machine(&machine)?.read_file("/var/first")?;

        cluster.fleetctl("start --no-block backup")?;
        wait_for_state(cluster, job, "activating")?;
        let id = cluster.machine(&machine)?.id().to_owned();
        cluster.fleetctl(&format!("drain {id}"))?;
        cluster.machine(&machine)?.read_file("/var/second")?;

        // an operator who stops a job means it
        cluster.fleetctl("stop backup")?;
        write_job(cluster, "third")?;
        cluster.fleetctl("apply backup")?;
        cluster.fleetctl("start --no-block backup")?;
        wait_for_state(cluster, job, "activating")?;
        cluster.fleetctl("stop backup")?;
        cluster.fleetctl("destroy backup.timer backup.service")?;
        for machine in ["m1", "m2"] {
            ensure!(cluster.machine(machine)?.read_file("/var/third").is_err());
        }
        Ok(())
    })
}

fn a_release_is_judged_as_on_one_machine() -> Result<()> {
    run_story("release-judged-s", 2, Backing::EmbeddedStore, |cluster| {
        // a service that becomes the job of a timer does not run before its time
        cluster.write_unit(
            "r/report.service",
            "[Service]\nExecStart=/bin/sleep infinity\n",
        )?;
        cluster.fleetctl("apply r")?;
        let job = "[Service]\nType=oneshot\nExecStart=/bin/touch /var/sent\n";
        cluster.write_unit("r/report.service", job)?;
        cluster.write_unit("r/report.timer", "[Timer]\nOnCalendar=yearly\n")?;
        cluster.fleetctl("apply r")?;
        let again = cluster.try_fleetctl("apply r")?;
        ensure!(
            stderr_of(&again).contains("2 unchanged"),
            "{}",
            stderr_of(&again)
        );
        for machine in ["m1", "m2"] {
            ensure!(cluster.machine(machine)?.read_file("/var/sent").is_err());
        }

        // an exit counts at once, however long systemd waits before it restarts the unit
        let mail = |seconds: &str| {
            format!("[Service]\nExecStart=/bin/sleep {seconds}\nRestart=always\nRestartSec=1h\n")
        };
        cluster.write_unit("m/mail.service", &mail("infinity"))?;
        cluster.fleetctl("apply m")?;
        cluster.write_unit("m/mail.service", &mail("1"))?;
        ensure_failed_with(&cluster.try_fleetctl("apply m")?, "exited without an error")?;
        cluster.wait_active("mail.service")?;

        // machines that skip a global unit do not hold it up
        cluster.machine("m1")?.write_file("/srv/card0", "")?;
        let gpu = |time: &str| {
            format!(
                "[Unit]\nConditionPathExists=/srv/card0\n[Service]\nExecStart=/bin/sleep {time}\n\
                 [X-Fleet]\nGlobal=true\nUpdateSettleSec=1\n"
            )
        };
        cluster.start("gpu.service", &gpu("infinity"))?;
        cluster.wait_where("gpu.service", "runs on one of two machines", |rows| {
            let active = rows.iter().filter(|row| row.active == "active").count();
            (rows.len() == 2 && active == 1).then_some(())
        })?;
        cluster.write_unit("gpu.service", &gpu("1d"))?;
        cluster.fleetctl("start --replace gpu.service")?;
        ensure!(cluster.fleetctl("cat gpu")?.contains("sleep 1d"));
        Ok(())
    })
}

mod long {
    crate::support::tests! {
                a_running_job_ends_before_it_is_replaced_or_moved,
        a_release_is_judged_as_on_one_machine,
    }
}
