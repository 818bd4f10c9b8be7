//! What fleet refuses: replacing files that it has not written, and invalid requests.

use anyhow::{Result, ensure};
use integration::Cluster;

use crate::eventually::wait_until_destroyed;
use crate::support::{SLEEP, ensure_failed_with, stories};

stories! {
    a_unit_file_that_fleet_did_not_write_is_never_overwritten(1)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let path = "/etc/systemd/system/mine.service";
        let text = "[Service]\nExecStart=/bin/sleep 4711\n";
        cluster.machine("m1")?.write_file(path, text)?;
        cluster.write_unit("mine.service", SLEEP)?;
        let output = cluster.try_fleetctl("start mine.service")?;
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(!output.status.success() && stderr.contains(path), "{stderr}");
        cluster.fleetctl("destroy mine.service")?;
        wait_until_destroyed(cluster, "mine.service")?;
        ensure!(cluster.machine("m1")?.read_file(path)? == text.as_bytes(), "the file was touched");
        Ok(())
    }

    a_unit_of_the_operating_system_is_never_replaced(1)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let before = cluster.machine("m1")?.main_pid("dbus.service")?;
        cluster.write_unit("dbus.service", SLEEP)?;
        let output = cluster.try_fleetctl("start dbus.service")?;
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(!output.status.success() && stderr.contains("has a dbus.service of its own"), "{stderr}");
        cluster.fleetctl("destroy dbus.service")?;
        wait_until_destroyed(cluster, "dbus.service")?;
        ensure!(cluster.machine("m1")?.main_pid("dbus.service")? == before, "the machine's own was touched");
        ensure!(cluster.machine("m1")?.read_file("/etc/systemd/system/dbus.service").is_err(), "it is shadowed");
        Ok(())
    }

    neither_an_alias_nor_a_slice_reaches_a_unit_of_the_machine(1)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let m1 = cluster.machine("m1")?;
        for own in ["own.service", "own@.service"] {
            m1.write_file(format!("/usr/local/lib/systemd/system/{own}"), SLEEP)?;
        }
        m1.read(["systemctl", "start", "own.service", "own@1.service"])?;
        let pids = || anyhow::Ok([m1.main_pid("own.service")?, m1.main_pid("own@1.service")?]);
        let before = pids()?;
        cluster.start("copy.service", &format!("{SLEEP}[Install]\nAlias=own.service free.service\n"))?;
        ensure!(m1.main_pid("copy.service")? != before[0], "the two are one unit");
        ensure!(m1.main_pid("free.service")? == m1.main_pid("copy.service")?);
        cluster.write_unit("system-own.slice", "[Slice]\nTasksMax=50\n")?;
        ensure_failed_with(&cluster.try_fleetctl("start system-own.slice")?, "of its own")?;
        cluster.fleetctl("destroy copy.service system-own.slice")?;
        wait_until_destroyed(cluster, "copy.service")?;
        ensure!(pids()? == before, "the machine's own were touched");
        Ok(())
    }

    a_unit_of_the_machine_is_left_alone_and_the_cluster_uses_another_machine(2)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let text = "[Service]\nExecStart=/bin/sleep 4711\n";
        let path = "/run/systemd/system/cache.service";
        let machine = cluster.machine("m1")?;
        machine.write_file(path, text)?;
        machine.read(["ln", "-s", path, "/run/systemd/system/memory.service"])?;
        for unit in ["cache.service", "memory.service"] {
            // make the machine with its own unit the first choice
            cluster.write_unit(unit, &format!("{SLEEP}[X-Fleet]\nPrefer=name=m1\n"))?;
            cluster.fleetctl(&format!("start {unit}"))?;
            ensure!(cluster.wait_active(unit)? == "m2");
            let why = cluster.fleetctl(&format!("why {unit}"))?;
            ensure!(why.contains(&format!("has a {unit} of its own")), "{why}");
            cluster.fleetctl(&format!("destroy {unit}"))?;
            wait_until_destroyed(cluster, unit)?;
            ensure!(machine.property(unit, "ActiveState")? == "inactive");
        }
        ensure!(machine.read_file(path)? == text.as_bytes(), "the file was touched");
        Ok(())
    }

    errors_are_short_and_name_the_cause(1, shared)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.write_unit("broken.service", "[Service]\nExecStart=/bin/true\nno equals sign\n")?;
        cluster.write_unit("nowhere.service", &format!("{SLEEP}[X-Fleet]\nMachineMetadata=region=moon\n"))?;
        for (line, word) in [
            ("start broken.service", "line 3"),
            ("start unknown.service", "unknown.service"),
            ("start nowhere.service", "region=moon"),
            ("--endpoint=http://127.0.0.1:9 list-units", "127.0.0.1:9"),
            ("cat unknown.service", "not found"),
        ] {
            let output = cluster.try_fleetctl(line)?;
            let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
            ensure!(!output.status.success(), "fleetctl {line} is a success");
            ensure!(stderr.contains(word), "fleetctl {line}: {stderr}");
            ensure!(stderr.lines().count() <= 4, "fleetctl {line} is long-winded: {stderr}");
        }
        Ok(())
    }
}
