//! On Fedora CoreOS, `/opt` is a link to `/var/opt`. The files of a Quadlet and its data then have the
//! same path.

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, ImageRegistry, Lab};

use super::push;
use crate::support::{fleet, shell};

const NOTES: &str = "[Container]\nImage=10.99.0.1:5000/notes:1\nNetwork=none\nStopTimeout=0\n\
                     Volume=./settings:/settings:ro\nVolume=./data:/data\n[X-Fleet]\nUpdateSettleSec=0\n";

/// Joins the directories. They keep their files.
const JOIN: &str = "mkdir -p /var/opt; rm -rf /var/opt/fleet; find /opt -mindepth 1 -maxdepth 1 -exec mv -t /var/opt {} +
    rmdir /opt; ln -s var/opt /opt";

fn run(name: &str, story: fn(&Cluster) -> Result<()>) -> Result<()> {
    let lab = Lab::unique(name)?.with_podman()?;
    let registry = ImageRegistry::start(&lab, false)?;
    let cluster = Cluster::boot(lab, 1, Backing::EmbeddedStore, &fleet()?)?;
    push(&cluster, &registry, "notes:1", "exec sleep 9999")?;
    cluster.write_unit("notes/notes.container", NOTES)?;
    story(&cluster).with_context(|| cluster.logs())
}

/// Deploys a version of the settings, and lets the container note that in a directory of its own user.
fn deploy(cluster: &Cluster, version: u32) -> Result<()> {
    cluster.write_unit("notes/settings", &format!("v{version}\n"))?;
    cluster.fleetctl("apply notes")?;
    let note = "cat /settings >>/data/seen; chown -R 999 /data; chmod 700 /data";
    cluster
        .fleetctl(&format!("exec notes sh -ec '{note}'"))
        .map(drop)
}

fn ensure_seen(cluster: &Cluster, directory: &str, expected: &str) -> Result<()> {
    let seen = shell(
        cluster,
        "m1",
        &format!("xargs <$(echo /var/opt/fleet/notes/{directory}/seen)"),
    )?;
    ensure!(seen.trim() == expected, "{directory} has {seen}");
    Ok(())
}

#[test]
fn data_outlasts_the_shipped_files() -> Result<()> {
    run("ostree", |cluster| {
        shell(cluster, "m1", &format!("mkdir -p /opt; {JOIN}"))?;
        (1..=3).try_for_each(|version| deploy(cluster, version))?;
        cluster.fleetctl("destroy notes")?;
        ensure_seen(cluster, "data", "v1 v2 v3")
    })
}

mod long {
    use super::*;

    /// Before 1.6.0, the data of each version ended up among its shipped files.
    #[test]
    fn an_upgrade_takes_the_data_out_of_the_shipped_files() -> Result<()> {
        run("ostree-old", |cluster| {
            deploy(cluster, 1)?;
            let set_aside =
                "cd /root; mv /var/opt/fleet/notes/data v1; readlink -f /opt/fleet/notes >tree";
            shell(cluster, "m1", set_aside)?;
            deploy(cluster, 2)?;
            let misplace =
                "cd /root; mv v1 $(cat tree)/data; mv /var/opt/fleet/notes/data /opt/fleet/notes/";
            shell(cluster, "m1", &format!("{misplace}; {JOIN}"))?;
            let machine = cluster.machine("m1")?;
            let process = machine.main_pid("notes.service")?;
            cluster.replace_fleet("m1", fleet()?)?;
            cluster.fleetctl("exec notes sh -c 'echo upgraded >>/data/seen'")?;
            ensure!(machine.main_pid("notes.service")? == process);
            ensure_seen(cluster, "data", "v2 upgraded")?;

            machine.read(["systemctl", "restart", "fleet", "notes"])?;
            ensure!(cluster.fleetctl("exec notes cat /settings")?.contains("v2"));
            (3..=5).try_for_each(|version| deploy(cluster, version))?;
            ensure_seen(cluster, "data", "v2 upgraded v3 v4 v5")?;
            ensure_seen(cluster, ".recovered-*/data", "v1")
        })
    }
}
