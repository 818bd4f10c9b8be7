//! The files and units of `butane.yaml`. The story writes them in place of Butane and Ignition.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Imitation, Lab, Machine, wait_for};

use super::{VERSION, journals};
use crate::eventually::wait_for_text;
use crate::packages::build_package;
use crate::provisioning::TOKEN;
use crate::reboots::power_off_instead_of_rebooting;

const EXAMPLE: &str = include_str!("../../../../../docs/examples/butane.yaml");

/// A unit that does not declare its port.
const SERVER: &str = "[Service]\nExecStart=/usr/bin/python3 -m http.server -d /etc 8000\n\
                      [X-Fleet]\nGlobal=yes\n";

/// Carries out the entries of the example's lists, on a machine that is off.
fn ignite(machine: &Machine) -> Result<()> {
    let example = EXAMPLE
        .replace("10.0.0.1", "203.0.113.11")
        .replace("TOKEN", TOKEN)
        .replace("RestartSec=2min", "RestartSec=3s");
    let in_root = |line: [&str; 3]| {
        let output = Command::new("chroot")
            .arg(machine.root())
            .args(line)
            .output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(())
    };
    for entry in example.split("\n    - ").skip(1) {
        let name = entry.split_whitespace().nth(1).context("an empty entry")?;
        if let Some((_, block)) = entry.split_once(": |\n") {
            let lines = block.lines().map_while(|it| it.strip_prefix("        "));
            let path = Path::new("/etc/systemd/system").join(name);
            machine.write_file(path, Vec::from_iter(lines).join("\n"))?;
        }
        for field in entry.lines().filter_map(|it| it.trim().split_once(": ")) {
            match field {
                ("system", "true") => in_root(["groupadd", "--system", name])?,
                ("enabled", "true") => in_root(["systemctl", "enable", name])?,
                ("mask", "true") => in_root(["systemctl", "mask", name])?,
                ("source", url) => {
                    let file = url.rsplit('/').next().unwrap_or(url);
                    let content = fs::read(machine.shared_storage().join(file));
                    machine.write_file(name, content.context(file.to_owned())?)?;
                }
                _ => {}
            }
        }
    }
    Ok(())
}

#[test]
fn the_example_makes_a_closed_cluster_that_reboots_one_machine_at_a_time() -> Result<()> {
    let lab = Imitation::CoreOs.boot(Lab::unique("ignition")?, 3, |machine| {
        if machine.name() == "m1" {
            build_package(machine, VERSION, "sysext")?;
        }
        ignite(machine)
    })?;
    tell(&lab).with_context(|| journals(&lab))
}

fn tell(lab: &Lab) -> Result<()> {
    let m1 = lab.machine("m1")?;
    wait_for_text(&["Any 1 of 3"], || {
        m1.read(["fleetctl", "cluster", "status"])
    })?;
    m1.write_file("/root/web.service", SERVER)?;
    m1.read(["fleetctl", "start", "/root/web.service"])?;
    ensure_closed(lab)?;

    println!("all machines have installed an update at the same time");
    lab.machines()
        .iter()
        .try_for_each(power_off_instead_of_rebooting)?;
    for machine in lab.machines() {
        machine.write_file("/run/reboot-required", "")?;
    }
    let mut rebooted = Vec::new();
    for _ in lab.machines() {
        let off = wait_for("a reboot", Duration::from_secs(180), || {
            let off = lab.machines().iter().find(|it| !it.is_running());
            off.ok_or("all machines run")
        })?;
        off.boot()?;
        ensure!(
            lab.machines().iter().all(Machine::is_running),
            "two machines were off"
        );
        rebooted.push(off.name());
    }
    rebooted.sort_unstable();
    ensure!(rebooted == ["m1", "m2", "m3"], "{rebooted:?}");
    wait_for_text(&["rebooted (1 of 1)"], || {
        m1.read(["fleetctl", "reboot", "--status"])
    })?;
    ensure_closed(lab)
}

/// Checks that [`SERVER`] answers on each machine, but not to the outside.
fn ensure_closed(lab: &Lab) -> Result<()> {
    let visit =
        "import urllib.request as r; print(r.urlopen('http://127.0.0.1:8000/hostname').read())";
    for machine in lab.machines() {
        wait_for_text(&[machine.name()], || machine.read(["python3", "-c", visit]))?;
        let url = format!("http://{}:8000", machine.address());
        let stranger = lab
            .command("curl")
            .args(["-sm", "2", "--noproxy", "*", &url])
            .output()?;
        ensure!(
            stranger.status.code() == Some(28),
            "{url}: {}",
            stranger.status
        );
    }
    Ok(())
}
