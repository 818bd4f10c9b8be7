//! Services that a socket, a timer or a path starts, and oneshot services.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Cluster, wait_for};

use crate::eventually::{wait_until_destroyed, wait_until_elapsed};
use crate::support::stories;

const MARK: &str = "[Service]\nType=oneshot\nExecStart=/bin/sh -c 'echo ran >>/root/mark'\n";

fn wait_for_mark(cluster: &Cluster, machine: &str) -> Result<()> {
    let machine = cluster.machine(machine)?;
    wait_for("the service to have run", Duration::from_secs(20), || {
        machine
            .read_file("/root/mark")
            .map(drop)
            .map_err(|error| format!("{error:#}"))
    })
}

stories! {
    a_socket_starts_its_service(2, shared)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.write_unit("echo.socket", include_str!("../../../unitfiles/examples/echo.socket"))?;
        cluster.write_unit("echo.service", include_str!("../../../unitfiles/examples/echo.service"))?;
        cluster.fleetctl("load echo.service")?;
        cluster.fleetctl("start echo.socket")?;
        let active_on = cluster.wait_active("echo.socket")?;
        cluster.wait_where("echo.service", "is loaded beside its socket", |rows| match rows {
            [row] if row.machine == active_on && row.active == "inactive" => Some(()),
            _ => None,
        })?;
        let talk = "set -e; exec 3<>/dev/tcp/127.0.0.1/7007; echo hello >&3; read -t 10 answer <&3; echo \"$answer\"";
        ensure!(cluster.machine(&active_on)?.read(["bash", "-c", talk])? == "hello");
        ensure!(cluster.wait_active("echo.service")? == active_on, "the first client starts the service");

        cluster.fleetctl("destroy echo.socket echo.service")?;
        for unit in ["echo.socket", "echo.service"] {
            wait_until_destroyed(cluster, unit)?;
        }
        let refused = cluster.machine(&active_on)?.run(["bash", "-c", talk])?;
        ensure!(!refused.status.success(), "the port still answers");
        Ok(())
    }

    a_timer_starts_its_service(1, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.write_unit("mark.service", MARK)?;
        cluster.write_unit("mark.timer", "[Timer]\nOnActiveSec=1s\nAccuracySec=100ms\n")?;
        cluster.fleetctl("load mark.service")?;
        cluster.fleetctl("start mark.timer")?;
        ensure!(cluster.machine("m1")?.property("mark.timer", "ActiveState")? == "active");
        wait_for_mark(cluster, "m1")
    }

    a_timer_and_its_service_can_be_started_together(1, shared)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.write_unit("mark.service", MARK)?;
        cluster.write_unit("mark.timer", "[Timer]\nOnActiveSec=1s\nAccuracySec=100ms\n")?;
        let alone = cluster.try_fleetctl("start mark.timer")?;
        let printed = String::from_utf8_lossy(&alone.stderr).into_owned();
        ensure!(!alone.status.success(), "a timer without its service has nothing to start: {printed}");
        ensure!(printed.contains("mark.service, which mark.timer activates, is not on this machine"), "{printed}");
        ensure!(printed.contains("MachineOf=mark.service"), "{printed}");

        cluster.fleetctl("start mark.timer mark.service")?;
        let machine = cluster.machine("m1")?;
        ensure!(machine.property("mark.timer", "ActiveState")? == "active");
        wait_until_elapsed(machine, "mark.timer")?;
        wait_for_mark(cluster, "m1")?;

        cluster.fleetctl("destroy mark.timer mark.service")?;
        wait_until_destroyed(cluster, "mark.timer")?;
        wait_until_destroyed(cluster, "mark.service")?;
        machine.read(["rm", "/root/mark"])?;
        cluster.fleetctl("start mark.timer mark.service")?;
        wait_until_elapsed(machine, "mark.timer")?;
        wait_for_mark(cluster, "m1")
    }

    a_path_starts_its_service(1, shared)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.write_unit("mark.service", MARK)?;
        cluster.write_unit("mark.path", "[Path]\nPathExists=/root/go\n")?;
        cluster.fleetctl("load mark.service")?;
        cluster.fleetctl("start mark.path")?;
        ensure!(cluster.machine("m1")?.read_file("/root/mark").is_err(), "too early");
        cluster.machine("m1")?.write_file("/root/go", "")?;
        wait_for_mark(cluster, "m1")?;
        cluster.fleetctl("destroy mark.path mark.service").map(drop)
    }

    a_successful_oneshot_counts_as_started(1, shared)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let printed = cluster.start("mark.service", MARK)?;
        ensure!(printed.contains("Unit mark.service launched on "), "{printed}");
        wait_for_mark(cluster, "m1")?;
        cluster.wait_where("mark.service", "has ended well", |rows| match rows {
            [row] if row.active == "inactive" && row.sub == "dead" => Some(()),
            _ => None,
        })
    }
}
