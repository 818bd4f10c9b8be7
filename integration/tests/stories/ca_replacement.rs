//! The cluster replaces its CA while its units run.

use anyhow::{Result, ensure};
use integration::{Cluster, Machine};

use crate::eventually::wait_for_text;
use crate::support::{
    SLEEP, ensure_failed_with, ensure_undisturbed, running_units, stderr_of, stories,
};

fn private_key(machine: &Machine) -> Result<Vec<u8>> {
    machine.read_file("/var/lib/fleet/identity/machine.key")
}

fn on(machine: &str) -> String {
    format!("{SLEEP}[X-Fleet]\nMachineMetadata=name={machine}\n")
}

/// With the embedded store, a machine that was off needs a token.
fn join_again(cluster: &Cluster, machine: &Machine) -> Result<()> {
    let told = ["was off when the cluster replaced its CA", "cluster token"];
    wait_for_text(&told, || machine.read(["fleetctl", "cluster", "status"]))?;
    wait_for_text(&told, || machine.journal("fleet.service"))?;
    let join = cluster.fleetctl("cluster token")?;
    machine.read(["sh", "-c", join.trim()]).map(drop)
}

stories! {
    a_new_ca_stops_no_unit_and_a_machine_that_was_off_returns(3)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.ensure_certificates()?;
        let has_etcd = cluster.lab.etcd().is_running();
        let keys = || cluster.lab.machines().iter().map(private_key).collect::<Result<Vec<_>>>();
        let (m1, m3, old_keys) = (cluster.machine("m1")?, cluster.machine("m3")?, keys()?);
        m1.write_file("/root/password", "secret")?;
        cluster.fleetctl("credential set password /root/password")?;
        cluster.fleetctl("cluster user add alice --role admin")?;
        cluster.fleetctl("cluster user add bob --role viewer")?;
        cluster.start("db.service", &format!("{}[Service]\nLoadCredential=password\n", on("m3")))?;
        m3.kill()?;
        cluster.wait_for_members(2)?;
        cluster.start("fenced.service", &format!("{}Fence=yes\n", on("m1")))?;
        cluster.start("web.service", &format!("{}Address=10.99.200.50/16\n", on("m2")))?;
        let before = running_units(cluster)?;
        let backups = || m1.read(["sh", "-c", "ls /var/lib/fleet/backups; true"]);
        let old_backups = backups()?;

        let replaced = cluster.try_fleetctl("--cluster alice.json cluster replace-ca --yes")?;
        let output = String::from_utf8_lossy(&replaced.stdout);
        ensure!(replaced.status.success(), "{}", stderr_of(&replaced));
        ensure!(output.contains("cluster user add bob --role viewer"), "{output}");
        let status = cluster.fleetctl("--cluster alice.json cluster status")?;
        let left_out = format!("The CA was replaced without {}", &m3.id()[..8]);
        ensure!(status.contains(&left_out), "{status}");
        let refused = cluster.try_fleetctl("--cluster bob.json list-units")?;
        ensure_failed_with(&refused, "the cluster has replaced its CA")?;

        m3.boot()?;
        if !has_etcd {
            join_again(cluster, m3)?;
            wait_for_text(&["true"], || Ok((backups()? != old_backups).to_string()))?;
        }
        ensure!(cluster.wait_active("db.service")? == "m3");
        wait_for_text(&["secret"], || m3.read(["cat", "/run/credentials/db.service/password"]))?;
        // with etcd, the machine changes its key after it has registered
        wait_for_text(&["true"], || Ok(keys()?.iter().all(|it| !old_keys.contains(it)).to_string()))?;
        ensure_undisturbed(cluster, &before)?;
        let events = cluster.fleetctl("events")?;
        ensure!(events.contains("ca-replaced") && !events.contains("address-lost"), "{events}");
        Ok(())
    }
}

mod long {
    use anyhow::{Result, ensure};
    use integration::Backing;

    use crate::support::{SLEEP, run_story, start_test_unit};

    #[test]
    fn a_restore_does_not_bring_the_old_ca_back() -> Result<()> {
        run_story("old-ca-s", 3, Backing::EmbeddedStore, |cluster| {
            let m1 = cluster.machine("m1")?;
            m1.write_file("/root/password", "secret")?;
            cluster.fleetctl("credential set password /root/password")?;
            cluster.fleetctl("cluster user add alice --role admin")?;
            cluster.fleetctl("cluster backup old.backup")?;
            cluster.fleetctl("--cluster alice.json cluster replace-ca --yes")?;
            let ca = m1.read_file("/var/lib/fleet/identity/ca.pem")?;
            cluster.fleetctl("credential delete password")?;

            cluster.fleetctl("cluster restore --yes old.backup")?;
            cluster.wait_for_members(3)?;
            cluster.wait_for_votes()?;
            start_test_unit(cluster, "first.service")?;
            cluster.start("db.service", &format!("{SLEEP}LoadCredential=password\n"))?;
            let machine = cluster.machine(&cluster.wait_active("db.service")?)?;
            ensure!(machine.read(["cat", "/run/credentials/db.service/password"])? == "secret");
            ensure!(m1.read_file("/var/lib/fleet/identity/ca.pem")? == ca);
            cluster.fleetctl("--cluster alice.json list-units")?;

            // without a leader, the present CA comes from this machine's copy
            cluster.machine("m2")?.kill()?;
            cluster.machine("m3")?.kill()?;
            crate::eventually::wait_for_output(cluster, "cluster status", "not writable")?;
            cluster.fleetctl("cluster restore --yes old.backup")?;
            crate::eventually::wait_for_output(
                cluster,
                "--cluster alice.json list-machines",
                "m1",
            )?;
            ensure!(m1.read_file("/var/lib/fleet/identity/ca.pem")? == ca);
            Ok(())
        })
    }
}
