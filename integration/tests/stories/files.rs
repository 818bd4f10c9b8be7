//! Programs and files travel with the units that name them (`Files=`).

use anyhow::{Result, ensure};
use integration::{Backing, Cluster};

use crate::eventually::{wait_for_text, wait_until_destroyed};
use crate::support::{ensure_failed_with, run_story};

const WEB: &str = "[Service]\nDynamicUser=yes\nProtectSystem=strict\nType=exec\n\
                   ExecStart=/opt/fleet/%N/bin/web /opt/fleet/%N/web.toml\n\
                   [X-Fleet]\nFiles=bin/web web.toml static/\nGlobal=yes\n\
                   UpdateSettleSec=0\nUpdateParallelism=2\n";
/// Shows in its environment what it has read at its start.
const PROGRAM: &str = "#!/bin/sh\nFOUND=$(cat \"$1\") exec sleep infinity\n";
/// Runs as root, and starts only if it cannot change its file.
const TOOL: &str = "[Unit]\nOnFailure=note@%N.service\n[Service]\n\
                    ExecStartPre=/bin/sh -c 'cd /opt/fleet/%N && test -f tool.conf && ! touch tool.conf'\n\
                    ExecStart=/bin/sleep infinity\n[X-Fleet]\nFiles=tool.conf\n";
/// systemd creates its instances.
const NOTE: &str = "[Service]\nType=oneshot\nExecStart=/opt/fleet/%N/bin/note\n\
                    [X-Fleet]\nFiles=bin/note\n";

fn write_application(cluster: &Cluster) -> Result<()> {
    for (name, text) in [
        ("web.service", WEB),
        ("tool.service", TOOL),
        ("note@.service", NOTE),
        ("bin/web", PROGRAM),
        ("bin/note", "#!/bin/sh\n"),
        ("tool.conf", "tool"),
        ("static/.hidden/data.service", "no unit"),
    ] {
        cluster.write_unit(&format!("app/{name}"), text)?;
    }
    let script = "cd /root/units/app && chmod +x bin/* && ln -s .hidden static/link";
    cluster.fleetctl_machine()?.read(["sh", "-c", script])?;
    Ok(())
}

fn deploy(cluster: &Cluster, configuration: &str) -> Result<()> {
    cluster.write_unit("app/web.toml", configuration)?;
    cluster.fleetctl("apply app")?;
    wait_for_configuration(cluster, configuration)
}

/// Waits until the program has read a configuration on all machines.
fn wait_for_configuration(cluster: &Cluster, configuration: &str) -> Result<()> {
    for machine in cluster.lab.machines() {
        wait_for_text(&[&format!("FOUND={configuration}\0")], || {
            let path = format!("/proc/{}/environ", machine.main_pid("web.service")?);
            machine.read(["cat", &path])
        })?;
    }
    Ok(())
}

#[test]
fn a_program_travels_with_its_unit() -> Result<()> {
    run_story("files-s", 2, Backing::EmbeddedStore, |cluster| {
        for machine in cluster.lab.machines() {
            let mount =
                "mkdir -p /opt/fleet && mount -t tmpfs -o size=4M,mode=755 files /opt/fleet";
            machine.read(["sh", "-c", mount])?;
        }
        write_application(cluster)?;
        deploy(cluster, "1")?;
        let home = cluster.wait_active("tool.service")?;
        let other = cluster.machine(if home == "m1" { "m2" } else { "m1" })?;
        let home = cluster.machine(&home)?;
        let tool = home.main_pid("tool.service")?;
        home.read(["systemctl", "start", "note@by-hand.service"])?;
        let data = other.read(["cat", "/opt/fleet/web/static/link/data.service"])?;
        ensure!(data == "no unit");

        // a changed file updates the units that name it, and undo brings it back
        for configuration in ["2", "3", "4"] {
            deploy(cluster, configuration)?;
        }
        let diff = cluster.fleetctl("diff --set app 1 4")?;
        ensure!(
            diff.contains("+++ web.toml") && diff.contains("\n+4"),
            "{diff}"
        );
        cluster.fleetctl("undo --set app --to 1")?;
        wait_for_configuration(cluster, "1")?;
        ensure!(home.main_pid("tool.service")? == tool);

        // a full disk stops nothing, neither in an update nor in a move
        let web = other.main_pid("web.service")?;
        other.run(["sh", "-c", "cat /dev/zero > /opt/fleet/filler"])?;
        cluster.write_unit("app/web.toml", "5")?;
        ensure_failed_with(&cluster.try_fleetctl("apply app")?, "disk full")?;
        ensure!(other.main_pid("web.service")? == web);
        let moved = cluster.try_fleetctl(&format!("move tool {}", other.id()))?;
        ensure_failed_with(&moved, "disk full")?;
        let why = cluster.try_fleetctl("why tool")?;
        let why = String::from_utf8_lossy(&why.stdout);
        ensure!(why.contains("disk full"), "{why}");
        ensure!(home.main_pid("tool.service")? == tool);
        other.read(["rm", "/opt/fleet/filler"])?;
        wait_for_text(&["running"], || other.property("tool.service", "SubState"))?;

        // an export has the files, and may be edited
        cluster.fleetctl("export saved")?;
        cluster.fleetctl("destroy web")?;
        wait_until_destroyed(cluster, "web.service")?;
        let edit = "cd /root/units/saved && printf 6 | tee fleet-files/*/web.toml";
        cluster.fleetctl_machine()?.read(["sh", "-c", edit])?;
        cluster.fleetctl("import saved")?;
        wait_for_configuration(cluster, "6")
    })
}
