//! The protections of a unit reach the containers that it has created, whatever its commands look like.

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Fleet, Lab, Machine, wait_for};

use super::import_image;
use crate::eventually::{TIMEOUT, wait_for_text};
use crate::support::{ensure_failed_with, fleet};

const STAYS_ACTIVE: &str = "Type=oneshot\nRemainAfterExit=yes";

fn with_docker(
    name: &str,
    machines: usize,
    fleet: &Fleet,
    story: fn(&Cluster, &Machine) -> Result<()>,
) -> Result<()> {
    let cluster = Cluster::boot(
        Lab::unique(name)?.with_docker()?,
        machines,
        Backing::EmbeddedStore,
        fleet,
    )?;
    let machine = cluster.machine("m1")?;
    import_image(machine, "docker")?;
    story(&cluster, machine).with_context(|| cluster.logs())
}

/// Writes a unit for `m1`.
fn write(cluster: &Cluster, name: &str, service: &str, options: &str) -> Result<()> {
    let id = cluster.machine("m1")?.id();
    let text =
        format!("[Service]\nTimeoutStopSec=3\n{service}\n[X-Fleet]\nMachineID={id}\n{options}\n");
    cluster.write_unit(&format!("{name}.service"), &text)
}

/// The ID of the running container with this name; empty without one.
fn id(machine: &Machine, name: &str) -> Result<String> {
    machine.read([
        "docker",
        "ps",
        "--quiet",
        &format!("--filter=name=^{name}$"),
    ])
}

fn wait_for_id(machine: &Machine, name: &str, is_wanted: impl Fn(&str) -> bool) -> Result<String> {
    wait_for(&format!("the container {name}"), TIMEOUT, || {
        let id = id(machine, name)?;
        ensure!(is_wanted(&id), "its ID is {id:?}");
        Ok(id)
    })
}

#[test]
fn protections_reach_the_containers_of_a_unit() -> Result<()> {
    with_docker("owners", 3, &fleet()?, |cluster, machine| {
        a_dead_container_is_not_ready(cluster)?;
        a_hung_container_is_replaced(cluster, machine)?;
        a_job_keeps_its_output_and_its_container(cluster, machine)?;
        containers_stop_in_order(cluster, machine)?;
        fenced_containers_end(cluster, machine)
    })
}

fn a_dead_container_is_not_ready(cluster: &Cluster) -> Result<()> {
    write(
        cluster,
        "brief/brief",
        &format!("{STAYS_ACTIVE}\nExecStart=docker run -d --rm box false"),
        "",
    )?;
    ensure_failed_with(
        &cluster.try_fleetctl("apply brief")?,
        "its container has ended",
    )
}

fn a_hung_container_is_replaced(cluster: &Cluster, machine: &Machine) -> Result<()> {
    let check = "HealthCheck=http://localhost:8080/bin/busybox\nHealthCheckIntervalSec=1\nHealthCheckTimeoutSec=2";
    write(
        cluster,
        "hung",
        "ExecStart=docker run --rm --name hung -p 8080:80 box httpd -f",
        check,
    )?;
    cluster.fleetctl("start hung.service")?;
    let first = id(machine, "hung")?;
    // an image of the container has its mark
    let copy = "docker commit hung debug; docker run -d --name admin debug sleep 999";
    machine.read(["sh", "-ec", copy])?;
    machine.freeze("httpd")?;
    wait_for_id(machine, "hung", |id| !id.is_empty() && id != first)?;
    ensure!(
        !id(machine, "admin")?.is_empty(),
        "the administrator's container was stopped"
    );
    cluster.fleetctl("destroy hung").map(drop)
}

fn a_job_keeps_its_output_and_its_container(cluster: &Cluster, machine: &Machine) -> Result<()> {
    let leaves = "Type=oneshot\nEnvironment=PATH=/nowhere\nExecStart=/usr/bin/docker run -d --name left box sleep 999";
    write(cluster, "left", leaves, "")?;
    cluster.fleetctl("start left.service")?;
    wait_for_text(&["inactive"], || {
        machine.property("left.service", "ActiveState")
    })?;
    ensure!(
        !id(machine, "left")?.is_empty(),
        "the job's container was stopped"
    );
    for mode in ["truncate", "file"] {
        let job = format!(
            "Type=oneshot\nStandardOutput={mode}:/root/{mode}\nExecStart=docker run --rm box sh -c 'echo dump'"
        );
        write(cluster, mode, &job, "")?;
        cluster.fleetctl(&format!("start {mode}.service"))?;
        wait_for_text(&["inactive"], || {
            machine.property(&format!("{mode}.service"), "ActiveState")
        })?;
        ensure!(
            machine.read_file(format!("/root/{mode}"))? == b"dump\n",
            "{mode}: lost the output"
        );
    }
    Ok(())
}

fn containers_stop_in_order(cluster: &Cluster, machine: &Machine) -> Result<()> {
    let script = "trap \"sleep $2; echo $1 >>/out/ended; exit\" TERM; echo >/out/$1; while :; do sleep 0.2; done";
    machine.write_file("/out/program", script)?;
    for (name, seconds, order) in [("store", 0, ""), ("client", 2, "After=store.service")] {
        let run = format!("docker run -d --rm -v /out:/out box sh /out/program {name} {seconds}");
        let service =
            format!("{STAYS_ACTIVE}\nTimeoutStopSec=infinity\nExecStart={run}\n[Unit]\n{order}");
        write(cluster, name, &service, "")?;
    }
    cluster.fleetctl("start store.service client.service")?;
    wait_for("the programs", TIMEOUT, || {
        machine.read(["ls", "/out/store", "/out/client"])
    })?;
    cluster.fleetctl("stop store client")?;
    let ended = machine.read(["cat", "/out/ended"])?;
    ensure!(ended == "client\nstore", "{ended:?}");
    Ok(())
}

fn fenced_containers_end(cluster: &Cluster, machine: &Machine) -> Result<()> {
    machine.write_file("/etc/image", "IMAGE=box\n")?;
    machine.read("docker create --name existing box sleep 999".split(' '))?;
    let units = [
        (
            "variable",
            "EnvironmentFile=/etc/image\nExecStart=docker run --name variable ${IMAGE} sh -c 'sleep 999' --name other",
        ),
        (
            "awaited",
            "ExecStartPre=docker run -d --name awaited box sleep 999\nExecStart=docker wait awaited",
        ),
        ("existing", "ExecStart=docker start -a existing"),
    ];
    for (name, service) in units {
        write(cluster, name, service, "Fence=yes")?;
        cluster.fleetctl(&format!("--strict start {name}.service"))?;
        wait_for_id(machine, name, |id| !id.is_empty())?;
    }
    machine.cut()?;
    units
        .iter()
        .try_for_each(|(name, _)| wait_for_id(machine, name, str::is_empty).map(drop))
}

/// At a stop, systemd kills the process that removes a container with `--rm`.
#[test]
fn a_container_that_podman_has_half_removed_frees_its_name() -> Result<()> {
    const KILL_REMOVAL: &str = "id=$(podman create --rm --name half box sleep 1); podman rm half &
        while [ -e /var/lib/containers/storage/*-containers/$id ] && [ -e /proc/$!/exe ]; do :; done
        kill -KILL $!; wait; podman ps --all --format '{{.Names}} {{.State}}'";
    const RUN: &str = "ExecStart=podman run --rm --name half --network none box sleep 999";
    let lab = Lab::unique("half-removed")?.with_podman()?;
    let cluster = Cluster::boot(lab, 1, Backing::EmbeddedStore, &fleet()?)?;
    let machine = cluster.machine("m1")?;
    import_image(machine, "podman")?;
    machine.read(["podman", "create", "--rm", "--name=other", "box", "false"])?;
    wait_for_text(&["half removing"], || {
        machine.read(["sh", "-c", KILL_REMOVAL])
    })?;
    write(&cluster, "half", RUN, "")?;
    cluster.fleetctl("start half.service")?;
    let list = || machine.read(["podman", "ps", "--all", "--format={{.Names}} {{.State}}"]);
    wait_for_text(&["half running", "other created"], list).map(drop)
}

#[test]
fn an_upgrade_adopts_the_containers_that_run() -> Result<()> {
    with_docker("adoption", 1, &Fleet::previous()?, |cluster, machine| {
        let units = [
            (
                "attached",
                "ExecStart=docker run --rm --name attached box sleep 999".to_owned(),
            ),
            (
                "detached",
                format!(
                    "{STAYS_ACTIVE}\nExecStart=docker run -d --rm --name detached box sleep 999"
                ),
            ),
            (
                "nameless",
                format!("{STAYS_ACTIVE}\nExecStart=docker run -d --rm box sleep 999"),
            ),
        ];
        for (name, service) in &units {
            write(cluster, name, service, "")?;
            cluster.fleetctl(&format!("start {name}.service"))?;
        }
        wait_for_id(machine, "attached", |id| !id.is_empty())?;
        let named = "ExecStart=docker run --rm --name named -e DB=db.fleet.internal box sleep 999";
        write(cluster, "named", named, "")?;
        cluster.fleetctl("start named.service")?;
        let first = wait_for_id(machine, "named", |id| !id.is_empty())?;
        let job = "Type=oneshot\nExecStart=docker run --rm --name first -v /out:/out box sh -c 'until [ -e /out/go ]; do sleep 0.2; done'\nExecStart=/bin/touch /out/second";
        write(cluster, "job", job, "")?;
        cluster.fleetctl("start --no-block job.service")?;
        wait_for_id(machine, "first", |id| !id.is_empty())?;
        let all = || machine.read(["docker", "ps", "--quiet"]);
        let before = all()?;
        cluster.replace_fleet("m1", Fleet::built()?)?;
        for name in ["detached", "nameless"] {
            let verdict = format!("/run/fleet/launched/.fleet-health/{name}.service");
            wait_for_text(&["\"ready\""], || machine.read(["cat", &verdict]))?;
        }
        ensure!(all()? == before, "a container was restarted");
        // a job that runs during the upgrade keeps its commands until it has ended
        machine.write_file("/out/go", "")?;
        let files = [
            "ls",
            "/out/second",
            "/etc/systemd/system/job.service.d/00-fleet-containers.conf",
        ];
        wait_for("the job's second command", TIMEOUT, || machine.read(files))?;
        // the drop-in for the cluster's names repeats the command, and needs the mark too
        machine.read(["systemctl", "restart", "named.service"])?;
        wait_for_id(machine, "named", |id| !id.is_empty() && id != first)?;
        cluster.fleetctl("stop attached detached named")?;
        let left = all()?;
        ensure!(left.lines().count() == 1, "{left}");
        Ok(())
    })
}
