//! A new administrator follows the README, the tutorial and the guide to installing, on bare servers
//! with ufw and a sudo that asks for a password. Only Let's Encrypt has a stand-in.

use anyhow::{Context, Result, ensure};
use integration::{Lab, Machine, Uplink, wait_for};

use crate::eventually::{TIMEOUT, wait_for_text};
use crate::packages::build_package;
use crate::support::guide;
use crate::support::new_servers::{admit_alice, ensure_equipped, install, offer_flotilla, sh};

/// Three servers, one to add, one to replace a dead one, and the administrator's laptop.
const MACHINES: usize = 6;

const OFFERED: &str =
    "ufw curl caddy postgresql gunicorn python3-django python3-psycopg2 python3-whitenoise tcsh";

/// Prints the processes, mounts, interfaces, routes, packet filters, units and files of Flotilla.
const TRACES: &str = r"{
    cat /proc/[0-9]*/comm /proc/mounts; ip link; ip route; nft list tables
    systemctl list-units --state=active,activating,failed; systemctl list-unit-files --state=enabled,masked
    find /etc /run /opt -name '*fleet*'
} 2>/dev/null | grep -E 'fleet|caddy|wireguard-go|/dev/loop|unreachable|gunicorn' || true";

struct FirstDay(Lab);

fn first_day(codename: &str) -> Result<()> {
    let day = FirstDay::rent_servers(codename)?;
    day.run_the_site()?;
    day.follow_the_tutorial()?;
    day.fail_a_unit_over()?;
    day.add_and_replace_machines()?;
    day.purge()
}

impl FirstDay {
    fn rent_servers(codename: &str) -> Result<FirstDay> {
        let lab = Lab::unique("first-day")?.with_bare_machines(codename)?;
        let mut lab = lab.with_router(&[Uplink::Public; MACHINES])?;
        lab.boot(MACHINES)?;
        offer_flotilla(&lab, OFFERED)?;
        let (laptop, servers) = lab.machines().split_last().context("no machine")?;
        admit_alice(laptop, servers)?;
        for server in servers {
            install(server, "ufw")?;
            sh(server, "ufw allow 22/tcp; ufw --force enable")?;
        }
        install(&servers[1], "tcsh")?;
        sh(&servers[1], "chsh --shell /bin/tcsh alice")?;
        if codename == "trixie" {
            lab.offer_packages(&["sudo-rs"])?;
            install(&servers[2], "sudo-rs")?;
            sh(&servers[2], "ln -s /usr/bin/sudo-rs /usr/local/bin/sudo")?;
        }
        build_package(laptop, env!("CARGO_PKG_VERSION"), "client")?;
        install(laptop, "curl")?;
        sh(
            laptop,
            "ln -s /mnt/shared/*.deb .; printf '203.0.113.%s example.com\\n' 11 12 13 14 15 >>/etc/hosts",
        )?;
        laptop.write_file(
            "/root/.curlrc",
            "--cacert /mnt/shared/root.pem\n--max-time 10\n",
        )?;
        crate::front::start_authority(&lab, "203.0.113.1", lab.machine("m3")?)?;
        Ok(FirstDay(lab))
    }

    fn run_the_site(&self) -> Result<()> {
        self.follow("../README.md", &["Open the ports", "Create the cluster"])?;
        ensure_equipped(self.0.machine("m1")?)?;
        ensure!(self.laptop().read_file("/usr/bin/fleetd").is_err());
        self.run("fleetctl cluster front enable --authority https://203.0.113.1:14000/dir --authority-ca /mnt/shared/pebble.pem")?;
        self.follow("../README.md", &["Deploy the site"])?;
        self.follow("guides/install.md", &["Create the cluster"])
    }

    fn follow_the_tutorial(&self) -> Result<()> {
        self.follow(
            "tutorial.md",
            &[
                "Prepare the cluster",
                "Deploy the application",
                "Cut the power",
            ],
        )?;
        self.without_power("m2", "tutorial.md", "See it recover")?;
        self.follow("tutorial.md", &["Update it", "Restore a backup"])
    }

    /// The README does this on the demo's cluster.
    fn fail_a_unit_over(&self) -> Result<()> {
        self.run("cp -r /usr/share/doc/flotilla/examples .")?;
        self.follow("../README.md", &["Start a unit"])?;
        let place = || {
            let machine = self.run("fleetctl list-units --no-legend --fields=machine hello")?;
            anyhow::Ok(machine.trim().to_owned())
        };
        let victim = self.0.machine(&place()?)?;
        self.wait_until_redundant()?;
        victim.kill()?;
        wait_for("the unit to move", TIMEOUT, || {
            ensure!(self.0.machine(&place()?)?.is_running());
            Ok(())
        })?;
        self.follow("../README.md", &["Lose a machine"])?;
        victim.boot()?;
        self.wait_until_redundant()
    }

    fn add_and_replace_machines(&self) -> Result<()> {
        self.follow("guides/install.md", &["Add a machine"])?;
        self.wait_until_redundant()?;
        self.0.machine("m3")?.kill()?;
        wait_for_text(&["3 machines that are online"], || {
            self.run("fleetctl cluster status")
        })?;
        self.follow("guides/machine-loss.md", &["Replace a dead machine"])?;
        self.wait_until_redundant()?;
        self.wait_for_site_at("m5")
    }

    fn purge(&self) -> Result<()> {
        self.follow("guides/install.md", &["Remove"])?;
        ensure_no_trace(self.0.machine("m1")?)?;
        self.wait_for_site_at("m4")?;

        // someone who gives the cluster up drains nothing, and the database is still mounted
        self.run(
            "fleetctl move accounts-db m2; fleetctl unload 'accounts-web@*' 'accounts-cron-*'",
        )?;
        for name in ["m2", "m4", "m5"] {
            let server = self.0.machine(name)?;
            sh(server, "apt purge --autoremove flotilla")?;
            // the check needs ip and nft, and an upgrade of Caddy must not enable its service
            install(server, "--reinstall iproute2 nftables caddy")?;
            ensure_no_trace(server)?;
        }
        let open_data = "mount -o loop /var/lib/fleet-volumes/*.img /media; test -s /media/live/data/PG_VERSION; umount /media";
        sh(self.0.machine("m2")?, open_data).map(drop)
    }

    /// Follows a section while a machine is switched off.
    fn without_power(&self, machine: &str, page: &str, section: &str) -> Result<()> {
        self.wait_until_redundant()?;
        self.0.machine(machine)?.kill()?;
        self.follow(page, &[section])?;
        self.0.machine(machine)?.boot()?;
        self.wait_until_redundant()
    }

    /// Waits until the store and the database could lose a machine.
    fn wait_until_redundant(&self) -> Result<()> {
        wait_for_text(&["Any 1 of"], || self.run("fleetctl cluster status"))?;
        let count = "fleetctl volume list accounts-db | grep -o '([012]s)' | wc -l";
        wait_for_text(&["2"], || self.laptop().read(["sh", "-c", count])).map(drop)
    }

    fn wait_for_site_at(&self, machine: &str) -> Result<()> {
        let request = format!("curl --connect-to ::{machine}: https://example.com");
        wait_for_text(&["Welcome. Accounts: 1"], || self.run(&request)).map(drop)
    }

    fn follow(&self, page: &str, sections: &[&str]) -> Result<()> {
        let follow = |section| guide::follow_on_laptop(&self.0, &format!("{page}#{section}"));
        sections.iter().try_for_each(follow)
    }

    fn run(&self, script: &str) -> Result<String> {
        sh(self.laptop(), script)
    }

    fn laptop(&self) -> &Machine {
        &self.0.machines()[MACHINES - 1]
    }
}

fn ensure_no_trace(server: &Machine) -> Result<()> {
    let traces = server.read(["sh", "-c", TRACES])?;
    ensure!(traces.is_empty(), "{} still has:\n{traces}", server.name());
    Ok(())
}

mod long {
    #[test]
    fn on_debian_12() -> anyhow::Result<()> {
        super::first_day("bookworm")
    }

    #[test]
    fn on_debian_13() -> anyhow::Result<()> {
        super::first_day("trixie")
    }
}
