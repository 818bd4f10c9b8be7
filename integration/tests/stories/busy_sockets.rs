//! Updates, restarts and stops of services that their socket or path unit keeps starting.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Machine};

use crate::eventually::wait_for_text;
use crate::support::{SLEEP, ensure_failed_with, run_story};

/// Answers each client with its argument.
const SERVER: &str = "import socket, sys\nlistener = socket.socket(fileno=3)\n\
                      while True:\n    with listener.accept()[0] as client:\n        \
                      try: client.send(sys.argv[1].encode())\n        except OSError: pass\n";

/// Connects ten times a second, and fails when a connection is refused.
const CLIENT: &str = "while :; do exec 3<>/dev/tcp/127.0.0.1/7402 || exit 1; sleep 0.1; done";

fn write_server(cluster: &Cluster, port: u16, version: &str) -> Result<()> {
    let settle = "[X-Fleet]\nUpdateSettleSec=1\n";
    let socket = format!("[Socket]\nListenStream={port}\n{settle}");
    let service =
        format!("[Service]\nExecStart=/usr/bin/python3 /srv/server.py {version}\n{settle}");
    cluster.write_unit("app/echo.socket", &socket)?;
    cluster.write_unit("app/echo.service", &service)
}

fn wait_for_answer(machine: &Machine, port: u16, version: &str) -> Result<()> {
    let ask = format!("cat </dev/tcp/127.0.0.1/{port}");
    wait_for_text(&[version], || {
        machine.read(["timeout", "20", "bash", "-c", &ask])
    })
    .map(drop)
}

#[test]
fn a_busy_socket_listens_while_its_service_is_updated() -> Result<()> {
    run_story("busy-socket-s", 1, Backing::EmbeddedStore, |cluster| {
        let m1 = cluster.machine("m1")?;
        m1.write_file("/srv/server.py", SERVER)?;
        write_server(cluster, 7402, "v1")?;
        cluster.fleetctl("apply app")?;
        m1.read(["systemd-run", "--unit=client", "bash", "-c", CLIENT])?;
        wait_for_answer(m1, 7402, "v1")?;

        // first as a loaded unit, and after `restart` as a launched one
        for version in ["v2", "v3"] {
            write_server(cluster, 7402, version)?;
            cluster.fleetctl("apply app")?;
            wait_for_answer(m1, 7402, version)?;
            cluster.wait_active("echo.service")?;
            let before = m1.main_pid("echo.service")?;
            cluster.fleetctl("restart echo")?;
            ensure!(m1.main_pid("echo.service")? != before, "not restarted");
        }
        let client = m1.property("client.service", "ActiveState")?;
        ensure!(client == "active", "a connection was refused");
        m1.read(["systemctl", "stop", "client.service"])?;

        // systemd alone refuses to start a socket while its service runs
        write_server(cluster, 7403, "v3")?;
        cluster.fleetctl("apply app")?;
        wait_for_answer(m1, 7403, "v3")?;

        // first the launched unit, then the one that the socket has started
        for _ in 0..2 {
            cluster.wait_active("echo.service")?;
            cluster.fleetctl("stop echo")?;
            ensure!(m1.main_pid("echo.service")? == "0", "not stopped");
            wait_for_answer(m1, 7403, "v3")?;
        }

        // the leader would not check the new version of a service that it takes for idle
        cluster.wait_active("echo.service")?;

        // the waiting client keeps starting the broken version, until systemd lets the socket fail
        let client = "until cat </dev/tcp/127.0.0.1/7403 | grep -q never; do sleep 0.1; done";
        m1.read(["systemd-run", "--unit=waiting", "bash", "-c", client])?;
        cluster.write_unit("app/echo.service", "[Service]\nExecStart=/bin/false\n")?;
        ensure_failed_with(&cluster.try_fleetctl("apply app")?, "echo.service")?;
        wait_for_answer(m1, 7403, "v3")?;
        Ok(())
    })
}

#[test]
fn a_service_is_updated_while_its_path_exists() -> Result<()> {
    run_story("busy-path-s", 1, Backing::EmbeddedStore, |cluster| {
        let m1 = cluster.machine("m1")?;
        // the service follows a unit that names its machine
        let path = format!(
            "[Path]\nPathExists=/etc\n[X-Fleet]\nMachineID={}\n",
            m1.id()
        );
        cluster.write_unit("app/spool.path", &path)?;
        for version in ["VERSION=1", "VERSION=2"] {
            cluster.write_unit(
                "app/spool.service",
                &format!("{SLEEP}Environment={version}\n"),
            )?;
            cluster.fleetctl("apply app")?;
            wait_for_text(&[version], || {
                m1.read([
                    "cat",
                    &format!("/proc/{}/environ", m1.main_pid("spool.service")?),
                ])
            })?;
        }
        ensure!(
            cluster
                .fleetctl("cat spool")?
                .contains("MachineOf=spool.path")
        );
        ensure!(m1.property("spool.path", "ActiveState")? == "active");
        Ok(())
    })
}
