//! Unit types other than services.

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Machine, wait_for};

use crate::eventually::{TIMEOUT, wait_for_output, wait_for_text, wait_until_destroyed};
use crate::support::{SLEEP, ensure_failed_with, stories};

const MOUNT: &str = "[Mount]\nWhat=tmpfs\nWhere=/srv/data\nType=tmpfs\n";

/// Starts a process that keeps a file in [`MOUNT`] open.
fn keep_mount_busy(machine: &Machine) -> Result<()> {
    let user = "exec sleep infinity >/srv/data/log";
    machine.read(["systemd-run", "--service-type=exec", "sh", "-c", user])?;
    wait_for_text(&["log"], || machine.read(["ls", "/srv/data"])).map(drop)
}

/// Starts a unit, waits until it is active, destroys it, and checks that its file has been removed.
fn start_and_destroy(cluster: &Cluster, name: &str, text: &str, sub: &str) -> Result<()> {
    cluster
        .start(name, text)
        .with_context(|| format!("starting {name}"))?;
    cluster.wait_where(name, &format!("is {sub}"), |rows| match rows {
        [row] if row.active == "active" && row.sub == sub => Some(()),
        _ => None,
    })?;
    cluster.fleetctl(&format!("stop {name}"))?;
    ensure!(
        cluster.machine("m1")?.property(name, "ActiveState")? == "inactive",
        "{name} has stopped"
    );
    cluster.fleetctl(&format!("destroy {name}"))?;
    wait_until_destroyed(cluster, name)?;
    let file =
        cluster
            .machine("m1")?
            .run(["test", "-e", &format!("/etc/systemd/system/{name}")])?;
    ensure!(!file.status.success(), "the file of {name} is left behind");
    Ok(())
}

stories! {
    every_unit_type_that_has_a_file_can_be_started(1, shared)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.write_unit("once.service", "[Service]\nType=oneshot\nExecStart=/bin/true\n")?;
        cluster.fleetctl("load once.service")?;
        start_and_destroy(cluster, "scratch.mount", "[Mount]\nWhat=tmpfs\nWhere=/scratch\nType=tmpfs\n", "mounted")?;
        start_and_destroy(cluster, "once.timer", "[Timer]\nOnActiveSec=1h\nUnit=once.service\n", "waiting")?;
        start_and_destroy(cluster, "drop.path", "[Path]\nPathExists=/root/never\nUnit=once.service\n", "waiting")?;
        start_and_destroy(cluster, "talk.socket", "[Socket]\nListenStream=/run/talk.sock\nService=once.service\n", "listening")?;
        Ok(())
    }

    targets_and_slices_can_be_started_through_the_api(1, shared)
    fn story(cluster: &mut Cluster) -> Result<()> {
        // fleetctl appends `.service` to `all.target`, as in fleet 1.0; the API does not
        let put = |name: &str, section: &str, option: &str, value: &str| -> Result<String> {
            let body = format!(r#"{{"desiredState":"launched","options":[{{"section":"{section}","name":"{option}","value":"{value}"}}]}}"#);
            cluster.machine("m1")?.read([
                "curl", "--silent", "--write-out", "%{http_code}", "--unix-socket", "/run/fleet.sock", "--request", "PUT",
                "--header", "Content-Type: application/json", "--data", &body, &format!("http://fleet/fleet/v1/units/{name}"),
            ])
        };
        ensure!(put("all.target", "Unit", "Description", "all of it")? == "201");
        ensure!(put("work.slice", "Slice", "CPUWeight", "50")? == "201");
        for (name, sub) in [("all.target", "active"), ("work.slice", "active")] {
            cluster.wait_where(name, "is active", |rows| match rows {
                [row] if row.active == "active" && row.sub == sub => Some(()),
                _ => None,
            })?;
        }
        // unit types without a unit file are refused
        for name in ["x.scope", "x.snapshot", "x.busname"] {
            let answer = put(name, "Unit", "Description", "none")?;
            ensure!(answer.ends_with("400") && answer.contains("\"message\":\""), "{name}: {answer}");
        }
        let delete = |name: &str| cluster.machine("m1")?.read([
            "curl", "--silent", "--unix-socket", "/run/fleet.sock", "--request", "DELETE", &format!("http://fleet/fleet/v1/units/{name}"),
        ]);
        for name in ["all.target", "work.slice"] {
            delete(name)?;
            wait_until_destroyed(cluster, name)?;
        }
        Ok(())
    }

    a_busy_mount_stays_after_a_failed_restart(1)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let m1 = cluster.machine("m1")?;
        cluster.start("srv-data.mount", MOUNT)?;
        keep_mount_busy(m1)?;
        ensure_failed_with(&cluster.try_fleetctl("restart srv-data.mount")?, "target is busy")?;
        wait_for_output(cluster, "list-unit-files --no-legend --fields=dstate,state", "launched\tlaunched")?;
        cluster.write_unit("app/srv-data.mount", &format!("{MOUNT}Options=size=1M\n"))?;
        ensure_failed_with(&cluster.try_fleetctl("apply app")?, "target is busy")?;
        for _ in 0..2 {
            ensure_failed_with(&cluster.try_fleetctl("stop srv-data.mount")?, "target is busy")?;
        }
        cluster.fleetctl("destroy srv-data.mount")?;
        for _ in 0..2 {
            ensure_failed_with(&cluster.try_fleetctl("apply app")?, "target is busy")?;
        }
        m1.read_file("/srv/data/log").map(drop)
    }

    a_busy_mount_does_not_restart_its_dependents_at_each_attempt_to_stop_it(1, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let m1 = cluster.machine("m1")?;
        cluster.start("srv-data.mount", MOUNT)?;
        cluster.start("web.service", &format!("[Unit]\nRequiresMountsFor=/srv/data\n{SLEEP}"))?;
        keep_mount_busy(m1)?;
        let count_in_log = |message: &str, unit: &str| {
            let log = m1.journal("fleet.service")?;
            anyhow::Ok(log.lines().filter(|line| line.contains(message) && line.contains(unit)).count())
        };
        let wait_for_web = |activity: &str| {
            wait_for_output(cluster, &format!("list-units --no-legend --activity {activity}"), "web.service")
        };
        ensure_failed_with(&cluster.try_fleetctl("stop srv-data.mount")?, "target is busy")?;
        wait_for("three attempts to stop the mount", TIMEOUT, || match count_in_log("stopping unit", "srv-data.mount") {
            Ok(3..) => Ok(()),
            other => Err(format!("{other:?}")),
        })?;
        wait_for_web("dependency-stopped")?;
        ensure!(count_in_log("starting unit", "web.service")? == 1, "web.service was started between the attempts");
        cluster.fleetctl("start srv-data.mount")?;
        wait_for_web("running")
    }

    a_service_that_answers_sigterm_with_an_error_returns_with_its_dependency(1, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let m1 = cluster.machine("m1")?;
        let wait_for_app = |activity: &str| {
            wait_for_output(cluster, &format!("list-units --no-legend --activity {activity}"), "app.service")
        };
        // without After=, the service is still stopping when its dependency is back
        let like_java = "[Unit]\nRequires=db.service\n[Service]\nType=notify\nNotifyAccess=all\n\
            ExecStart=/bin/sh -c 'trap \"sleep 1; exit 143\" TERM; systemd-notify --ready; sleep infinity & wait'\n";
        cluster.start("db.service", SLEEP)?;
        cluster.start("app.service", like_java)?;
        cluster.fleetctl("stop db.service")?;
        wait_for_app("dependency-stopped")?;
        cluster.fleetctl("start db.service")?;
        wait_for_app("running")?;

        let first_run = m1.property("app.service", "InvocationID")?;
        cluster.fleetctl("restart db.service")?;
        wait_for("another run of the service", TIMEOUT, || match m1.property("app.service", "InvocationID") {
            Ok(run) if !run.is_empty() && run != first_run => Ok(()),
            other => Err(format!("{other:?}")),
        })?;
        wait_for_app("running")?;

        // the same exit is a failure if fleetd has not caused it
        m1.read(["systemctl", "kill", "app.service"])?;
        wait_for_app("failed")
    }

    install_sections_apply_until_the_next_boot(1, shared)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.start("main.service", SLEEP)?;
        let side = format!("{SLEEP}[Install]\nWantedBy=main.service\nAlias=side-by-side.service\n");
        cluster.start("side@1.service", &side.replace("Alias=side-by-side.service\n", ""))?;
        cluster.start("side.service", &side)?;
        let m1 = cluster.machine("m1")?;
        let wants = m1.property("main.service", "Wants")?;
        ensure!(wants.contains("side.service") && wants.contains("side@1.service"), "{wants}");
        ensure!(m1.property("side.service", "Names")?.contains("side-by-side.service"));
        ensure!(m1.read(["systemctl", "is-enabled", "side.service"])? == "enabled-runtime");
        let links = m1.read(["sh", "-c", "find /etc/systemd/system -type l -lname '*side*' | wc -l"])?;
        ensure!(links == "0", "no links in /etc");
        // an invalid [Install] section does not delay other units
        cluster.write_unit("odd.service", &format!("{SLEEP}[Install]\nAlias=odd.socket\n"))?;
        cluster.write_unit("next.service", SLEEP)?;
        cluster.try_fleetctl("start --block-attempts=3 odd.service next.service")?;
        ensure!(cluster.wait_active("next.service")? == "m1");
        cluster.fleetctl("destroy odd.service side.service side@1.service main.service next.service")?;
        for unit in ["odd.service", "side.service", "side@1.service", "main.service"] {
            wait_until_destroyed(cluster, unit)?;
        }
        let left = m1.read(["sh", "-c", "find /run/systemd/system -name '*side*' | wc -l"])?;
        ensure!(left == "0", "links are left behind");
        Ok(())
    }
}
