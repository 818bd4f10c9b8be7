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
