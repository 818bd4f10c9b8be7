//! Starting, stopping, unloading, replacing and destroying units.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Lab};

use crate::eventually::wait_until_destroyed;
use crate::support::{self, SLEEP, stories};

stories! {
    a_unit_can_be_started_stopped_unloaded_and_destroyed(2, shared)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let printed = cluster.start("hello.service", SLEEP)?;
        ensure!(printed.contains("Unit hello.service launched on "), "{printed}");
        let active_on = cluster.wait_active("hello.service")?;
        let machine = cluster.machine(&active_on)?;
        ensure!(machine.property("hello.service", "ActiveState")? == "active");
        ensure!(machine.property("hello.service", "FragmentPath")? == "/etc/systemd/system/hello.service");

        cluster.fleetctl("stop hello")?;
        ensure!(machine.property("hello.service", "ActiveState")? == "inactive");
        ensure!(cluster.units()?.len() == 1, "a stopped unit stays loaded");

        cluster.fleetctl("start hello")?;
        cluster.fleetctl("unload hello")?;
        ensure!(cluster.units()?.is_empty(), "an unloaded unit is on no machine");
        ensure!(machine.read_file("/etc/systemd/system/hello.service").is_err(), "its file is gone");
        ensure!(cluster.fleetctl("list-unit-files --no-legend")?.contains("hello.service"));

        cluster.fleetctl("start hello")?;
        cluster.fleetctl("destroy hello")?;
        wait_until_destroyed(cluster, "hello.service")?;
        ensure!(cluster.fleetctl("list-unit-files --no-legend")?.is_empty());
        let gone = machine.property("hello.service", "LoadState")?;
        ensure!(gone == "not-found", "systemd says {gone} of a destroyed unit");
        Ok(())
    }

    replace_runs_the_changed_unit_file(1, shared)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.start("job.service", "[Service]\nExecStart=/bin/sleep 1111\n")?;
        cluster.write_unit("job.service", "[Service]\nExecStart=/bin/sleep 2222\n")?;
        cluster.fleetctl("start --replace job.service")?;
        let active_on = cluster.wait_active("job.service")?;
        let line = cluster.machine(&active_on)?.property("job.service", "ExecStart")?;
        ensure!(line.contains("2222"), "{line}");
        Ok(())
    }
}

/// `units_directory=` of fleet 1.0 is a directory that systemd does not search.
fn units_run_from_a_custom_units_directory() -> Result<()> {
    let fleet = support::fleet()?.conf("units_directory=/run/fleet/units/");
    let cluster = Cluster::boot(
        Lab::unique("old-folder")?,
        1,
        Backing::EmbeddedStore,
        &fleet,
    )?;
    cluster.start(
        "app.service",
        &format!("{SLEEP}[Install]\nWantedBy=multi-user.target\n"),
    )?;
    let machine = cluster.machine("m1")?;
    ensure!(machine.property("app.service", "ActiveState")? == "active");
    ensure!(
        machine.read_file("/run/fleet/units/app.service").is_ok(),
        "the unit file is not in the configured directory"
    );
    let pid = machine.main_pid("app.service")?;
    machine.read(["systemctl", "restart", "fleet.service"])?;
    cluster.wait_for_members(1)?;
    ensure!(
        machine.main_pid("app.service")? == pid,
        "a restart of fleetd restarted the unit"
    );

    cluster.fleetctl("destroy app")?;
    wait_until_destroyed(&cluster, "app.service")?;
    let links = machine.read(["find", "/run/systemd/system", "-name", "app.service"])?;
    ensure!(links.is_empty(), "left behind: {links}");
    Ok(())
}

mod long {
    crate::support::tests! {
        units_run_from_a_custom_units_directory,
    }
}
