//! Services that fail: what fleetctl reports, and when they are rescheduled.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Cluster, wait_for};

use crate::eventually::{wait_for_output, wait_until_destroyed};
use crate::support::{SLEEP, stories};

stories! {
    start_reports_a_service_that_exits_immediately(1, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        for (case, program, restart, started) in [
            ("a", "false", "no", false),
            ("b", "true", "no", true),
            ("c", "false", "always", false),
        ] {
            let text = format!("[Service]\nExecStart=/bin/{program}\nRestart={restart}\n");
            cluster.write_unit(&format!("{case}@.service"), &text)?;
            let start = format!("cd /root/units; for i in $(seq 10); do fleetctl start {case}@$i 2>&1; echo exit $?; done");
            let printed = cluster.machine("m1")?.read(["bash", "-c", &start])?;
            let wanted = if started { "exit 0" } else { "exit 1" };
            let right = printed.lines().filter(|line| *line == wanted).count();
            ensure!(right == 10, "/bin/{program} with Restart={restart}: {printed}");
            ensure!(started || printed.contains("status=1/FAILURE"), "{printed}");
        }
        Ok(())
    }

    a_failed_unit_can_be_replaced(1, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        for round in 0..10 {
            cluster.write_unit("web.service", &format!("[Service]\nExecStart=/bin/false {round}\n"))?;
            let failed = cluster.try_fleetctl("start --replace web.service")?;
            ensure!(!failed.status.success(), "/bin/false does not start");
            cluster.write_unit("web.service", &format!("{SLEEP}# {round}\nRestartSec={round}\n"))?;
            cluster.fleetctl("start --replace web.service")?;
        }
        Ok(())
    }

    a_failing_unit_is_rescheduled(2, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.write_unit("bad.service", "[Service]\nExecStart=/bin/false\n[X-Fleet]\nRescheduleAfter=2\n")?;
        cluster.try_fleetctl("start bad.service")?;
        let first = cluster.wait_where("bad.service", "has failed", |rows| match rows {
            [row] if row.active == "failed" => Some(row.machine.clone()),
            _ => None,
        })?;
        cluster.wait_where("bad.service", "is elsewhere", |rows| match rows {
            [row] if row.active == "failed" && row.machine != first => Some(()),
            _ => None,
        })?;
        let why = cluster.fleetctl("why bad.service")?;
        ensure!(why.contains("is excluded after 2 failures"), "{why}");
        wait_for_output(cluster, "why bad.service", "failed 2 times; not restarted on this machine (RescheduleAfter=2)")?;
        wait_for("another attempt on the first machine", Duration::from_secs(180), || {
            let rows = cluster.units().map_err(|error| format!("{error:#}"))?;
            match rows.as_slice() {
                [row] if row.machine == first => Ok(()),
                _ => Err(format!("{rows:?}")),
            }
        })
    }

    a_skipped_unit_goes_to_the_next_machine(2)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let unit = format!("[Unit]\nConditionPathExists=/run/data\n{SLEEP}");
        cluster.write_unit("web.service", &unit)?;
        cluster.fleetctl("start --no-block web.service")?;
        wait_for_output(cluster, "why --output json web.service", "\"skipped\": true")?;
        ensure!(cluster.try_fleetctl("status web.service")?.status.code() == Some(3), "the unit keeps a machine");
        cluster.machine("m2")?.read(["touch", "/run/data"])?;
        cluster.fleetctl("start --no-block web.service")?;
        ensure!(cluster.wait_active("web.service")? == "m2", "another start is another attempt");
        cluster.fleetctl("destroy web.service")?;
        wait_until_destroyed(cluster, "web.service")?;
        cluster.machine("m2")?.read(["rm", "/run/data"])?;
        for name in ["m2", "m1"] {
            cluster.machine(name)?.read(["touch", "/run/data"])?;
            cluster.try_fleetctl("start --no-block web.service")?;
            ensure!(cluster.wait_active("web.service")? == name);
            cluster.fleetctl("destroy web.service")?;
            wait_until_destroyed(cluster, "web.service")?;
            cluster.machine(name)?.read(["rm", "/run/data"])?;
        }

        let job = "[Unit]\nConditionPathExists=!/run/done\n[Service]\nType=oneshot\nExecStart=/bin/touch /run/done\n";
        cluster.start("once.service", job)?;
        cluster.fleetctl("restart once.service")?;
        wait_for_output(cluster, "why --output json once.service", "\"skipped\": true")?;
        let runs = cluster.lab.machines().iter().filter(|it| it.read(["test", "-e", "/run/done"]).is_ok());
        ensure!(runs.count() == 1, "a job that guards itself stays where it has run");
        Ok(())
    }

    a_failing_unit_is_reported_and_does_not_delay_others(1, shared)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.write_unit("bad.service", "[Service]\nType=oneshot\nExecStart=/bin/false\n")?;
        cluster.write_unit("worse.service", "[Service]\nExecStart=relative/path\n")?;
        cluster.write_unit("good.service", SLEEP)?;
        let output = cluster.try_fleetctl("start bad.service worse.service good.service")?;
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(!output.status.success(), "starting units that fail is no success");
        ensure!(stderr.contains("bad.service") && stderr.contains("status=1/FAILURE"), "{stderr}");
        ensure!(stderr.contains("/worse.service:2: "), "the line that systemd rejects: {stderr}");
        ensure!(cluster.wait_active("good.service")? == "m1");
        cluster.wait_where("bad.service", "is shown as failed", |rows| match rows {
            [row] if row.active == "failed" => Some(()),
            _ => None,
        })?;
        cluster.fleetctl("destroy bad.service worse.service")?;
        wait_until_destroyed(cluster, "worse.service")
    }
}
