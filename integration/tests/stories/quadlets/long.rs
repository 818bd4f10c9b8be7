//! Quadlets under faults, and the kinds that the short story does not have.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use integration::{Cluster, ImageRegistry, Machine};

use super::{all_output, ensure_contains, push, run, wait_for_page, web_server, write_application};
use crate::eventually::{wait_for_output, wait_for_text, wait_until_destroyed};
use crate::support::{edit, ensure_failed_with, wait_for_state, wait_until_moved};

const GENERATOR: &str = "/usr/lib/systemd/system-generators/podman-system-generator";

/// A container without data, which ignores SIGTERM as the first process of its container.
const API: &str = "[Container]\nImage=10.99.0.1:5000/web:1\nPublishPort=8081:8080\nStopTimeout=1\n\
                   [X-Fleet]\nUpdateSettleSec=2\n";

fn machine_of<'a>(cluster: &'a Cluster, unit: &str) -> Result<&'a Machine> {
    cluster.machine(&cluster.wait_active(unit)?)
}

#[test]
fn failed_updates_leave_the_application_running() -> Result<()> {
    run("quadlets-updates", 2, |cluster, registry| {
        push(cluster, &registry, "web:stable", &web_server("v1"))?;
        push(
            cluster,
            &registry,
            "web:crash",
            "echo fatal: no database >&2; exit 3",
        )?;
        registry.push(cluster.machine("m1")?, "web:large", &web_server("v2"), 30)?;
        write_application(cluster)?;
        cluster.fleetctl("apply shop")?;
        let machine = machine_of(cluster, "web.service")?;

        edit(cluster, "shop/web.container", ":stable", ":crash")?;
        ensure_failed_with(&cluster.try_fleetctl("apply shop")?, "fatal: no database")?;
        wait_for_page(cluster, machine, 8080, "v1 hello s3cret after: v1")?;

        let pid = machine.main_pid("web.service")?;
        edit(cluster, "shop/web.container", ":crash", ":large")?;
        let downloads = "/var/lib/fleet/images/downloads";
        machine.read(["mount", "-t", "tmpfs", "-o", "size=1m", "full", downloads])?;
        ensure_failed_with(
            &cluster.try_fleetctl("apply shop")?,
            "no space left on device",
        )?;
        machine.read(["umount", downloads])?;
        drop(registry);
        ensure_failed_with(&cluster.try_fleetctl("apply shop")?, "connection refused")?;

        let _registry = ImageRegistry::start(&cluster.lab, true)?;
        ensure_failed_with(
            &cluster.try_fleetctl("apply shop")?,
            "authentication required",
        )?;
        ensure!(
            machine.main_pid("web.service")? == pid,
            "the container was restarted"
        );
        cluster.write_unit(
            "shop/credentials/registry-auth.json",
            &ImageRegistry::login(),
        )?;
        cluster.fleetctl("apply shop")?;
        wait_for_page(cluster, machine, 8080, "v2 hello")?;

        edit(cluster, "shop/shop.pod", "8080:8080", "8090:8080")?;
        edit(cluster, "shop/data.volume", "]", "]\nLabel=tier=gold")?;
        ensure_contains(
            &all_output(cluster, "apply shop")?,
            &["does not change the existing volume"],
        )?;
        wait_for_page(cluster, machine, 8090, "v2 hello")?;

        cluster.fleetctl("stop shop.pod")?;
        wait_for_state(cluster, "web.service", "inactive")?;
        cluster.fleetctl("start shop.pod")?;
        wait_for_page(cluster, machine, 8090, "v2 hello")
    })
}

#[test]
fn containers_move_with_their_images_and_data_stays() -> Result<()> {
    run("quadlets-moves", 3, |cluster, registry| {
        push(cluster, &registry, "web:stable", &web_server("v1"))?;
        push(cluster, &registry, "web:1", &web_server("first"))?;
        write_application(cluster)?;
        edit(
            cluster,
            "shop/data.volume",
            "]",
            "]\n[X-Fleet]\nConstraint=name!=m1",
        )?;
        cluster.write_unit("shop/api.container", &format!("{API}Constraint=name!=m1\n"))?;
        cluster.fleetctl("apply shop")?;
        push(cluster, &registry, "web:1", &web_server("second"))?;

        // the old copy runs until the next machine has the image
        let first = machine_of(cluster, "api.service")?;
        drop(registry);
        for other in cluster
            .lab
            .machines()
            .iter()
            .filter(|it| it.name() != first.name())
        {
            other.read([
                "sh",
                "-c",
                "podman images -q 10.99.0.1:5000/web | xargs -rn1 podman rmi; true",
            ])?;
        }
        cluster.fleetctl(&format!("drain --no-block {}", first.id()))?;
        wait_for_output(cluster, "why api.container", "connection refused")?;
        wait_for_page(cluster, first, 8081, "first")?;
        let _registry = ImageRegistry::start(&cluster.lab, false)?;
        let second = cluster.machine(&wait_until_moved(cluster, "api.service", first.name())?)?;
        wait_for_page(cluster, second, 8081, "first")?;
        cluster.fleetctl(&format!("uncordon {}", first.id()))?;

        let with_data = machine_of(cluster, "web.service")?;
        cluster.fleetctl(&format!("move api.container {}", with_data.id()))?;
        with_data.kill()?;
        wait_until_moved(cluster, "api.service", with_data.name())?;
        wait_for_output(cluster, "why web.container", "Sticky=")?;
        with_data.boot()?;
        wait_for_page(cluster, with_data, 8080, "v1 hello s3cret after: v1")
    })
}

#[test]
fn a_fenced_container_is_replaced_within_half_a_minute() -> Result<()> {
    run("quadlets-fence", 3, |cluster, registry| {
        push(cluster, &registry, "web:1", &web_server("v1"))?;
        let fenced = API.replace("StopTimeout=1\n", "") + "Fence=yes\nConstraint=name!=m1\n";
        cluster.start("api.container", &fenced)?;
        let first = machine_of(cluster, "api.service")?;
        let cut_at = Instant::now();
        first.cut()?;
        wait_until_moved(cluster, "api.service", first.name())?;
        ensure!(
            first.processes("httpd").is_empty(),
            "the container runs twice"
        );
        ensure!(
            cut_at.elapsed() < Duration::from_secs(30),
            "{:?}",
            cut_at.elapsed()
        );
        Ok(())
    })
}

#[test]
fn machines_follow_their_podman_and_remove_unused_images() -> Result<()> {
    run("quadlets-podman", 1, |cluster, registry| {
        let machine = cluster.machine("m1")?;
        push(cluster, &registry, "web:1", &web_server("v1"))?;
        let hide = format!("mv {GENERATOR} {GENERATOR}.old && systemctl restart fleet");
        machine.read(["sh", "-c", &hide])?;
        cluster.write_unit("api.container", API)?;
        cluster.fleetctl("start --no-block api.container")?;
        wait_for_output(cluster, "why api.container", "has no podman")?;
        machine.read(["mv", &format!("{GENERATOR}.old"), GENERATOR])?;
        wait_for_page(cluster, machine, 8081, "v1")?;

        cluster.fleetctl("destroy api.container")?;
        wait_until_destroyed(cluster, "api.service")?;
        cluster.fleetctl("start api.container")?;
        let pid = machine.main_pid("api.service")?;
        let upgrade = format!(
            "rm {GENERATOR} && cat >{GENERATOR} <<'END' && chmod +x {GENERATOR}\n#!/bin/sh\n\
             [ $1 = -version ] && exec echo 9.9.9\n/usr/libexec/podman/quadlet \"$@\" | sed 's/^Delegate=/Nice=1\\n&/'\nEND"
        );
        machine.read(["sh", "-c", &upgrade])?;
        wait_for_text(&["1"], || machine.property("api.service", "Nice"))?;
        machine.read(["systemctl", "restart", "fleet"])?;
        cluster.fleetctl("start api.container")?;
        ensure!(
            machine.main_pid("api.service")? == pid,
            "the container was restarted"
        );

        // podman has to kill the program
        cluster.fleetctl("stop api.container")?;
        ensure!(machine.property("api.service", "Result")? == "success");

        push(cluster, &registry, "web:2", &web_server("v2"))?;
        cluster.write_unit(
            "other.container",
            &API.replace("web:1", "web:2\nColour=red"),
        )?;
        ensure_failed_with(&cluster.try_fleetctl("start other.container")?, "Colour")?;
        let unused = format!("{}/web:2", ImageRegistry::address());
        let pull_earlier = format!(
            "podman pull -q {unused} && r=$(podman inspect -f '{{{{index .RepoDigests 0}}}}' {unused}) && \
             podman pull -q $r && podman untag {unused} {unused} && cd /var/lib/fleet/images/pulled && \
             touch $(echo $r | tr / +) && touch -d yesterday * && systemctl restart fleet"
        );
        machine.read(["sh", "-c", &pull_earlier])?;
        let count = "echo images: $(podman images -q 10.99.0.1:5000/web | wc -l)";
        wait_for_text(&["images: 1"], || machine.read(["sh", "-c", count]))?;
        drop(registry);
        cluster.fleetctl("start api.container")?;
        machine.read(["podman", "kill", "systemd-api"])?;
        wait_for_state(cluster, "api.service", "failed")
    })
}

const MANIFEST: &str = "apiVersion: v1\nkind: Pod\nmetadata: {name: kube}\nspec:\n  containers:\n  \
                        - {name: web, image: '10.99.0.1:5000/web:1', ports: [{containerPort: 8080, hostPort: 8085}]}\n";

/// Writes what the name of another unit resolves to, and what a relative directory has.
const CLIENT: &str = "Image=base.image\nRunInit=true\nVolume=./site:/www\n\
                      Exec=sh -c 'until wget -qO /www/index.html http://1.web.fleet.internal:8081; do sleep 1; done; \
                      cat /www/note >>/www/index.html; exec httpd -f -p $$PORT -h /www'\n";

#[test]
fn templates_manifests_and_builds_run_and_resolve_names() -> Result<()> {
    run("quadlets-kinds", 1, |cluster, registry| {
        push(cluster, &registry, "web:1", &web_server("v1"))?;
        let client =
            |port, options| format!("[Container]\n{CLIENT}Environment=PORT={port}\n{options}\n");
        let build = "[Build]\nImageTag=localhost/built\nSetWorkingDirectory=unit\n";
        for (name, text) in [
            ("base.image", "[Image]\nImage=10.99.0.1:5000/web:1\n"),
            (
                "web@.container",
                "[Container]\nImage=base.image\nPublishPort=808%i:8080\n[X-Fleet]\nInstances=2\n",
            ),
            ("container.d/init.conf", "[Container]\nRunInit=true\n"),
            (
                "web@2.container.d/greeting.conf",
                "[Container]\nEnvironment=GREETING=second\n",
            ),
            (
                "bridge/bridge.container",
                &client(8083, "PublishPort=8083:8083"),
            ),
            ("bridge/site/note", "through the default network"),
            ("host/host.container", &client(8084, "Network=host")),
            ("host/site/note", "through the machine's network"),
            ("manifest.kube", "[Kube]\nYaml=manifest.yaml\n"),
            ("manifest.yaml", MANIFEST),
            ("built/own.build", build),
            (
                "built/Containerfile",
                "FROM 10.99.0.1:5000/web:1\nENV GREETING=built\n",
            ),
            (
                "built.container",
                "[Container]\nImage=own.build\nPublishPort=8086:8080\n",
            ),
        ] {
            cluster.write_unit(&format!("kinds/{name}"), text)?;
        }
        cluster.fleetctl("apply kinds")?;
        let machine = cluster.machine("m1")?;
        for (port, text) in [
            (8082, "v1 second"),
            (8083, "through the default network"),
            (8084, "through the machine's network"),
            (8085, "v1"),
            (8086, "v1 built"),
        ] {
            wait_for_page(cluster, machine, port, text)?;
        }
        let written = machine.read(["cat", "/var/opt/fleet/bridge/site/index.html"])?;
        ensure_contains(&written, &["v1"])?;
        ensure_contains(&cluster.fleetctl("list-endpoints")?, &["8082"])
    })
}

const BOX: &str =
    "[X-Fleet]\nUpdateSettleSec=1\n[Container]\nImage=10.99.0.1:5000/box:1\nRunInit=true\n";

#[test]
fn an_init_container_runs_once_in_each_pod() -> Result<()> {
    run("quadlets-init", 1, |cluster, registry| {
        push(cluster, &registry, "box:1", "exec sleep 9999")?;
        // the members of a pod share /dev/shm
        let init = "Pod=shop.pod\nExec=busybox mkdir /dev/shm/once\n\
                    [Service]\nType=oneshot\nRemainAfterExit=yes\n";
        let app =
            "Pod=shop.pod\nEnvironment=V=1\n[Unit]\nRequisite=init.service\nAfter=init.service\n";
        cluster.write_unit("shop/shop.pod", "[Pod]\nPodName=first\n")?;
        cluster.write_unit("shop/init.container", &format!("{BOX}{init}"))?;
        cluster.write_unit("shop/app.container", &format!("{BOX}{app}"))?;
        cluster.fleetctl("apply shop")?;
        edit(cluster, "shop/shop.pod", "first", "second")?;
        cluster.fleetctl("apply shop")?;

        edit(cluster, "shop/shop.pod", "second", "third")?;
        edit(
            cluster,
            "shop/app.container",
            "Environment=V=1",
            "Exec=busybox false",
        )?;
        ensure_failed_with(&cluster.try_fleetctl("apply shop")?, "app.service")?;
        cluster.wait_active("app.service")?;

        ensure_failed_with(&cluster.try_fleetctl("restart init")?, "File exists")?;
        cluster.fleetctl("restart shop.pod")?;
        cluster.wait_active("app.service").map(drop)
    })
}

#[test]
fn a_paused_container_stays_healthy() -> Result<()> {
    run("quadlets-pause", 1, |cluster, registry| {
        push(cluster, &registry, "box:1", "exec sleep 9999")?;
        let check = "HealthCmd=test ! -e /sick\nHealthInterval=1s\nHealthRetries=1\n\
                     [X-Fleet]\nHealthCheckAction=report\n";
        cluster.write_unit("shop/a.container", &format!("{BOX}{check}"))?;
        cluster.write_unit(
            "shop/b.container",
            &format!("{BOX}{check}").replace("=1\n[X", "=5\n[X"),
        )?;
        cluster.fleetctl("apply shop")?;
        let pause = "podman pause systemd-a; podman exec systemd-b busybox touch /sick";
        cluster.machine("m1")?.read(["sh", "-ec", pause])?;
        wait_for_output(cluster, "why b", "unhealthy")?;
        let paused = all_output(cluster, "why a")?;
        ensure!(!paused.contains("unhealthy"), "{paused}");
        Ok(())
    })
}

#[test]
fn the_check_of_podman_does_not_end_the_pause_of_a_writer() -> Result<()> {
    run("quadlets-cut", 3, |cluster, registry| {
        push(cluster, &registry, "box:1", "exec sleep 9999")?;
        let options = "Volume=rows:/data\nHealthCmd=test -d /data\nHealthInterval=1s\nHealthRetries=3\n\
                       HealthOnFailure=kill\n[X-Fleet]\nVolumeMode=replicate\nVolumeSize=256M\n";
        cluster.write_unit("shop/db.container", &format!("{BOX}{options}"))?;
        cluster.fleetctl("apply shop")?;
        cluster.wait_for_votes()?;
        cluster.wait_for_replicas("db")?;
        let (machines, holder) = (cluster.lab.machines(), machine_of(cluster, "db.service")?);
        let inspect = |format| holder.read(["podman", "inspect", "--format", format, "systemd-db"]);
        let id = inspect("{{.Id}}")?;

        machines.iter().try_for_each(Machine::cut)?;
        let jobs = || holder.read(["systemctl", "list-jobs", "--full"]);
        wait_for_text(&["fleet:pause-"], jobs)?;
        // the next check waits for the pause, unless the pause has caught a check in progress
        let caught = format!(
            "systemctl list-jobs --full | grep '{id}.* waiting' ||
            systemctl list-units --full --state=running '{id}*.service' | grep {id}",
            id = id.trim()
        );
        wait_for_text(&[id.trim()], || holder.read(["sh", "-c", &caught]))?;
        let last_checks = inspect("{{.State.Health.Log}}")?;
        machines.iter().try_for_each(Machine::heal)?;
        wait_for_output(cluster, "events db", "resumed")?;
        wait_for_text(&["checked"], || {
            ensure!(
                inspect("{{.State.Health.Log}}")? != last_checks,
                "no new check"
            );
            Ok("checked".to_owned())
        })?;
        ensure!(inspect("{{.Id}}")? == id);
        Ok(())
    })
}
