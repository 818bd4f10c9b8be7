//! A Compose file becomes an application, and `fleetctl exec` enters its containers.

use anyhow::{Result, ensure};
use integration::{Cluster, ImageRegistry};

use super::push;
use crate::eventually::wait_for_text;
use crate::exec::ensure_end_with_client;

const COMPOSE: &str = r#"
services:
  db:
    image: 10.99.0.1:5000/box:1
    command: sh -c 'echo "$$0$$2 100%" >/data/index.html; exec httpd -f -p 80 -h /data' "" ";" rows
    init: true
    volumes: [data:/data]
    healthcheck:
      test: ["CMD-SHELL", "test \"$$(wget -qO- http://localhost/)\" = 'rows 100%'"]
      interval: 1s
  web:
    image: 10.99.0.1:5000/box:1
    init: true
    environment: {TITLE: 'a "b" $$c 5% \d', PASSWORD: "${PASSWORD}"}
    secrets: [key]
    volumes: [./uploads:/uploads]
    depends_on: {db: {condition: service_healthy}}
volumes: {data: }
secrets: {key: {file: key.txt}}
"#;

const PROBE: &str = "exec shop-web sh -c 'set -f; IFS=; busybox printf \"%s\\n\" $TITLE $PASSWORD; \
                     cat /run/secrets/key /uploads/a; wget -qO- http://db/'";

fn ensure_context(cluster: &Cluster) -> Result<()> {
    let seen = cluster.fleetctl(PROBE)?;
    let expected = "a \"b\" $c 5% \\d\np w$\nopen sesame\nkept\nrows 100%\n";
    ensure!(seen == expected, "{seen}");
    Ok(())
}

fn story(cluster: &mut Cluster, registry: &ImageRegistry) -> Result<()> {
    push(cluster, registry, "box:1", "exec sleep 99999")?;
    cluster.write_unit("old/compose.yaml", COMPOSE)?;
    cluster.write_unit("old/.env", "PASSWORD='p w$'\n")?;
    cluster.write_unit("old/key.txt", "open sesame\n")?;
    cluster.fleetctl("convert old/compose.yaml shop")?;
    cluster.fleetctl("apply shop")?;
    cluster.fleetctl("exec shop-web sh -c 'cat >/uploads/a' <<END\nkept\nEND")?;
    ensure_context(cluster)?;
    ensure_end_with_client(cluster, "shop-web.service")?;

    let machine = cluster.machine(&cluster.wait_active("shop-web.service")?)?;
    cluster.fleetctl("stop shop-web")?;
    ensure_context(cluster)?;
    let failed = cluster.try_fleetctl("exec shop-web sh -c 'exit 7'")?;
    ensure!(failed.status.code() == Some(7), "{failed:?}");
    let left = "echo left: $(podman ps -a --format {{.Names}}; podman secret ls --quiet) end";
    wait_for_text(&["left: systemd-shop-db end"], || {
        machine.read(["sh", "-c", left])
    })
    .map(drop)
}

const DEFAULTS: &str = r#"
services:
  reader:
    image: 10.99.0.1:5000/box:1
    init: true
    user: "1000"
    command: httpd -f -p 80 -h /data
    volumes: ["./data:/data:ro"]
  writer:
    image: 10.99.0.1:5000/box:1
    init: true
    restart: always
    volumes: [./data/uploads:/uploads, /anonymous]
"#;

/// A user listens on port 80, sees another container's directory within its own, and an anonymous
/// volume outlasts a restart.
fn defaults(cluster: &mut Cluster, registry: &ImageRegistry) -> Result<()> {
    push(cluster, registry, "box:1", "exec sleep 99999")?;
    cluster.write_unit("old/compose.yaml", DEFAULTS)?;
    cluster.fleetctl("convert old/compose.yaml shop")?;
    cluster.fleetctl("apply shop")?;
    cluster
        .fleetctl("exec shop-writer sh -c 'echo shared >/uploads/a; echo kept >/anonymous/a'")?;
    cluster.fleetctl("restart shop-writer")?;
    let seen = cluster
        .fleetctl("exec shop-writer sh -c 'wget -qO- http://reader/uploads/a; cat /anonymous/a'")?;
    ensure!(seen == "shared\nkept\n", "{seen}");
    Ok(())
}

fn a_converted_application_has_the_defaults_of_docker() -> anyhow::Result<()> {
    crate::quadlets::run("compose-defaults", 1, |cluster, registry| {
        defaults(cluster, &registry)
    })
}

#[test]
fn a_converted_application_runs_and_can_be_entered() -> anyhow::Result<()> {
    crate::quadlets::run("compose", 2, |cluster, registry| story(cluster, &registry))
}

mod long {
    crate::support::tests! {
        a_converted_application_has_the_defaults_of_docker,
    }
}
