//! Machines like those of Fedora CoreOS and Flatcar.

use anyhow::{Result, ensure};
use integration::{Lab, Uplink};

use super::{allow_sudo, expect_on, prepare_laptop};
use crate::eventually::wait_for_text;
use crate::front::{self, SHOP};
use crate::packages::build_package;
use crate::support::SLEEP;

/// Takes the package manager, Caddy and restic away, and makes `/usr` read-only and `/opt` a link.
const LIKE_COREOS: &str =
    "rm /usr/bin/apt-get /usr/bin/dpkg /usr/bin/dpkg-query /usr/bin/caddy /usr/bin/restic
    mkdir -p /var/opt; rm -rf /opt; ln -s var/opt /opt
    mount -o remount,bind,ro /usr";

/// Packs the host's programs as their makers do.
const DOWNLOADS: &str =
    "tar -C /usr/bin -czf caddy_2.6.2_linux_$(dpkg --print-architecture).tar.gz caddy
    bzip2 -1 </usr/bin/restic >restic_0.14.0_linux_$(dpkg --print-architecture).bz2";

#[test]
fn machines_with_a_read_only_usr_get_a_site_and_a_backup() -> Result<()> {
    let mut lab = Lab::unique("coreos")?.with_router(&[Uplink::Public; 3])?;
    lab.boot_with(3, |_| Ok(()))?;
    let laptop = prepare_laptop(&lab)?;
    for machine in lab.machines() {
        allow_sudo(machine)?;
        machine.read(["sh", "-ec", LIKE_COREOS])?;
    }
    let expect = |line: &str, code: i32, text: &str| expect_on(&laptop, line, code, text);
    let (m1, m2) = (lab.machine("m1")?, lab.machine("m2")?);
    let shared = m1.shared_storage().display().to_string();
    front::start_authority(&lab, "203.0.113.1", m2)?;

    let create = format!(
        "fleetctl cluster create --closed --front --authority https://203.0.113.1:14000/dir \
         --authority-ca {shared}/pebble.pem m1 m2"
    );
    let refusal = expect(&create, 1, "m2: the front needs caddy 2.6 or later")?;
    ensure!(refusal.contains("m1: finding its package failed") && !refusal.contains("installing"));
    build_package(m1, env!("CARGO_PKG_VERSION"), "tar")?;
    expect(&format!("ln -s {shared}/*.tar.gz .; {DOWNLOADS}"), 0, "")?;
    expect(&create, 0, "The cluster is ready;")?;
    expect("fleetctl cluster add m3", 0, "m3: installing caddy")?;

    let data =
        format!("{SLEEP}StateDirectory=data\n[X-Fleet]\nVolumeMode=follow\nVolumeBackup=daily\n");
    std::fs::create_dir(laptop.home().join("shop"))?;
    for (name, text) in [
        ("server.py", front::SERVER),
        ("shop.service", &front::application("v1", SHOP)),
        ("data.service", &data),
    ] {
        std::fs::write(laptop.home().join("shop").join(name), text)?;
    }
    expect(
        "fleetctl apply shop",
        0,
        "Serving https://shop.example.com\n",
    )?;
    expect("fleetctl volume backup data", 0, "")?;

    let before = m1.main_pid("fleet.service")?;
    build_package(m1, "9.0.0", "tar")?;
    let upgrade = format!("fleetctl cluster upgrade --package {shared}/flotilla-9.0.0-*.tar.gz");
    m1.write_file("/etc/fleet/fleet.conf", "agent_ttl=soon\n")?;
    expect(&format!("{upgrade} m1"), 1, "agent_ttl")?;
    ensure!(m1.main_pid("fleet.service")? == before);
    m1.write_file("/etc/fleet/fleet.conf", "")?;
    expect(&upgrade, 0, "m1 runs Flotilla 9.0.0")?;
    ensure!(m1.main_pid("fleet.service")? != before);
    wait_for_text(&["v1 /"], || front::get(&lab, m1, SHOP)).map(drop)
}
