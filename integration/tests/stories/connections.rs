//! The connections to a superseded copy of a unit end, and no others.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::failover::{Failover, Fault, Way};
use integration::{Backing, Cluster, Fleet, Lab, Machine};

use crate::eventually::wait_for_text;
use crate::support::{KEY_PREFIX, etcdctl, wait_until_moved};

const ECHO: &str = "/mnt/shared/echo.py";
const ABORTED: &str = "ConnectionAbortedError";
const RESET: &str = "ConnectionResetError";
const FLOATING: &str = "10.99.200.50";

/// Aborts the connections of a server, and drops the resets, which a neighbor's queue might keep.
const ABORT_SILENTLY: &str = "nft 'add table inet quiet
    add chain inet quiet output { type filter hook output priority 0; }
    add rule inet quiet output tcp sport 8402 drop'
    ss --kill state established 'sport = 8402'
    nft delete table inet quiet";

/// Starts a unit that listens on `m3`, without `Port=`.
fn start_server(cluster: &Cluster, name: &str, port: u16, options: &str) -> Result<()> {
    let text = format!(
        "[Service]\nExecStart=/usr/bin/python3 {ECHO} serve {port}\n[X-Fleet]\n{options}\n"
    );
    cluster.start(&format!("{name}.service"), &text)?;
    if cluster.wait_active(&format!("{name}.service"))? != "m3" {
        cluster.fleetctl(&format!("move {name} m3"))?;
    }
    wait_for_text(&[&format!(":{port}")], || recorded_servers(cluster)).map(drop)
}

fn recorded_servers(cluster: &Cluster) -> Result<String> {
    etcdctl(
        cluster,
        &["get", "--prefix", &format!("{KEY_PREFIX}servers/")],
    )
}

/// Opens a connection that only waits.
fn connect(client: &Machine, name: &str, address: &str, port: u16) -> Result<()> {
    let line = format!(
        "systemd-run -p Restart=on-failure -p StartLimitBurst=1000 python3 {ECHO} wait {name} {address} {port}"
    );
    client.read(line.split(' '))?;
    wait_for_text(&["open"], || state(client, name)).map(drop)
}

fn state(client: &Machine, name: &str) -> Result<String> {
    client.read(["cat", &format!("/root/{name}")])
}

fn wait_until(error: &str, client: &Machine, name: &str) -> Result<()> {
    wait_for_text(&[error], || state(client, name)).map(drop)
}

/// Probes as fleetd does. The answers have arrived when a later connection to the server is open.
fn probe_all(client: &Machine, address: &str, port: u16) -> Result<()> {
    client.read(["fleetd", "end-connections", "\"probeAll\""])?;
    connect(client, "later", address, port)
}

fn ensure_open(client: &Machine, names: &[&str]) -> Result<()> {
    for name in names {
        let state = state(client, name)?;
        ensure!(state == "open", "the connection {name}: {state}");
    }
    Ok(())
}

fn install_echo(cluster: &Cluster) -> Result<[&Machine; 2]> {
    let machines = [cluster.machine("m1")?, cluster.machine("m3")?];
    let path = machines[0].shared_storage().join("echo.py");
    std::fs::write(path, include_str!("connections/echo.py"))?;
    Ok(machines)
}

/// With `agent_ttl`, which other stories set, a machine gets no unit back.
fn with_default_settings(lab: Lab, story: impl FnOnce(&Cluster) -> Result<()>) -> Result<()> {
    let cluster = Cluster::boot(lab, 3, Backing::EmbeddedStore, &Fleet::built()?)?;
    story(&cluster).with_context(|| cluster.logs())
}

#[test]
fn only_connections_to_superseded_copies_end() -> Result<()> {
    with_default_settings(Lab::unique("superseded")?, |cluster| {
        let [client, server] = install_echo(cluster)?;
        let address = server.address().to_string();
        start_server(cluster, "plain", 8401, "")?;
        start_server(
            cluster,
            "pinned",
            8402,
            &format!("MachineID={}", server.id()),
        )?;
        server.read(["systemd-run", "python3", ECHO, "serve", "8403"])?;
        for (name, port) in [("plain", 8401), ("pinned", 8402), ("foreign", 8403)] {
            connect(client, name, &address, port)?;
        }

        // after a short outage, the machine gets its unit back
        server.cut()?;
        wait_until_moved(cluster, "plain.service", "m3")?;
        server.heal()?;
        cluster.wait_where("plain.service", "back on m3", |rows| {
            matches!(rows, [row] if row.machine == "m3").then_some(())
        })?;
        cluster.wait_for_votes()?;
        ensure_open(client, &["plain", "pinned", "foreign"])?;

        server.kill()?;
        wait_until(ABORTED, client, "plain")?;
        ensure_open(client, &["pinned", "foreign"])?;
        let logged = "ended the connections to a superseded copy unit=plain.service count=1";
        wait_for_text(&[logged], || client.journal("fleet.service"))?;

        // the next boot knows no old connection
        server.boot()?;
        connect(client, "new", &address, 8402)?;
        wait_until(RESET, client, "pinned")?;
        probe_all(client, &address, 8402)?;
        ensure_open(client, &["new"])
    })
}

#[test]
fn only_the_old_connections_to_an_address_end() -> Result<()> {
    with_default_settings(Lab::unique("old-address")?, |cluster| {
        let [client, server] = install_echo(cluster)?;
        start_server(cluster, "vip", 8401, &format!("Address={FLOATING}/16"))?;
        connect(client, "old", FLOATING, 8401)?;
        wait_for_text(&[FLOATING], || recorded_servers(cluster))?;
        server.kill()?;
        wait_until(RESET, client, "old")?;
        connect(client, "new", FLOATING, 8401)?;
        probe_all(client, FLOATING, 8401)?;
        ensure_open(client, &["new"])
    })
}

#[test]
fn a_client_learns_of_a_close_that_an_outage_has_swallowed() -> Result<()> {
    with_default_settings(Lab::unique("lost-close")?, |cluster| {
        let [client, server] = install_echo(cluster)?;
        cluster.fleetctl("cluster network enable")?;
        start_server(
            cluster,
            "pinned",
            8402,
            &format!("MachineID={}", server.id()),
        )?;
        let private = server.read([
            "sh",
            "-c",
            "ip -4 -o address show fleet0 | grep -oP 'inet \\K[0-9.]+'",
        ])?;
        for (name, away) in [("client-away", client), ("server-away", server)] {
            connect(client, name, &private, 8402)?;
            away.cut()?;
            let other = cluster.machine("m2")?;
            wait_for_text(&["2"], || {
                other.read(["sh", "-c", "fleetctl list-machines --no-legend | wc -l"])
            })?;
            let abort = server.read(["sh", "-ec", ABORT_SILENTLY])?;
            ensure!(abort.contains(":8402"), "{abort}");
            ensure_open(client, &[name])?;
            away.heal()?;
            wait_until(RESET, client, name)?;
            cluster.wait_for_members(3)?;
            cluster.wait_for_votes()?;
        }
        Ok(())
    })
}

/// Without an end of its connection, a client would hang for 15 minutes or more.
fn clients_work_again(way: Way, faults: &[Fault]) -> Result<()> {
    with_default_settings(Lab::unique("clients")?.with_docker()?, |cluster| {
        let failover = Failover::deploy(cluster, way)?;
        for &fault in faults {
            for recovery in failover.measure(fault, Duration::from_secs(60))? {
                let works = recovery.clients.iter().all(|(_, time)| time.is_some());
                ensure!(works, "{fault:?}: {recovery:?}");
            }
        }
        Ok(())
    })
}

#[test]
fn clients_with_default_settings_survive_a_power_cut() -> Result<()> {
    clients_work_again(Way::Volume, &[Fault::PowerCut])
}

mod long {
    use super::{Fault, Result, Way, clients_work_again};

    const FAULTS: [Fault; 3] = [Fault::CutCable, Fault::Pause, Fault::PowerCut];

    #[test]
    fn clients_of_replicated_volumes_survive_each_fault() -> Result<()> {
        clients_work_again(Way::Volume, &FAULTS)
    }

    #[test]
    fn clients_of_patroni_survive_each_fault() -> Result<()> {
        clients_work_again(Way::Patroni, &FAULTS)
    }

    #[test]
    fn clients_of_plain_units_survive_each_fault() -> Result<()> {
        clients_work_again(Way::Plain, &FAULTS)
    }
}
