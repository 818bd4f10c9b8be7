//! Machines that have only the programs that they install.

use anyhow::{Result, ensure};
use integration::{BARE_DEBIAN, Lab, Machine};

use crate::packages::{build_package, manager, try_manager};
use crate::support::ensure_failed_with;

const HELLO: &str = "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/usr/bin/hello\n";

#[test]
fn a_machine_has_only_what_its_apt_has_installed() -> Result<()> {
    install_on(BARE_DEBIAN)
}

fn has(machine: &Machine, program: &str) -> Result<bool> {
    Ok(machine.run(["which", program])?.status.success())
}

fn install_on(codename: &str) -> Result<()> {
    let mut lab = Lab::unique("bare")?.with_bare_machines(codename)?;
    lab.boot(2)?;
    let (m1, m2) = (lab.machine("m1")?, lab.machine("m2")?);
    for file in ["/etc/machine-id", "/etc/ssh/ssh_host_ed25519_key.pub"] {
        ensure!(
            m1.read_file(file)? != m2.read_file(file)?,
            "both have the same {file}"
        );
    }
    for service in ["ssh.service", "systemd-logind.service"] {
        ensure!(
            m1.property(service, "ActiveState")? == "active",
            "{service}"
        );
    }
    ensure!(
        !has(m1, "ip")? && !has(m1, "curl")?,
        "the system is not minimal"
    );

    build_package(m1, "1.1.0", "deb")?;
    let architecture = m1.read(["dpkg", "--print-architecture"])?;
    let package = m1
        .shared_storage()
        .join(format!("flotilla_1.1.0_{architecture}.deb"));
    lab.offer_packages(&[package, "hello".into()])?;
    manager(m1, "apt-get update")?;
    let (is_done, printed) = try_manager(m1, "apt-get install --yes cowsay")?;
    ensure!(!is_done, "the lab has not offered this package: {printed}");
    let plan = manager(m1, "apt-get install --simulate flotilla")?;
    ensure!(
        plan.contains("Inst restic"),
        "a recommended package is missing: {plan}"
    );

    manager(m1, "apt-get install --yes --no-install-recommends flotilla")?;
    m1.read(["fleetctl", "cluster", "init"])?;
    m1.write_file("/root/hello.service", HELLO)?;
    let start = ["fleetctl", "start", "/root/hello.service"];
    ensure_failed_with(&m1.run(start)?, "start failed")?;
    ensure!(
        m1.property("hello.service", "ExecMainStatus")? == "203",
        "the program is not missing"
    );
    manager(m1, "apt-get install --yes hello")?;
    m1.read(start)?;

    m1.kill()?;
    m1.boot()?;
    ensure!(has(m1, "hello")? && !has(m2, "hello")?);
    Ok(())
}

mod long {
    #[test]
    fn on_debian_12() -> anyhow::Result<()> {
        super::install_on("bookworm")
    }
}
