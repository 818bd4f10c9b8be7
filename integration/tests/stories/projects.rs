//! Projects that `fleetctl convert` turns into images: their builds, releases and failovers.

mod long;

use anyhow::{Context, Result};

/// The functions of `builds.sh`, in order.
const STEPS: [&str; 10] = [
    "convert",
    "build",
    "build_again",
    "interrupt",
    "release",
    "leak_secret",
    "fail_worker",
    "uploads_in_container",
    "uploads_in_files",
    "users",
];

#[test]
fn a_machine_builds_for_a_computer_without_an_engine() -> Result<()> {
    crate::quadlets::run("builds", 2, |cluster, _| {
        let base = "mkdir -p /root/base/bin /root/base/tmp; cd /root/base; cp /usr/bin/busybox bin
            bin/busybox --list | grep -vx busybox | xargs -I{} ln -s busybox bin/{}
            tar -c . | podman import --quiet - localhost/base";
        for machine in cluster.lab.machines() {
            machine.read(["sh", "-ec", base])?;
        }
        let script = include_str!("projects/builds.sh");
        // A command's time limit is meant for a hang. On a busy host, all steps together exceed it.
        for step in STEPS {
            let line = ["bash", "-exc", script, "builds.sh", step];
            cluster.machine("m1")?.read(line).context(step)?;
        }
        Ok(())
    })
}
