//! `Address=`: an address is on the machine that runs its unit, and never on two machines.

use std::fs::File;
use std::path::PathBuf;
use std::process::Child;

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, wait_for};

use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::{
    TTL, active_since, ensure_failed_with, run_story, stderr_of, stories, wait_until_moved,
};

mod networks;

const ADDRESS: &str = "10.99.200.50";

/// Starts only if the machine has the address, and notes if the address is gone before it has stopped.
const WEB: &str = "[Service]\nExecStartPre=/bin/sh -c 'ip address | grep 10.99.200.50'\nExecStart=/bin/sleep infinity\n\
                   ExecStopPost=/bin/sh -c 'ip address | grep 10.99.200.50 || touch /root/gone-too-early'\n\
                   [X-Fleet]\nAddress=10.99.200.50/16\n";

/// A program that sees all machines' addresses, from outside.
struct Witness {
    program: Child,
    output: PathBuf,
}

impl Witness {
    fn start(cluster: &Cluster, address: &str) -> Result<Witness> {
        let output = cluster.lab.folder().join("witness");
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stories/witness.py");
        let mut command = cluster.lab.command("python3");
        command.args([script, address]);
        for machine in cluster.lab.machines() {
            let namespace = format!("flotilla.{}.{}", cluster.lab.name(), machine.name());
            command.arg(format!("/run/netns/{namespace}"));
        }
        let program = command.stdout(File::create(&output)?).spawn();
        Ok(Witness {
            program: program.context("starting the witness")?,
            output,
        })
    }

    /// The machines that have had the address, in order, with the time of each change.
    fn owners(&self) -> Result<Vec<(f64, Vec<String>)>> {
        let text = std::fs::read_to_string(&self.output)?;
        let change = |line: &str| {
            let mut words = line.split(' ').map(str::to_owned);
            let time = words.next().context("an empty line")?.parse()?;
            Ok((time, words.collect()))
        };
        text.lines().map(change).collect()
    }

    /// The machine that has the address now.
    fn wait_for_owner(&self, expected: &str) -> Result<()> {
        wait_for(&format!("{expected} to have the address"), TTL * 4, || {
            let owners = self.owners().map_err(|error| format!("{error:#}"))?;
            match owners.last() {
                Some((_, owners)) if *owners == [expected] => Ok(()),
                _ => Err(format!("{owners:?}")),
            }
        })
    }

    fn wait_until_gone(&self) -> Result<()> {
        wait_for("the address to be gone", TTL * 4, || match self.owners() {
            Ok(owners) if owners.last().is_some_and(|(_, owners)| owners.is_empty()) => Ok(()),
            other => Err(format!("{other:?}")),
        })
    }

    fn ensure_never_two(&self) -> Result<()> {
        let owners = self.owners()?;
        let is_valid = owners.iter().all(|(_, owners)| owners.len() < 2);
        ensure!(is_valid && owners.len() > 1, "{owners:?}");
        println!("{owners:?}");
        Ok(())
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        // it may have ended
        let _ = self.program.kill();
        let _ = self.program.wait();
    }
}

fn gone_too_early(cluster: &Cluster, machine: &str) -> Result<bool> {
    let machine = cluster.machine(machine)?;
    let found = machine.run(["test", "-e", "/root/gone-too-early"])?;
    Ok(found.status.success())
}

stories! {
    an_address_is_never_on_two_machines(3)
    fn story(cluster: &mut Cluster) -> Result<()> {
        // m1 may run the store
        let first = cluster.machine("m1")?.id().to_owned();
        cluster.fleetctl(&format!("cordon {first}"))?;
        let witness = Witness::start(cluster, ADDRESS)?;
        cluster.start("web.service", WEB)?;
        let active_on = cluster.wait_active("web.service")?;
        witness.wait_for_owner(&active_on)?;

        // on a busy machine, the restart may take longer than the lease
        cluster.machine(&active_on)?.read(["systemctl", "restart", "fleet.service"])?;
        cluster.wait_for_members(3)?;
        let active_on = cluster.wait_active("web.service")?;
        witness.wait_for_owner(&active_on)?;

        // fleetd stalls for less time than the lease service covers, whose last grant then expires
        let machine = cluster.machine(&active_on)?;
        machine.freeze("fleetd")?;
        let status = || Ok(String::from_utf8(cluster.try_fleetctl("cluster status")?.stdout)?);
        wait_for_text(&["fleetd is down on"], status)?;
        machine.thaw("fleetd")?;
        std::thread::sleep(TTL * 2);
        let active_on = cluster.wait_active("web.service")?;
        witness.wait_for_owner(&active_on)?;

        // the address is deleted by hand
        let machine = cluster.machine(&active_on)?;
        let delete = ["ip", "address", "delete", "10.99.200.50/32", "dev", "host0"];
        wait_for("the address to be deleted", TTL * 4, || machine.read(delete))?;
        witness.wait_for_owner(&active_on)?;

        // fleetd is frozen
        machine.freeze("fleetd")?;
        let next = wait_until_moved(cluster, "web.service", &active_on)?;
        witness.wait_for_owner(&next)?;
        machine.thaw("fleetd")?;
        cluster.wait_for_members(3)?;

        // the whole machine is frozen
        cluster.machine(&next)?.pause()?;
        let active_on = wait_until_moved(cluster, "web.service", &next)?;
        witness.wait_for_owner(&active_on)?;
        cluster.machine(&next)?.resume()?;
        cluster.wait_for_members(3)?;

        // the cable is cut
        cluster.machine(&active_on)?.cut()?;
        let next = wait_until_moved(cluster, "web.service", &active_on)?;
        witness.wait_for_owner(&next)?;
        cluster.machine(&active_on)?.heal()?;
        cluster.wait_for_members(3)?;

        // an operator moves the unit
        let to = cluster.machine(&active_on)?.id().to_owned();
        cluster.machine(&next)?.run(["rm", "-f", "/root/gone-too-early"])?;
        cluster.fleetctl(&format!("move web.service {to}"))?;
        witness.wait_for_owner(&active_on)?;
        ensure!(!gone_too_early(cluster, &next)?, "the address was gone before the unit had stopped");

        // the power is cut
        cluster.machine(&active_on)?.kill()?;
        wait_until_moved(cluster, "web.service", &active_on)?;
        witness.wait_for_owner(&next)?;
        cluster.fleetctl("destroy web.service")?;
        witness.wait_until_gone()?;
        witness.ensure_never_two()
    }
}

/// The new copy takes longer to start than a machine waits for an address without complaint.
fn an_address_is_handed_over_when_the_new_copy_is_ready() -> Result<()> {
    run_story("address-handover-s", 3, Backing::EmbeddedStore, |cluster| {
        let witness = Witness::start(cluster, ADDRESS)?;
        let unit = "[Service]\nType=notify\nNotifyAccess=all\n\
                    ExecStart=/bin/sh -c 'sleep 4; systemd-notify --ready; sleep infinity'\n\
                    [X-Fleet]\nMoveOrder=start-first\nAddress=10.99.200.50/16 host0\n";
        cluster.start("web.service", unit)?;
        let active_on = cluster.wait_active("web.service")?;
        witness.wait_for_owner(&active_on)?;
        let id = cluster.machine(&active_on)?.id().to_owned();
        cluster.fleetctl(&format!("drain {id}"))?;
        let next = wait_until_moved(cluster, "web.service", &active_on)?;
        witness.wait_for_owner(&next)?;
        let owners = witness.owners()?;
        // the witness may miss the short time in which no machine has the address
        let lost = owners
            .iter()
            .skip_while(|(_, owners)| !owners.contains(&active_on))
            .find(|(_, owners)| !owners.contains(&active_on));
        let lost = lost.context("the old machine has not lost the address")?.0;
        let ready = active_since(cluster, &next, "web.service")?;
        ensure!(ready < lost, "ready at {ready}, and lost at {lost}");
        cluster.fleetctl(&format!("uncordon {id}"))?;

        // the same when the machine leaves
        let machine = cluster.machine(&next)?;
        machine.read(["systemctl", "stop", "fleet.service", "fleet.socket"])?;
        let last = wait_until_moved(cluster, "web.service", &next)?;
        witness.wait_for_owner(&last)?;
        witness.ensure_never_two()
    })
}

/// The lab's own namespace has the address before the unit starts.
#[test]
fn an_address_in_use_is_left_alone() -> Result<()> {
    run_story("address-in-use-s", 2, Backing::EmbeddedStore, |cluster| {
        let address = |change: &str| -> Result<()> {
            for address in ["10.99.200.50/16", "fd99::50/64"] {
                let words = ["address", change, address, "dev", "bridge"];
                let mut command = cluster.lab.command("ip");
                let nodad = (change == "add" && address.contains(':')).then_some("nodad");
                let output = command.args(words).args(nodad).output()?;
                ensure!(output.status.success(), "{}", stderr_of(&output));
            }
            Ok(())
        };
        address("add")?;
        let unit = "[Service]\nExecStart=/bin/sleep infinity\n[X-Fleet]\nAddress=";
        cluster.write_unit("v4.service", &format!("{unit}10.99.200.50/16\n"))?;
        cluster.write_unit("v6.service", &format!("{unit}fd99::50/64\n"))?;
        cluster.fleetctl("start --no-block v4.service v6.service")?;
        let why =
            |unit: &str, expected: &str| wait_for_output(cluster, &format!("why {unit}"), expected);
        why(
            "v4.service",
            "in use by the machine with the MAC address 02:99:00:00:00:01",
        )?;
        why(
            "v6.service",
            "no machine fits: 2 machines have no interface in fd99::50/64 (Address=)",
        )?;
        for (machine, ip) in cluster
            .lab
            .machines()
            .iter()
            .zip(["fd99::1/64", "fd99::2/64"])
        {
            machine.read(["ip", "address", "add", ip, "dev", "host0", "nodad"])?;
        }
        why(
            "v6.service",
            "in use by the machine with the MAC address 02:99:00:00:00:01",
        )?;
        why("v4.service", "This machine has reserved its address")?;
        address("delete")?;
        for (unit, address) in [("v4.service", ADDRESS), ("v6.service", "fd99::50")] {
            let active_on = cluster.wait_active(unit)?;
            Witness::start(cluster, address)?.wait_for_owner(&active_on)?;
            let listed = cluster.fleetctl("list-units --no-legend --fields=unit,address")?;
            ensure!(listed.contains(address), "{listed}");
        }
        wait_for_text(&["10.99.200.50/16", "fd99::50/64"], || {
            cluster.fleetctl("events --kind address-added")
        })?;
        wait_for_text(&["This machine has its address 10.99.200.50/16"], || {
            Ok(stderr_of(&cluster.try_fleetctl("status v4.service")?))
        })?;
        cluster.write_unit("twin.service", &format!("{unit}10.99.200.50/16\n"))?;
        let refused = cluster.try_fleetctl("start twin.service")?;
        ensure_failed_with(&refused, "v4.service also has Address=")
    })
}

#[test]
fn a_unit_gets_its_address_when_systemd_starts_it() -> Result<()> {
    run_story("address-by-hand-s", 1, Backing::EmbeddedStore, |cluster| {
        let m1 = cluster.machine("m1")?;
        let wait_until_released =
            || wait_for_output(cluster, "why web", "No machine has its address");
        cluster.start("web.service", WEB)?;
        m1.read(["systemctl", "stop", "web.service"])?;
        wait_until_released()?;
        m1.read(["systemctl", "start", "web.service"])?;

        cluster.fleetctl("stop web")?;
        wait_until_released()?;
        cluster.start("web.timer", "[Timer]\nOnActiveSec=0\nAccuracySec=1ms\n")?;
        wait_for_text(&["running"], || m1.property("web.service", "SubState")).map(drop)
    })
}

fn an_interrupted_address_is_an_event() -> Result<()> {
    // m1 has the only vote, so the lease service cannot renew the lease
    run_story("address-lost-s", 2, Backing::EmbeddedStore, |cluster| {
        let m1 = cluster.machine("m1")?;
        let witness = Witness::start(cluster, ADDRESS)?;
        let events = "events --no-legend --fields=kind --kind address-added,address-lost";
        let on_m1 = format!("{WEB}Sticky=yes\nMachineID={}\n", m1.id());
        cluster.start("web.service", &on_m1)?;
        witness.wait_for_owner("m1")?;
        wait_for_output(cluster, events, "address-added")?;
        m1.freeze("fleetd")?;
        witness.wait_until_gone()?;
        m1.thaw("fleetd")?;
        wait_for_output(cluster, events, "address-lost\naddress-added")
    })
}

/// The example with an address of the lab.
fn redis_is_reached_at_one_address_wherever_it_runs() -> Result<()> {
    run_story("address-redis-s", 3, Backing::EmbeddedStore, |cluster| {
        let unit = include_str!("../../../unitfiles/examples/cache.service");
        let unit = unit.replace("10.0.0.50/24", "10.99.200.50/16");
        cluster.write_unit("cache.service", &unit.replace("10.0.0.50", ADDRESS))?;
        cluster.write_unit("users", "user default on >secret ~* &* +@all\n")?;
        cluster.fleetctl("credential set cache-users users")?;
        cluster.fleetctl("start cache.service")?;
        let ping = || {
            wait_for("an answer", TTL * 4, || {
                let mut client = cluster.lab.command("timeout");
                client.args(["1", "redis-cli", "-h", ADDRESS, "--no-auth-warning", "-a"]);
                client.args(["secret", "ping"]);
                match client.output() {
                    Ok(output) if output.stdout == b"PONG\n" => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            })
        };
        ping()?;
        let active_on = cluster.wait_active("cache.service")?;
        cluster.machine(&active_on)?.kill()?;
        wait_until_moved(cluster, "cache.service", &active_on)?;
        ping()
    })
}

mod long {
    crate::support::tests! {
        an_address_is_handed_over_when_the_new_copy_is_ready,
        an_interrupted_address_is_an_event,
        redis_is_reached_at_one_address_wherever_it_runs,
    }
}
