//! Images that travel with their units. `m1` builds them, and runs no unit.

use anyhow::{Result, ensure};
use integration::Cluster;

use super::{all_output, ensure_contains, push, run};
use crate::eventually::wait_for_output;
use crate::support::ensure_failed_with;

const WEB: &str = "[Container]\nImage=localhost/shop\nPublishPort=${PORT_HTTP}:8080\nRunInit=true\n\
    HealthCmd=wget -q -O /dev/null http://localhost:8080/\n\
    [X-Fleet]\nImageFrom=podman\nPort=http:auto\nUpdateOrder=start-first\nUpdateSettleSec=0\n";

fn build(cluster: &Cluster, version: &str) -> Result<String> {
    let script = format!(
        "mkdir -p /root/image; cd /root/image; echo {version} >index.html
         printf 'FROM 10.99.0.1:5000/base:1\\nCOPY index.html /www/\\n' >Containerfile
         podman build -q -t shop ."
    );
    cluster.machine("m1")?.read(["sh", "-ec", &script])
}

#[test]
fn an_image_needs_no_registry_for_an_update_an_undo_and_a_failover() -> Result<()> {
    run("sent-images", 3, |cluster, registry| {
        let m1 = cluster.machine("m1")?;
        let serves = |version| wait_for_output(cluster, "exec web cat /www/index.html", version);
        push(
            cluster,
            &registry,
            "base:1",
            "exec httpd -f -p 8080 -h /www",
        )?;
        cluster.fleetctl("cordon m1")?;
        cluster.write_unit("shop/web.container", WEB)?;
        ensure_failed_with(
            &cluster.try_fleetctl("apply shop")?,
            "cannot find localhost/shop on this computer",
        )?;
        build(cluster, "v1")?;
        ensure_contains(&all_output(cluster, "apply shop")?, &["M of files"])?;
        cluster.fleetctl("apply --dry-run shop")?;
        build(cluster, "v2")?;
        ensure_contains(&all_output(cluster, "apply shop")?, &["K of files"])?;
        serves("v2")?;

        m1.read(["sh", "-ec", "tar -cf /tmp/odd.tar -C /root/image .; podman import --arch s390x /tmp/odd.tar localhost/shop"])?;
        ensure_failed_with(
            &cluster.try_fleetctl("apply shop")?,
            "is built for linux/s390x",
        )?;
        m1.read(["podman", "rmi", "--all", "--force"])?;
        ensure_contains(&all_output(cluster, "apply shop")?, &["keeps its image"])?;
        cluster.fleetctl("undo --set shop")?;
        cluster.wait_for_votes()?;
        cluster
            .machine(&cluster.wait_active("web.service")?)?
            .kill()?;
        serves("v1")?;

        for command in ["export saved", "destroy web", "import saved"] {
            cluster.fleetctl(command)?;
        }
        serves("v1")?;
        let names = cluster
            .machine(&cluster.wait_active("web.service")?)?
            .read(["podman", "images", "--format={{.Repository}}"])?;
        ensure!(
            names.lines().all(|it| it == "localhost/fleet-image"),
            "{names}"
        );
        Ok(())
    })
}

mod long {
    use super::*;

    /// Notes the commands of fleetctl, and refuses those with a word from `/root/refused`.
    const PODMAN: &str = "#!/bin/sh\necho \"$@\" >>/root/commands\n\
        echo \"$@\" | grep -qf /root/refused && exit 1\n\
        exec /usr/bin/podman \"$@\"\n";

    #[test]
    fn known_layers_are_read_only_if_the_cluster_has_lost_them() -> Result<()> {
        run("known-layers", 1, |cluster, registry| {
            let m1 = cluster.machine("m1")?;
            let shell = |script: &str| m1.read(["sh", "-ec", &format!("cd /root; {script}")]);
            let apply = |whole_saves: usize| {
                shell(": >commands; PATH=/root/bin:$PATH fleetctl apply units/shop")?;
                let commands = shell("cat commands")?;
                ensure!(
                    commands.matches("save sha256:").count() == whole_saves,
                    "{commands}"
                );
                shell("fleetctl cat web | grep ImageFiles=")
            };
            m1.write_file("/root/bin/podman", PODMAN)?;
            shell("chmod +x bin/podman; touch refused")?;
            push(
                cluster,
                &registry,
                "base:1",
                "exec httpd -f -p 8080 -h /www",
            )?;
            cluster.write_unit(
                "shop/web.container",
                &WEB.replace("start-first", "stop-first"),
            )?;
            build(cluster, "v1")?;
            apply(1)?;

            for format in ["oci", "docker"] {
                shell(&format!(
                    "cd image; echo {format} >index.html; echo HEALTHCHECK CMD true >>Containerfile
                     podman build -q --format={format} -t shop ."
                ))?;
                let from_changes = apply(0)?;
                shell("fleetctl undo --set shop; echo oci-dir >refused")?;
                ensure!(apply(1)? == from_changes, "the manifests differ");
                shell(": >refused")?;
            }

            shell(
                "systemctl kill -s STOP fleet; rm /var/lib/fleet/*/objects/*; systemctl kill -s KILL fleet",
            )?;
            cluster.wait_active("web.service")?;
            build(cluster, "v2")?;
            apply(1)?;
            wait_for_output(cluster, "exec web cat /www/index.html", "v2").map(drop)
        })
    }
}
