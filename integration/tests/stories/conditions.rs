//! Commands use what the machines have checked.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster};

use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::{
    SLEEP, ensure_failed_with, ensure_undisturbed, etcdctl, run_story, running_units,
    start_test_unit, stderr_of,
};

/// A unit that listens on its port.
const WEB_ON_M1: &str = "\
[Service]
ExecStart=/bin/busybox httpd -f -p 8081
[X-Fleet]
Prefer=name=m1
Port=8081
HealthCheck=tcp://localhost:8081
";

/// Starts a web server that the cluster does not manage.
fn occupy_port(cluster: &Cluster, machine: &str, port: &str) -> Result<String> {
    let server = ["systemd-run", "/bin/busybox", "httpd", "-f", "-p", port];
    cluster.machine(machine)?.read(server)
}

fn install_program(cluster: &Cluster, machine: &str) -> Result<String> {
    cluster
        .machine(machine)?
        .read(["cp", "/bin/sleep", "/srv/app"])
}

fn a_unit_runs_where_its_program_is(cluster: &Cluster) -> Result<()> {
    install_program(cluster, "m2")?;
    let unit =
        "[Service]\nExecStart=/srv/app infinity\n[X-Fleet]\nPrefer=name=m1\nUpdateSettleSec=1\n";
    cluster.write_unit("app/app.service", unit)?;
    cluster.fleetctl("apply app")?;
    ensure!(cluster.wait_active("app.service")? == "m2");
    wait_for_output(cluster, "cluster status", "app.service would stay down")?;

    let before = running_units(cluster)?;
    ensure_failed_with(&cluster.try_fleetctl("move app m1")?, "/srv/app")?;
    ensure_undisturbed(cluster, &before)?;
    install_program(cluster, "m1")?;
    cluster.fleetctl("move app m1").map(drop)
}

fn a_listener_on_the_loopback_address_is_named(cluster: &Cluster) -> Result<()> {
    cluster.write_unit(
        "web/web.service",
        "[Service]\nExecStart=/bin/busybox httpd -f -p 127.0.0.1:8080\n\
         [X-Fleet]\nPort=http:8080\nHealthCheck=tcp://localhost:8080\nUpdateSettleSec=1\n",
    )?;
    let applied = cluster.try_fleetctl("apply web")?;
    ensure!(
        applied.status.success() && stderr_of(&applied).contains("it listens at 127.0.0.1"),
        "{applied:?}"
    );
    Ok(())
}

fn checks_activate_no_service(cluster: &Cluster) -> Result<()> {
    cluster.write_unit("lazy/lazy.service", SLEEP)?;
    cluster.write_unit(
        "lazy/lazy.socket",
        "[Socket]\nListenStream=8081\n[X-Fleet]\nPort=http:8081\nUpdateSettleSec=1\n",
    )?;
    cluster.fleetctl("apply lazy")?;
    wait_for_output(
        cluster,
        "cluster status",
        "a connection would start its service",
    )?;
    let machine = cluster.machine(&cluster.wait_active("lazy.socket")?)?;
    ensure!(machine.main_pid("lazy.service")? == "0");
    Ok(())
}

#[test]
fn programs_and_ports_are_checked() -> Result<()> {
    run_story("conditions-e", 2, Backing::Etcd, |cluster| {
        cluster.ensure_certificates()?;
        a_unit_runs_where_its_program_is(cluster)?;
        a_listener_on_the_loopback_address_is_named(cluster)?;
        checks_activate_no_service(cluster)
    })
}

#[test]
fn a_drain_moves_a_unit_that_announces_a_port_of_the_machines() -> Result<()> {
    run_story("announced-port", 2, Backing::Etcd, |cluster| {
        cluster.ensure_certificates()?;
        for (machine, port) in [("m1", "8080"), ("m2", "8080"), ("m2", "8081")] {
            occupy_port(cluster, machine, port)?;
        }
        let options = "[X-Fleet]\nPrefer=name=m1\nPort=8080\n";
        cluster.write_unit("site.service", &format!("{SLEEP}{options}"))?;
        cluster.fleetctl("start site")?;
        ensure!(cluster.wait_active("site.service")? == "m1");

        cluster.write_unit("web.service", WEB_ON_M1)?;
        cluster.fleetctl("start web")?;
        wait_for_output(cluster, "cluster status", "another program has port 8081")?;
        ensure_failed_with(&cluster.try_fleetctl("drain m1")?, "a free port 8081")?;
        ensure!(cluster.wait_active("web.service")? == "m1");

        cluster.fleetctl("destroy web")?;
        cluster.fleetctl("drain m1")?;
        ensure!(cluster.wait_active("site.service")? == "m2");
        Ok(())
    })
}

/// Waits until the store has a machine's result for port 8081 of another machine.
fn wait_until_tried(cluster: &Cluster, client: &str, server: &str) -> Result<String> {
    let (client, server) = (cluster.machine(client)?, cluster.machine(server)?);
    let key = format!("{}/path:{}:8081", client.id(), server.address());
    wait_for_text(&[&key], || {
        etcdctl(cluster, &["get", "--prefix", "--keys-only", "/"])
    })
}

#[test]
fn a_drain_still_avoids_a_taken_port_after_a_restart_of_fleetd() -> Result<()> {
    run_story("taken-port", 3, Backing::Etcd, |cluster| {
        cluster.ensure_certificates()?;
        occupy_port(cluster, "m2", "8081")?;
        occupy_port(cluster, "m3", "8081")?;
        cluster.write_unit("web.service", WEB_ON_M1)?;
        cluster.fleetctl("start web")?;
        wait_until_tried(cluster, "m2", "m3")?;
        wait_until_tried(cluster, "m3", "m2")?;
        let before = running_units(cluster)?;
        ensure_failed_with(&cluster.try_fleetctl("drain m1")?, "a free port 8081")?;

        let m1 = cluster.machine("m1")?;
        m1.read(["systemctl", "restart", "fleet.service"])?;
        start_test_unit(cluster, "test.service")?;
        ensure_failed_with(&cluster.try_fleetctl("drain m1")?, "a free port 8081")?;
        ensure_undisturbed(cluster, &before)
    })
}
