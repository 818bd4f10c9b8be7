//! Containers on Debian's docker, with an image from a registry in the lab.

mod classic;
mod comparison;
mod name_servers;
mod ownership;

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Lab, Machine, wait_for};

use crate::eventually::wait_for_text;
use crate::support::{copy_unit_files, fleet, wait_until_moved};

/// Pushes an image with a shell to the registry `$1`.
const PUSH_IMAGE: &str = "set -e
    mkdir -p image/bin
    cp /usr/bin/busybox image/bin/sh
    for name in sleep cat tail nslookup httpd; do ln -s sh image/bin/$name; done
    systemctl start docker.service
    tar -C image -c . | docker import - $1/library/busybox
    docker push $1/library/busybox";

/// Gives a machine the image `box`, which has the programs of busybox.
pub(crate) fn import_image(machine: &Machine, engine: &str) -> Result<()> {
    let script = r#"cd "$(mktemp -d)"; mkdir bin; cp /usr/bin/busybox bin
        for name in sh sleep rm false httpd; do ln -s busybox bin/$name; done
        [ $0 = podman ] || systemctl start docker.service
        tar -c . | $0 import - box"#;
    machine.read(["sh", "-ec", script, engine]).map(drop)
}

/// The example `container.service` stops cleanly. `myapp.service` is the unit file of the original
/// fleet guides.
#[test]
fn containers_stop_and_fail_over() -> Result<()> {
    let lab = Lab::unique("containers")?.with_docker()?;
    let registry = start_registry(&lab)?;
    let cluster = Cluster::boot(lab, 3, Backing::EmbeddedStore, &fleet()?)?;
    story(&cluster, &registry).with_context(|| cluster.logs())
}

fn story(cluster: &Cluster, registry: &str) -> Result<()> {
    let machine = cluster.machine("m1")?;
    machine.read(["sh", "-c", PUSH_IMAGE, "sh", registry])?;
    copy_unit_files(cluster, "examples")?;

    cluster.fleetctl("start examples/container.service")?;
    let machine = cluster.machine(&cluster.wait_active("container.service")?)?;
    wait_for_greeting(machine, "container.service")?;
    cluster.fleetctl("stop container.service")?;
    let result = machine.property("container.service", "Result")?;
    ensure!(result == "success", "{result}");
    let left = machine.read(["docker", "ps", "--all", "--quiet"])?;
    ensure!(left.is_empty(), "{left}");

    classic::counts_as_its_container(cluster)?;

    cluster.fleetctl("start examples/myapp.service")?;
    let first = cluster.wait_active("myapp.service")?;
    wait_for_greeting(cluster.machine(&first)?, "myapp.service")?;
    cluster.machine(&first)?.kill()?;
    let second = wait_until_moved(cluster, "myapp.service", &first)?;
    wait_for_greeting(cluster.machine(&second)?, "myapp.service")
}

/// Starts an empty registry in the lab's network. Returns its address.
fn start_registry(lab: &Lab) -> Result<String> {
    let address = format!("{}:5000", lab.address());
    let folder = lab.folder().join("registry");
    std::fs::create_dir(&folder)?;
    let configuration = format!(
        "version: 0.1\nstorage: {{filesystem: {{rootdirectory: {}}}}}\nhttp: {{addr: '{address}'}}\n",
        folder.display()
    );
    let file = folder.join("config.yml");
    std::fs::write(&file, configuration)?;
    let mut process = lab
        .command("docker-registry")
        .arg("serve")
        .arg(file)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .context("starting docker-registry")?;
    // the process ends with the lab
    std::thread::spawn(move || process.wait());
    wait_for("the registry to answer", Duration::from_secs(20), || {
        let url = format!("http://{address}/v2/");
        let output = lab
            .command("curl")
            .args(["--silent", "--fail", &url])
            .output();
        match output {
            Ok(output) if output.status.success() => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })?;
    Ok(address)
}

/// Waits until the journal of a unit has the output of its container.
fn wait_for_greeting(machine: &Machine, unit: &str) -> Result<()> {
    wait_for_text(&["Hello World"], || machine.journal(unit)).map(drop)
}
