//! The packages, from the installation on a machine until they are removed. No step disturbs a unit.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use integration::{Fleet, Lab, Machine};

use crate::eventually::wait_for_text;
use crate::support::{SLEEP, stderr_of};

/// Builds a package of the programs in the directory that the machines have at `/mnt/shared`.
pub(crate) fn build_package(machine: &Machine, version: &str, format: &str) -> Result<()> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../packaging/build.sh");
    let output = Command::new("sh")
        .arg(script)
        .arg("--programs")
        .arg(Fleet::built()?.programs())
        .arg("--output")
        .arg(machine.shared_storage())
        .args(["--version", version, "--uncompressed", format])
        .output()
        .context("running build.sh")?;
    ensure!(output.status.success(), "{}", stderr_of(&output));
    Ok(())
}

/// Runs a package manager. Returns whether it succeeded, and what it and the package's scripts have
/// printed.
pub(crate) fn try_manager(machine: &Machine, line: &str) -> Result<(bool, String)> {
    let script = format!("cd /mnt/shared && DEBIAN_FRONTEND=noninteractive {line} 2>&1");
    let output = machine.run(["sh", "-c", &script])?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    Ok((output.status.success(), printed))
}

pub(crate) fn manager(machine: &Machine, line: &str) -> Result<String> {
    let (is_done, printed) = try_manager(machine, line)?;
    ensure!(is_done, "{line}: {printed}");
    Ok(printed)
}

/// A unit of the cluster with its main process.
struct RunningUnit<'a> {
    machine: &'a Machine,
    process: String,
}

impl<'a> RunningUnit<'a> {
    /// Creates a cluster of one machine and starts `web.service`.
    fn start(machine: &'a Machine) -> Result<Self> {
        machine.read(["fleetctl", "cluster", "init"])?;
        machine.write_file("/root/web.service", SLEEP)?;
        machine.read(["fleetctl", "start", "/root/web.service"])?;
        let process = machine.main_pid("web.service")?;
        Ok(RunningUnit { machine, process })
    }

    fn ensure_undisturbed(&self) -> Result<()> {
        let current = self.machine.main_pid("web.service")?;
        let process = &self.process;
        ensure!(
            current == *process,
            "web.service had process {process}, now {current}"
        );
        Ok(())
    }
}

fn ensure_files_exist(machine: &Machine, manual: &str) -> Result<()> {
    for file in [
        manual,
        "/usr/share/bash-completion/completions/fleetctl",
        "/usr/share/doc/flotilla/examples/hello.service",
    ] {
        machine.read(["test", "-s", file])?;
    }
    let mode = machine.read(["stat", "--format=%U %a", "/etc/fleet/fleet.conf"])?;
    ensure!(mode == "root 600", "{mode}");
    let enabled = machine.run(["systemctl", "is-enabled", "fleet.service", "fleet.socket"])?;
    ensure!(enabled.stdout == b"disabled\ndisabled\n", "{enabled:?}");
    Ok(())
}

/// Installs a package, which must be refused with a message. The installed version stays.
fn ensure_refused(machine: &Machine, package: &str, message: &str) -> Result<()> {
    machine.read(["cp", "/usr/bin/fleetd", "/root/fleetd"])?;
    let show = "dpkg-query --show --showformat='${Version} ${db:Status-Status}' flotilla";
    let before = manager(machine, show)?;
    let install = format!("apt-get install --yes --allow-downgrades ./{package}");
    let (is_done, printed) = try_manager(machine, &install)?;
    ensure!(!is_done && printed.contains(message), "{printed}");
    ensure!(manager(machine, show)? == before, "{printed}");
    machine
        .read(["cmp", "/usr/bin/fleetd", "/root/fleetd"])
        .map(drop)
}

#[test]
fn a_deb_replaces_an_installation_from_source_and_is_upgraded_and_purged() -> Result<()> {
    let mut lab = Lab::unique("package-deb")?;
    let from_source = Fleet::built()?.disabled().conf("agent_ttl=5s");
    lab.boot_with(1, |machine| machine.install(&from_source))?;
    let m1 = lab.machine("m1")?;
    m1.enable_apt()?;
    build_package(m1, "1.1.0", "deb")?;
    build_package(m1, "1.1.1", "deb")?;
    let architecture = m1.read(["dpkg", "--print-architecture"])?;
    let first = format!("flotilla_1.1.0_{architecture}.deb");
    let second = format!("flotilla_1.1.1_{architecture}.deb");

    let unit = RunningUnit::start(m1)?;
    let config = m1.read_file("/etc/fleet/fleet.conf")?;
    manager(m1, &format!("apt-get install --yes ./{first}"))?;
    ensure!(m1.read_file("/etc/fleet/fleet.conf")? == config);
    let file = m1.property("fleet.service", "FragmentPath")?;
    ensure!(!file.starts_with("/usr/local"), "{file}");
    ensure!(m1.read(["sh", "-c", "command -v fleetctl"])? == "/usr/bin/fleetctl");
    unit.ensure_undisturbed()?;

    let fleetd = m1.main_pid("fleet.service")?;
    crate::upgrades::refusals::beside_an_old_machine(m1, || {
        ensure_refused(m1, &second, "the machine at 10.99.0.99 has release 1.6.0")
    })?;
    ensure!(m1.main_pid("fleet.service")? == fleetd);
    manager(m1, &format!("apt-get install --yes ./{second}"))?;
    ensure!(
        m1.main_pid("fleet.service")? != fleetd,
        "fleetd was not restarted"
    );
    ensure!(m1.read_file("/etc/fleet/fleet.conf")? == config);
    unit.ensure_undisturbed()?;

    m1.write_file("/etc/fleet/fleet.conf", "cluster_port=0\n")?;
    ensure_refused(m1, &first, "option cluster_port")?;
    m1.write_file("/etc/fleet/fleet.conf", "")?;
    m1.write_file("/var/lib/fleet/oldest-version", "1.1.1\n")?;
    ensure_refused(m1, &first, "cannot read the cluster's store")?;

    let printed = manager(m1, "apt-get remove --yes flotilla")?;
    ensure!(
        printed.contains("keep running on this machine: web.service"),
        "{printed}"
    );
    unit.ensure_undisturbed()?;
    manager(m1, &format!("apt-get install --yes ./{second}"))?;
    wait_for_text(&["web.service"], || m1.read(["fleetctl", "list-units"]))?;
    unit.ensure_undisturbed()?;

    manager(m1, "apt-get purge --yes flotilla")?;
    unit.ensure_undisturbed()?;
    for path in [
        "/var/lib/fleet",
        "/etc/fleet",
        "/run/fleet",
        "/etc/systemd/system/web.service",
    ] {
        ensure!(
            !m1.run(["test", "-e", path])?.status.success(),
            "{path} is left"
        );
    }
    manager(m1, &format!("apt-get install --yes ./{first}"))?;
    ensure_files_exist(m1, "/usr/share/man/man1/fleetctl-cluster-init.1.gz")?;

    let (list, drop_in) = (
        "/var/lib/fleet/volumes.json",
        "/etc/systemd/system/db.service.d/zz-fleet-volume.conf",
    );
    m1.write_file(list, r#"{"/var/lib/db":{}}"#)?;
    m1.write_file(drop_in, "[Unit]\n")?;
    manager(m1, "apt-get purge --yes flotilla")?;
    ensure!(m1.read(["ls", "-A", "/var/lib/fleet"])? == "volumes.json");
    ensure!(m1.read_file(drop_in).is_err(), "{drop_in} is left");

    m1.read(["mount", "-t", "tmpfs", "disk", "/var/lib/fleet"])?;
    manager(
        m1,
        &format!("dpkg --install {first} && dpkg --purge flotilla"),
    )?;
    ensure!(m1.read(["ls", "-A", "/var/lib/fleet"])?.is_empty());
    Ok(())
}

fn a_removal_ends_a_paused_unit_and_a_new_installation_starts_it() -> Result<()> {
    let mut lab = Lab::unique("package-paused")?;
    lab.boot(1)?;
    let m1 = lab.machine("m1")?;
    build_package(m1, "1.1.0", "deb")?;
    let install = "dpkg --install --force-depends flotilla_*.deb";
    manager(m1, install)?;
    m1.read(["fleetctl", "cluster", "init"])?;
    let options =
        "Restart=always\nStateDirectory=db\n[X-Fleet]\nVolumeMode=replicate\nVolumeSize=256M\n";
    m1.write_file("/root/db.service", format!("{SLEEP}{options}"))?;
    m1.read(["fleetctl", "start", "/root/db.service"])?;
    m1.read(["sh", "-c", "echo kept >/var/lib/db/row"])?;
    m1.read(["fleetctl", "cluster", "network", "enable"])?;

    let printed = manager(m1, "dpkg --remove flotilla")?;
    ensure!(m1.property("db.service", "MainPID")? == "0", "{printed}");
    // "apt purge --autoremove" takes ip away before the purge
    let routes = m1.read(["ip", "route"])?;
    ensure!(!routes.contains("unreachable"), "{routes}");

    manager(m1, install)?;
    wait_for_text(&["running"], || m1.property("db.service", "SubState"))?;
    ensure!(m1.read(["cat", "/var/lib/db/row"])? == "kept");
    Ok(())
}

fn an_rpm_is_installed_upgraded_and_removed() -> Result<()> {
    let mut lab = Lab::unique("package-rpm")?;
    lab.boot(1)?;
    let m1 = lab.machine("m1")?;
    build_package(m1, "1.1.0", "rpm")?;
    build_package(m1, "1.1.1", "rpm")?;
    // Debian's packages are unknown to rpm
    manager(m1, "rpm --install --nodeps flotilla-1.1.0.*.rpm")?;
    ensure_files_exist(m1, "/usr/share/man/man1/fleetctl-cluster-init.1.gz")?;
    let unit = RunningUnit::start(m1)?;

    m1.write_file("/etc/fleet/fleet.conf", "cluster_port=0\n")?;
    let fleetd = m1.main_pid("fleet.service")?;
    let upgrade = "rpm --upgrade --nodeps --replacepkgs flotilla-1.1.1.*.rpm";
    let (_, printed) = try_manager(m1, upgrade)?;
    ensure!(printed.contains("option cluster_port"), "{printed}");
    ensure!(
        m1.main_pid("fleet.service")? == fleetd,
        "fleetd was restarted"
    );
    m1.write_file("/etc/fleet/fleet.conf", "verbosity=1\n")?;
    manager(m1, upgrade)?;
    ensure!(
        m1.main_pid("fleet.service")? != fleetd,
        "fleetd was not restarted"
    );
    ensure!(m1.read_file("/etc/fleet/fleet.conf")? == b"verbosity=1\n");
    unit.ensure_undisturbed()?;

    let printed = manager(m1, "rpm --erase flotilla")?;
    ensure!(
        printed.contains("keep running on this machine: web.service"),
        "{printed}"
    );
    unit.ensure_undisturbed()
}

fn the_clients_package_never_displaces_the_servers() -> Result<()> {
    let mut lab = Lab::unique("package-client")?;
    lab.boot(1)?;
    let m1 = lab.machine("m1")?;
    m1.enable_apt()?;
    build_package(m1, "1.1.0", "client")?;
    build_package(m1, "1.1.0", "deb")?;
    manager(
        m1,
        "apt-get install --yes ./fleetctl_*.deb && fleetctl version",
    )?;
    ensure!(m1.read_file("/usr/bin/fleetd").is_err());
    manager(m1, "apt-get install --yes --no-remove ./flotilla_*.deb")?;
    let unit = RunningUnit::start(m1)?;
    manager(m1, "apt-get install --yes ./fleetctl_*.deb")?;
    manager(m1, "apt-get purge --yes fleetctl")?;
    ensure!(m1.read(["fleetctl", "list-units"])?.contains("web.service"));
    unit.ensure_undisturbed()
}

mod long {
    crate::support::tests! {
        the_clients_package_never_displaces_the_servers,
        an_rpm_is_installed_upgraded_and_removed,
        a_removal_ends_a_paused_unit_and_a_new_installation_starts_it,
    }
}
