//! Machines get other addresses: from DHCP, in a new network, or at a restored site.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use integration::{Backing, Cluster, Fleet, Lab, wait_for};

use crate::eventually::wait_for_output;
use crate::support::{ensure_undisturbed, running_units, start_jobs, start_test_unit};

/// Maximum time for the machines to find each other.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The prefix of the lab's network.
const LAN: u8 = 16;

/// The prefix in a network without broadcasts.
const CLOUD: u8 = 32;

/// fleet without an address in `fleet.conf`. No lease expires while an address changes.
fn fleet() -> Result<Fleet> {
    let fleet = Fleet::built()?.conf("agent_ttl=30s").conf("verbosity=1");
    Ok(fleet.conf("public_ip="))
}

/// Runs a story on machines whose `fleet.conf` has no address.
fn run_story(name: &str, machines: usize, story: fn(&mut Cluster) -> Result<()>) -> Result<()> {
    let fleet = fleet()?;
    let lab = Lab::unique(name)?;
    let mut cluster = Cluster::boot(lab, machines, Backing::EmbeddedStore, &fleet)?;
    if machines > 2 {
        // all have a vote, so that none can go on alone
        wait_for_status(&cluster, "Any 1 of")?;
    }
    story(&mut cluster).map_err(|error| anyhow!("{error:#}\n{}", cluster.logs()))
}

fn address(last: u8) -> IpAddr {
    Ipv4Addr::new(10, 99, 7, last).into()
}

/// Waits until `fleetctl cluster status` has the present address of each machine, and a text.
fn wait_for_status(cluster: &Cluster, text: &str) -> Result<()> {
    let machines = cluster.lab.machines().iter();
    let addresses: Vec<String> = machines
        .map(|it| SocketAddr::new(it.address(), 7443).to_string())
        .collect();
    wait_for(
        &format!("{addresses:?} and {text:?}"),
        TIMEOUT,
        || match cluster.fleetctl("cluster status") {
            Ok(status)
                if addresses.iter().all(|it| status.contains(it)) && status.contains(text) =>
            {
                Ok(())
            }
            other => Err(format!("{other:?}")),
        },
    )
}

#[test]
fn machines_find_each_other_after_all_addresses_have_changed() -> Result<()> {
    run_story("new-net-s", 3, |cluster| {
        let units = start_jobs(cluster, 3)?;
        let machines = cluster.lab.machines();
        let second_address = machines[1].address();
        machines.iter().try_for_each(|machine| machine.kill())?;
        // the first one gets the address that the second one had
        machines[0].change_address(second_address, LAN)?;
        machines[1].change_address(address(2), LAN)?;
        machines[2].change_address(address(3), LAN)?;
        machines.iter().try_for_each(|machine| machine.boot())?;
        cluster.wait_for_members(3)?;
        wait_for_status(cluster, "Any 1 of 3 machines may fail")?;
        // "active" may be a state of the previous boot, which "inactive" follows
        let before = wait_for("a process of each unit", TIMEOUT, || {
            match running_units(cluster) {
                Ok(now) if now.len() == units.len() && now.values().all(|(_, pid)| pid != "0") => {
                    Ok(now)
                }
                other => Err(format!("{other:?}")),
            }
        })?;
        for unit in units.keys() {
            cluster.wait_active(unit)?;
        }

        // two of three while they run
        let pids = |cluster: &Cluster| -> Result<Vec<String>> {
            let machines = cluster.lab.machines().iter();
            machines
                .map(|machine| machine.main_pid("fleet.service"))
                .collect()
        };
        let daemons = pids(cluster)?;
        machines[0].change_address(address(11), LAN)?;
        machines[1].change_address(address(12), LAN)?;
        wait_for_status(cluster, "Any 1 of 3 machines may fail")?;
        cluster.wait_for_members(3)?;
        start_test_unit(cluster, "next.service")?;
        ensure_undisturbed(cluster, &before)?;
        ensure!(pids(cluster)? == daemons, "fleetd has restarted");
        Ok(())
    })
}

fn a_standby_returns_from_another_address() -> Result<()> {
    run_story("standby-s", 2, |cluster| {
        let standby = cluster.machine("m2")?;
        standby.kill()?;
        // it cannot ask for others, but the first one is where it was
        standby.change_address(address(2), CLOUD)?;
        standby.boot()?;
        wait_for_status(cluster, "The cluster is writable")?;
        cluster.wait_for_members(2)?;
        start_test_unit(cluster, "next.service").map(drop)
    })
}

fn one_command_connects_machines_that_cannot_find_each_other() -> Result<()> {
    run_story("reconnect-s", 3, |cluster| {
        let machines = cluster.lab.machines();
        machines.iter().try_for_each(|machine| machine.kill())?;
        for (machine, last) in machines.iter().zip(1..) {
            machine.change_address(address(last), CLOUD)?;
        }
        machines.iter().try_for_each(|machine| machine.boot())?;
        wait_for_output(
            cluster,
            "cluster status",
            "do not answer at their last known addresses",
        )?;
        let others = format!("{},{}", address(2), address(3));
        cluster.fleetctl(&format!("cluster join {others}"))?;
        cluster.wait_for_members(3)?;
        wait_for_status(cluster, "Any 1 of 3 machines may fail")
    })
}

fn others_rejoin_a_recovered_cluster_from_new_addresses() -> Result<()> {
    run_story("recovered-s", 3, |cluster| {
        let machines = cluster.lab.machines();
        machines[1].kill()?;
        machines[2].kill()?;
        for (machine, last) in machines.iter().zip(1..) {
            machine.change_address(address(last), LAN)?;
        }
        // refused until m1 has noticed that it is alone
        wait_for("the recovery", TIMEOUT, || {
            let recovered = cluster.fleetctl("cluster recover --yes");
            recovered.map_err(|error| format!("{error:#}"))
        })?;
        machines[1].boot()?;
        cluster.wait_for_members(2)?;
        machines[2].boot()?;
        cluster.wait_for_members(3)?;
        wait_for_status(cluster, "Any 1 of 3 machines may fail")
    })
}

fn a_user_file_works_after_its_members_were_replaced() -> Result<()> {
    run_story("user-file-s", 1, |cluster| {
        cluster.fleetctl("cluster user add alice --role viewer --file /root/alice.json")?;
        let file = cluster.machine("m1")?.read_file("/root/alice.json")?;
        cluster.grow(4, &fleet()?)?;
        wait_for_status(cluster, "Any 1 of 4 machines may fail")?;
        // alice works on m4
        let (first, computer) = (cluster.machine("m1")?, cluster.machine("m4")?);
        computer.write_file("/root/alice.json", &file)?;
        computer.read(["chmod", "400", "/root/alice.json"])?;
        let list = ["fleetctl", "--cluster", "/root/alice.json", "list-machines"];
        computer.read(list)?;
        first.kill()?;
        cluster.wait_for_members(3)?;
        cluster.fleetctl(&format!("cluster remove {}", first.id()))?;
        let machines = computer.read(list)?;
        ensure!(
            !machines.contains(&first.address().to_string()),
            "{machines}"
        );
        ensure!(
            computer.read_file("/root/alice.json")? == file,
            "the file was changed"
        );
        Ok(())
    })
}

fn machines_find_each_other_in_a_network_with_ipv6_only() -> Result<()> {
    run_story("ipv6-s", 3, |cluster| {
        let machines = cluster.lab.machines();
        machines.iter().try_for_each(|machine| machine.kill())?;
        for (machine, last) in machines.iter().zip(1..) {
            let address = Ipv6Addr::new(0xfd99, 0, 0, 0, 0, 0, 0, last);
            machine.change_address(address.into(), 64)?;
        }
        machines.iter().try_for_each(|machine| machine.boot())?;
        cluster.wait_for_members(3)?;
        wait_for_status(cluster, "Any 1 of 3 machines may fail")
    })
}

fn machines_find_each_other_by_a_name() -> Result<()> {
    run_story("by-name-s", 3, |cluster| {
        let [first, others @ ..] = cluster.lab.machines() else {
            return Err(anyhow!("no machines"));
        };
        for machine in others {
            machine.read(["fleetctl", "cluster", "join", "m1"])?;
        }
        cluster.wait_for_members(3)?;
        for (machine, last) in cluster.lab.machines().iter().zip(1..) {
            machine.kill()?;
            machine.change_address(address(last), CLOUD)?;
            let hosts = format!("127.0.0.1 localhost\n{} m1\n", address(1));
            machine.write_file("/etc/hosts", hosts)?;
        }
        first.boot()?;
        others.iter().try_for_each(|machine| machine.boot())?;
        cluster.wait_for_members(3)?;
        wait_for_status(cluster, "Any 1 of 3 machines may fail")
    })
}

mod long {
    crate::support::tests! {
        a_standby_returns_from_another_address,
        one_command_connects_machines_that_cannot_find_each_other,
        others_rejoin_a_recovered_cluster_from_new_addresses,
        a_user_file_works_after_its_members_were_replaced,
        machines_find_each_other_in_a_network_with_ipv6_only,
        machines_find_each_other_by_a_name,
    }
}
