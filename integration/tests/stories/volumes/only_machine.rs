//! The only machine of a cluster starts its application whatever keeps fleetd from working.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Machine};

use super::ordinary_days::{break_fleetd, status};
use super::{LEDGER, REPLICATE, ledger_unit, wait_for_start};
use crate::eventually::wait_for_text;
use crate::front::{SERVER, application, get};
use crate::support::{SLEEP, ensure_failed_with, run_story, shell, tests};

const SECRET: &str = "correct-horse-battery";

/// An application with a site, shipped files, a credential, a job and a replicated volume.
struct Application<'a> {
    cluster: &'a Cluster,
    machine: &'a Machine,
    boots: usize,
}

impl<'a> Application<'a> {
    fn deploy(cluster: &'a Cluster) -> Result<Self> {
        let machine = cluster.machine("m1")?;
        machine.give_own_disk(2)?;
        cluster.wait_for_members(1)?;
        std::fs::write(machine.shared_storage().join("ledger.py"), LEDGER)?;
        cluster.fleetctl("cluster front enable")?;
        shell(
            cluster,
            "m1",
            &format!("printf {SECRET} | fleetctl credential set key"),
        )?;
        let job = "[Service]\nType=oneshot\nExecStart=/bin/sh -c 'echo ran >>/root/runs'\n";
        cluster.write_unit("shop/server.py", SERVER)?;
        cluster.write_unit("shop/web.service", &application("v1", "http://shop.test"))?;
        cluster.write_unit("shop/orders.service", &ledger_unit(REPLICATE))?;
        cluster.write_unit("shop/migrate.service", job)?;
        cluster.write_unit(
            "shop/signer.service",
            &format!("{SLEEP}LoadCredential=key\n"),
        )?;
        cluster.fleetctl("apply shop")?;
        let application = Application {
            cluster,
            machine,
            boots: 1,
        };
        application.ensure_works()?;
        Ok(application)
    }

    fn ensure_works(&self) -> Result<()> {
        let (cluster, machine) = (self.cluster, self.machine);
        let start = wait_for_start(cluster, "orders", self.boots)?;
        ensure!(start.missing == [0, 0], "{start:?}");
        wait_for_text(&["v1"], || get(&cluster.lab, machine, "http://shop.test"))?;
        let credential =
            "systemctl is-active signer; cat /run/fleet/credentials/signer.service/key";
        wait_for_text(&[SECRET], || shell(cluster, "m1", credential))?;
        let runs = machine.read(["cat", "/root/runs"])?;
        ensure!(runs.lines().count() == 1, "the job has run again");
        Ok(())
    }

    fn boot(&mut self) -> Result<()> {
        self.machine.boot()?;
        self.boots += 1;
        self.ensure_works()
    }

    fn wait_for_problem(&self, text: &str) -> Result<()> {
        wait_for_text(&[text], || status(self.cluster)).map(drop)
    }

    fn wait_for_no_problem(&self, text: &str) -> Result<()> {
        wait_for_text(&["gone"], || {
            let status = status(self.cluster)?;
            ensure!(
                status.contains("No failure tolerated") && !status.contains(text),
                "{status}"
            );
            Ok("gone".to_owned())
        })
        .map(drop)
    }
}

#[test]
fn it_boots_with_a_typo_a_full_disk_and_a_damaged_store() -> Result<()> {
    run_story("only-one", 1, Backing::EmbeddedStore, |cluster| {
        let mut application = Application::deploy(cluster)?;
        let machine = application.machine;

        let typo =
            "cp /etc/fleet/fleet.conf /root/good.conf; echo agent_ttl=soon >>/etc/fleet/fleet.conf";
        shell(cluster, "m1", typo)?;
        application.wait_for_problem("the value of agent_ttl (/etc/fleet/fleet.conf:")?;
        machine.poweroff()?;
        application.boot()?;
        application.wait_for_problem("cannot start with the fleet.conf")?;
        shell(cluster, "m1", "cp /root/good.conf /etc/fleet/fleet.conf")?;
        application.wait_for_no_problem("fleet.conf")?;

        machine.fill_own_disk()?;
        machine.poweroff()?;
        application.boot()?;
        application.wait_for_problem("is full or read-only")?;
        ensure_failed_with(&cluster.try_fleetctl("stop signer")?, "takes no changes")?;
        machine.clear_own_disk()?;
        application.wait_for_no_problem("is full or read-only")?;
        application.ensure_works()?;

        cluster.start("late.service", SLEEP)?;
        let damage = "grep -q state/late.service /var/lib/fleet/store/spare.redb
            systemctl kill --signal=STOP fleet; cd /var/lib/fleet/store; sync spare.redb .
            dd if=/dev/urandom of=store.redb bs=8k count=1 conv=notrunc,fsync status=none; echo done";
        wait_for_text(&["done"], || shell(cluster, "m1", damage))?;
        machine.kill()?;
        application.boot()?;
        cluster.wait_active("late.service")?;
        application.wait_for_problem("continues from its spare copy")?;
        let readable = machine.run(["grep", "-rlF", SECRET, "/var/lib/fleet", "/etc"])?;
        ensure!(readable.stdout.is_empty(), "{readable:?}");
        shell(cluster, "m1", "rm /var/lib/fleet/store/damaged.redb")?;
        application.wait_for_no_problem("spare copy")
    })
}

fn it_boots_without_its_port_and_needs_no_lease() -> Result<()> {
    run_story("only-port", 1, Backing::EmbeddedStore, |cluster| {
        let mut application = Application::deploy(cluster)?;
        let machine = application.machine;
        shell(
            cluster,
            "m1",
            "echo cluster_listen=192.0.2.7 >>/etc/fleet/fleet.conf",
        )?;
        application.wait_for_problem("lacks the address of cluster_listen")?;
        machine.kill()?;
        application.boot()?;
        application.wait_for_problem("cannot listen on port 7443")?;
        machine.read(["ip", "address", "add", "192.0.2.7/32", "dev", "host0"])?;
        application.wait_for_no_problem("cluster_listen")?;

        break_fleetd(machine)?;
        machine.run(["systemctl", "stop", "fleet:lease"])?;
        // longer than the lease: any pause would have begun, and last
        std::thread::sleep(2 * crate::support::TTL);
        wait_for_start(cluster, "orders", application.boots).map(drop)
    })
}

/// Each boot follows a power cut, and meets a second fault.
fn it_boots_with_two_faults_at_once() -> Result<()> {
    run_story("only-two", 1, Backing::EmbeddedStore, |cluster| {
        let mut application = Application::deploy(cluster)?;
        let machine = application.machine;
        let mut boot_after = |script: &str| {
            let script = format!("cd /var/lib/fleet/store; {script}; sync -f .; echo done");
            wait_for_text(&["done"], || shell(cluster, "m1", &script))?;
            machine.kill()?;
            application.boot()
        };
        let stop = "systemctl kill --signal=STOP fleet";
        let with_spare = format!("test -e spare.redb; {stop}");

        shell(
            cluster,
            "m1",
            "echo store_dir=/usr/lib/store >>/etc/fleet/fleet.conf; systemctl reload fleet",
        )?;
        wait_for_text(&["directory of store_dir"], || status(cluster))?;
        boot_after(&format!("{with_spare}; rm store.redb"))?;
        wait_for_text(&["continues from its spare copy"], || status(cluster))?;

        wait_for_text(&["spare.redb"], || {
            machine.read(["ls", "/var/lib/fleet/store"])
        })?;
        shell(cluster, "m1", stop)?;
        machine.fill_own_disk()?;
        boot_after("dd if=/dev/zero of=store.redb bs=8k count=1 conv=notrunc status=none")?;
        // a little space lets small files be written, and not the store
        boot_after("truncate --size=100k damaged.redb")?;
        boot_after("true")?;
        let log = machine.journal("fleet.service")?;
        let last_boot = log.rsplit("-- Boot").next().unwrap_or_default();
        ensure!(!last_boot.contains("rolled back"), "{last_boot}");
        Ok(())
    })
}

/// Without a spare, the command that mends the store must not wait for a fleetd that cannot start.
fn a_store_without_a_spare_names_its_remedy() -> Result<()> {
    run_story("no-spare", 1, Backing::EmbeddedStore, |cluster| {
        cluster.fleetctl("cluster backup saved")?;
        let damage = "systemctl stop fleet; cd /var/lib/fleet/store; rm -f spare.redb
            dd if=/dev/urandom of=store.redb bs=8k count=1 conv=notrunc status=none";
        shell(cluster, "m1", damage)?;
        ensure_failed_with(
            &cluster.try_fleetctl("cluster restore --yes saved")?,
            "move it away",
        )
    })
}

mod long {
    super::tests! {
        it_boots_without_its_port_and_needs_no_lease,
        it_boots_with_two_faults_at_once,
        a_store_without_a_spare_names_its_remedy,
    }
}
