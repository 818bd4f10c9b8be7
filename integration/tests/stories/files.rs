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

mod long {
    use std::process::Command;

    use integration::Machine;

    use super::*;
    use crate::support::{cluster, fleet, stderr_of};

    /// What fleetd and fleetctl may take, whatever the size of a file.
    const MAX_KIBIBYTES: u64 = 256 << 10;

    fn shell(machine: &Machine, script: &str) -> Result<String> {
        machine.read(["sh", "-ec", &format!("cd /root/units; {script}")])
    }

    #[test]
    fn large_and_many_files_fit_into_little_memory_and_outlive_a_power_cut() -> Result<()> {
        run_story("files-large-s", 1, Backing::EmbeddedStore, |cluster| {
            let m1 = cluster.machine("m1")?;
            write_application(cluster)?;
            cluster.write_unit("app/web.toml", "1")?;
            let create = "cd app/static; truncate -s 1G large; seq 50000 | split -l 1 -a 4";
            shell(m1, create)?;
            let apply = "fleetctl apply app >&2 & \
                         while peak=$(grep VmHWM /proc/$!/status); do last=$peak; sleep 0.1; done; \
                         wait $!; echo $last; grep VmHWM /proc/$(pidof -s fleetd)/status";
            let peaks = shell(m1, apply)?;
            let numbers = Vec::from_iter(peaks.split_whitespace().flat_map(str::parse::<u64>));
            let is_small = numbers.iter().all(|peak| *peak < MAX_KIBIBYTES);
            ensure!(numbers.len() == 2 && is_small, "{peaks}");

            // the size and the time stay, as after a power failure
            let damage = "cd /opt/fleet/web; touch -r web.toml /tmp/time; \
                          printf x > web.toml; touch -r /tmp/time web.toml";
            shell(m1, damage)?;
            m1.kill()?;
            m1.boot()?;
            wait_for_configuration(cluster, "1")?;
            shell(m1, "diff -r app/static /opt/fleet/web/static").map(drop)
        })
    }

    #[test]
    fn a_reloaded_unit_sees_new_files_and_keeps_those_of_its_start() -> Result<()> {
        run_story("files-reload-s", 1, Backing::EmbeddedStore, |cluster| {
            let m1 = cluster.machine("m1")?;
            let web = "[Service]\nExecStart=/bin/sh -c 'cd /opt/fleet/%N && exec sleep infinity'\n\
                       ExecReload=/bin/cp /opt/fleet/%N/web.toml /run/reloaded\n\
                       [X-Fleet]\nFiles=web.toml\nUpdateMode=reload\nUpdateSettleSec=0\n";
            cluster.write_unit("app/web.service", web)?;
            cluster.write_unit("app/web.toml", "1")?;
            cluster.fleetctl("apply app")?;
            let process = format!("/proc/{}", m1.main_pid("web.service")?);
            let read = |path: &str| m1.read(["cat", &format!("{process}/{path}")]);
            wait_for_text(&["1"], || read("cwd/web.toml"))?;
            for text in ["2", "3", "4"] {
                cluster.write_unit("app/web.toml", text)?;
                cluster.fleetctl("apply app")?;
                ensure!(m1.read(["cat", "/run/reloaded"])? == text);
                ensure!(read("root/opt/fleet/web/web.toml")? == text);
            }
            wait_for_text(&["3"], || {
                shell(m1, "ls -d /opt/fleet/.versions/*/ | wc -l")
            })?;
            ensure!(read("cwd/web.toml")? == "1");
            Ok(())
        })
    }

    #[test]
    fn files_are_imported_from_another_cluster() -> Result<()> {
        run_story("files-from-s", 1, Backing::EmbeddedStore, |source| {
            write_application(source)?;
            deploy(source, "1")?;
            let destination = cluster("files-to", 1, Backing::EmbeddedStore)?;
            let socket = |cluster: &Cluster| {
                let root = cluster.machine("m1")?.root();
                anyhow::Ok(format!("unix://{}/run/fleet.sock", root.display()))
            };
            let imported = Command::new(fleet()?.programs().join("fleetctl"))
                .args(["--endpoint", &socket(&destination)?])
                .args(["import", "--from", &socket(source)?])
                .output()?;
            ensure!(imported.status.success(), "{}", stderr_of(&imported));
            wait_for_configuration(&destination, "1")
        })
    }
}
