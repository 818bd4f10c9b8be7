//! A unit that calls `docker run`, as in fleet's guides, is its container.

use anyhow::{Result, ensure};
use integration::{Cluster, Machine};

use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::wait_until_moved;

/// It notes each start, and keeps writing.
const LEDGER: &str = r#"[Unit]
After=docker.service
Requires=docker.service
[Service]
TimeoutStartSec=0
StateDirectory=%p
ExecStartPre=-/usr/bin/docker kill %p
ExecStartPre=-/usr/bin/docker rm %p
ExecStartPre=/usr/bin/docker pull busybox
ExecStart=/usr/bin/docker run --name %p -v /var/lib/%p:/data -p 8080:80 -e SELF=ledger.fleet.internal \
    busybox /bin/sh -c "httpd; echo start >>/data/starts; while echo row; do sleep 0.1; done >>/data/rows"
ExecStop=/usr/bin/docker kill %p
[X-Fleet]
VolumeMode=replicate
VolumeSize=256M
"#;

/// Nothing in it stops the container, which keeps writing.
const CARELESS: &str = r#"[Unit]
After=docker.service
Requires=docker.service
[Service]
Type=oneshot
RemainAfterExit=yes
StateDirectory=%p
ExecStart=/usr/bin/docker run --detach --rm --stop-timeout 1 --name %p -v /var/lib/%p:/data \
    busybox /bin/sh -c "while echo row; do sleep 0.01; done >>/data/rows"
[X-Fleet]
VolumeMode=follow
VolumeBackup=daily
"#;

pub(super) fn counts_as_its_container(cluster: &Cluster) -> Result<()> {
    cluster.write_unit("ledger.service", LEDGER)?;
    cluster.write_unit("careless.service", CARELESS)?;
    cluster.fleetctl("start ledger.service careless.service")?;
    is_backed_up_measured_and_stopped(cluster)?;
    is_entered_and_has_the_names(cluster)?;
    let holder = cluster.machine(&cluster.wait_active("ledger.service")?)?;
    holder.read(["systemctl", "restart", "docker.service"])?;
    wait_for_starts(cluster, 2)?;
    is_paused_and_fails_over(cluster, holder)?;
    cluster.fleetctl("stop ledger").map(drop)
}

fn is_backed_up_measured_and_stopped(cluster: &Cluster) -> Result<()> {
    let machine = cluster.machine(&cluster.wait_active("careless.service")?)?;
    cluster.fleetctl("volume backup careless")?;
    // its own control group is empty
    let memory = cluster.fleetctl("list-units --no-legend --fields memory careless")?;
    ensure!(memory.starts_with(char::is_numeric), "{memory}");
    cluster.fleetctl("stop careless")?;
    let left = containers(machine, "careless")?;
    ensure!(left.is_empty(), "{left}");
    Ok(())
}

fn is_entered_and_has_the_names(cluster: &Cluster) -> Result<()> {
    wait_for_starts(cluster, 1)?;
    let machine = cluster.machine(&cluster.wait_active("ledger.service")?)?;
    let outside = cluster.fleetctl("exec ledger cat /etc/machine-id 2>&1")?;
    ensure!(outside.trim() == machine.id(), "{outside}");
    let on_terminal = ["script", "-qec", "fleetctl exec ledger true", "/dev/null"];
    let hint = machine.read(on_terminal)?;
    ensure!(hint.contains("--container enters"), "{hint}");
    let lookup = "exec --container ledger nslookup -type=a ledger.fleet.internal";
    wait_for_output(cluster, lookup, &machine.address().to_string())
}

fn is_paused_and_fails_over(cluster: &Cluster, holder: &Machine) -> Result<()> {
    cluster.wait_for_votes()?;
    // a replica that is two seconds old must have the latest start
    let old = [
        "find",
        "/var/lib/ledger/starts",
        "!",
        "-newermt",
        "3 seconds ago",
    ];
    wait_for_text(&["starts"], || holder.read(old))?;
    cluster.wait_for_replicas("ledger")?;
    holder.cut()?;
    let events = "cat /sys/fs/cgroup/system.slice/docker-*.scope/fleet-paused/cgroup.events";
    wait_for_text(&["populated 1", "frozen 1"], || {
        holder.read(["sh", "-c", events])
    })?;
    let other = cluster
        .lab
        .machines()
        .iter()
        .find(|it| it.name() != holder.name());
    let starts = [
        "fleetctl",
        "exec",
        "--container",
        "ledger",
        "cat",
        "/data/starts",
    ];
    wait_for_text(&["start\nstart\nstart"], || other.unwrap().read(starts))?;
    holder.heal()?;
    wait_until_moved(cluster, "ledger.service", holder.name())?;
    wait_for_text(&["left: ."], || {
        Ok(format!("left: {}.", containers(holder, "ledger")?))
    })
    .map(drop)
}

fn wait_for_starts(cluster: &Cluster, count: usize) -> Result<()> {
    let starts = vec!["start"; count].join("\n");
    wait_for_output(cluster, "exec --container ledger cat /data/starts", &starts)
}

fn containers(machine: &Machine, name: &str) -> Result<String> {
    machine.read([
        "docker",
        "ps",
        "--quiet",
        "--filter",
        &format!("name={name}"),
    ])
}
