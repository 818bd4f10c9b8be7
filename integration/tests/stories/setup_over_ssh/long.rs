//! Imitations of other systems than Debian, from `cluster create` to a site with HTTPS and a backup.

mod ignition;
mod virtual_machine;

use std::fs;

use anyhow::{Context, Result, ensure};
use integration::{Imitation, Lab, Machine, Operator};

use super::{allow_sudo, expect_on, prepare_laptop};
use crate::eventually::wait_for_text;
use crate::front::{self, SHOP};
use crate::packages::build_package;
use crate::support::guide;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Packs the host's programs as their makers do.
const DOWNLOADS: &str = "cd packages
    tar -C /usr/bin -I 'gzip -1' -cf caddy_2.6.2_linux_$(dpkg --print-architecture).tar.gz caddy
    bzip2 -1 </usr/bin/restic >restic_0.14.0_linux_$(dpkg --print-architecture).bz2";

const CREATE: &str = "fleetctl cluster create --package packages --closed --front \
    --authority https://203.0.113.1:14000/dir --authority-ca packages/pebble.pem m1 m2";

/// A unit with a volume.
const DATA: &str = "[Service]\nExecStart=/bin/sleep infinity\nStateDirectory=data\n\
    [X-Fleet]\nVolumeMode=follow\nUpdateSettleSec=0\n";

/// Backs up the volume of [`DATA`], changes it, restores it, and prints `rows: first`.
const BACK_UP_AND_RESTORE: &str = "set -e
    fleetctl exec data sh -c 'echo rows: first >/var/lib/data/rows'
    fleetctl volume backup data
    fleetctl exec data sh -c 'echo rows: second >/var/lib/data/rows'
    fleetctl volume restore --yes data
    fleetctl exec data cat /var/lib/data/rows";

/// Three new servers, and a computer whose directory `packages` is their shared storage.
struct Servers<'lab> {
    lab: &'lab Lab,
    m1: &'lab Machine,
    laptop: Operator<'lab>,
}

fn on_servers(name: &str, system: Imitation, story: fn(&Servers) -> Result<()>) -> Result<()> {
    let lab = &system.boot(Lab::unique(name)?, 3, allow_sudo)?;
    let (m1, laptop) = (lab.machine("m1")?, prepare_laptop(lab)?);
    std::os::unix::fs::symlink(m1.shared_storage(), laptop.home().join("packages"))?;
    front::start_authority(lab, "203.0.113.1", lab.machine("m2")?)?;
    story(&Servers { lab, m1, laptop }).with_context(|| journals(lab))
}

fn journals(lab: &Lab) -> String {
    let of = |machine: &Machine| {
        machine
            .read(["journalctl", "--lines=80", "--facility=daemon"])
            .unwrap_or_default()
    };
    Vec::from_iter(lab.machines().iter().map(of)).join("\n\n")
}

impl Servers<'_> {
    fn expect(&self, line: &str, code: i32, text: &str) -> Result<String> {
        expect_on(&self.laptop, line, code, text)
    }

    /// Returns the message of a `cluster create` that finds no Caddy.
    fn refusal(&self) -> Result<String> {
        let refusal = self.expect(CREATE, 1, "m2: the front needs caddy 2.6 or later")?;
        ensure!(!refusal.contains("installing"));
        Ok(refusal)
    }

    fn get_a_site_and_a_backup(&self) -> Result<()> {
        self.expect(CREATE, 0, "The cluster is ready;")?;
        self.expect("fleetctl cluster add --package packages m3", 0, "")?;
        let shop = self.laptop.home().join("shop");
        fs::create_dir(&shop)?;
        fs::write(shop.join("server.py"), front::SERVER)?;
        fs::write(shop.join("shop.service"), front::application("v1", SHOP))?;
        fs::write(shop.join("data.service"), DATA)?;
        self.expect("fleetctl apply shop", 0, &format!("Serving {SHOP}\n"))?;
        self.all_serve_the_site()?;
        self.expect(BACK_UP_AND_RESTORE, 0, "rows: first").map(drop)
    }

    fn all_serve_the_site(&self) -> Result<()> {
        for machine in self.lab.machines() {
            wait_for_text(&["v1 /"], || front::get(self.lab, machine, SHOP))?;
        }
        Ok(())
    }

    /// The first attempt meets a configuration that fleetd refuses.
    fn upgrade(&self, format: &str) -> Result<()> {
        let (m1, before) = (self.m1, self.m1.main_pid("fleet.service")?);
        build_package(m1, "9.0.0", format)?;
        let upgrade = "fleetctl cluster upgrade --package packages/flotilla-9.0.0*";
        m1.write_file("/etc/fleet/fleet.conf", "agent_ttl=soon\n")?;
        self.expect(&format!("{upgrade} m1"), 1, "agent_ttl")?;
        ensure!(m1.main_pid("fleet.service")? == before);
        m1.write_file("/etc/fleet/fleet.conf", "")?;
        self.expect(upgrade, 0, "m1 runs Flotilla 9.0.0")?;
        ensure!(m1.main_pid("fleet.service")? != before);
        self.all_serve_the_site()
    }

    fn survive_a_power_cut(&self) -> Result<()> {
        self.m1.kill()?;
        self.m1.boot()?;
        wait_for_text(&["All 6 paths"], || {
            self.expect("fleetctl cluster check", 0, "")
        })?;
        self.all_serve_the_site()
    }
}

/// `fleetd` is the path at which a package of this format puts the program.
fn without_a_package_manager(servers: &Servers, format: &str, fleetd: &str) -> Result<()> {
    ensure!(
        servers
            .refusal()?
            .contains("m1: finding its package failed")
    );
    build_package(servers.m1, VERSION, format)?;
    servers.expect(DOWNLOADS, 0, "")?;
    servers.get_a_site_and_a_backup()?;
    servers.m1.read(["ls", fleetd, "/var/opt/bin/caddy"])?;
    servers.upgrade(format)?;
    servers.survive_a_power_cut()
}

#[test]
fn machines_like_coreos_are_set_up_from_the_archive() -> Result<()> {
    on_servers("coreos-tar", Imitation::CoreOs, |servers| {
        without_a_package_manager(servers, "tar", "/opt/bin/fleetd")
    })
}

#[test]
fn machines_like_coreos_are_set_up_from_the_system_extension() -> Result<()> {
    on_servers("coreos-raw", Imitation::CoreOs, |servers| {
        without_a_package_manager(servers, "sysext", "/usr/bin/fleetd")
    })
}

#[test]
fn machines_like_rhel_are_set_up_with_dnf() -> Result<()> {
    on_servers("rhel", Imitation::Rhel, |servers| {
        let (lab, m1) = (servers.lab, servers.m1);
        ensure!(
            m1.property("dbus.service", "ExecStart")?
                .contains("dbus-broker")
        );
        wait_for_text(&["host0:ethernet:connected:uplink"], || {
            m1.read(["nmcli", "--terse", "device"])
        })?;
        for machine in lab.machines() {
            // the laptop has another address than in the guide
            machine.read(["firewall-cmd", "--permanent", "--add-port=7443/tcp"])?;
            guide::follow_on(lab, machine, "guides/firewall.md#firewalld")?;
        }
        build_package(m1, VERSION, "rpm")?;
        lab.offer_rpms(&[])?;
        servers.refusal()?;
        // as if the administrator had enabled EPEL
        lab.offer_rpms(&["caddy", "restic"])?;
        servers.get_a_site_and_a_backup()?;
        m1.read(["rpm", "--query", "flotilla", "caddy", "restic"])?;
        servers.upgrade("rpm")?;
        servers.survive_a_power_cut()
    })
}
