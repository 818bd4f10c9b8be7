//! A fenced unit does not wait for a machine that is known to be off.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Machine, wait_for};

use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::{ensure_failed_with, stories, wait_until_moved};

/// Waits for two hours when its machine is lost.
const DB: &str =
    "[Service]\nExecStart=/bin/sleep infinity\nTimeoutStopSec=1h\n[X-Fleet]\nFence=yes\n";

/// Debian's `fence_dummy`, which keeps the state of the power in a file. The first machine that tries to
/// switch another one off fails each time, and prints its parameters. The others wait for the story.
const AGENT: &str = r#"#!/bin/sh
input=$(cat)
case $input in action=off*)
    cp --no-clobber /etc/hostname /mnt/shared/first
    if cmp /etc/hostname /mnt/shared/first; then echo "refused: $input" >&2; exit 1; fi
    until [ -e /mnt/shared/proceed ]; do sleep 0.1; done
esac
echo "$input" | /usr/sbin/fence_dummy
"#;

const SET_UP: &str = r#"
    chmod +x /etc/fleet/agent
    umask 077
    mkdir /etc/fleet/fence
    printf 'status_file=/mnt/shared/power\npassword=sesame\n' > "/etc/fleet/fence/$1.conf"
    echo fence_command=/etc/fleet/agent >> /etc/fleet/fleet.conf
    systemctl restart fleet.service
"#;

/// Drops the packets of `m1` and those of open connections, and rejects new connections as firewalld does.
const FIREWALL: &str = "table inet wall { chain input { type filter hook input priority 0; \
    ip saddr 10.99.0.11 drop; tcp flags == syn reject with icmpx admin-prohibited; ip protocol tcp drop; }; }";

/// Repeats a command until it fails with a text.
fn wait_for_error(cluster: &Cluster, command: &str, expected: &str) -> Result<()> {
    let error = || cluster.fleetctl(command).err().context("it has succeeded");
    wait_for_text(&[expected], || Ok(format!("{:#}", error()?))).map(drop)
}

fn machine_of_db(cluster: &Cluster) -> Result<&Machine> {
    cluster.machine(&cluster.wait_active("db.service")?)
}

stories! {
    a_fenced_unit_moves_as_soon_as_its_machine_is_known_to_be_off(3)
    fn story(cluster: &mut Cluster) -> Result<()> {
        // m1 runs fleetctl
        cluster.fleetctl("cordon m1")?;
        cluster.start("db.service", DB)?;

        // an operator has switched the machine off
        let first = machine_of_db(cluster)?;
        let forget = format!("forget --powered-off {}", first.id());
        ensure_failed_with(&cluster.try_fleetctl(&forget)?, "is not lost")?;
        ensure_failed_with(&cluster.try_fleetctl("fence test m2")?, "set fence_command")?;
        if !cluster.lab.etcd().is_running() {
            first.freeze("fleetd")?;
            wait_for_error(cluster, &forget, "is not off")?;
        }
        first.kill()?;
        // another member has got its address, and answers there
        let address = format!("{}/32", first.address());
        let set_address = |verb| cluster.machine("m1")?.read(["ip", "address", verb, &address, "dev", "host0"]);
        set_address("add")?;
        wait_for_output(cluster, "why db.service", "forget --powered-off")?;
        wait_for_output(cluster, &forget, "forgotten")?;
        wait_until_moved(cluster, "db.service", first.name())?;
        set_address("delete")?;
        first.boot()?;
        cluster.wait_for_members(3)?;

        // only members with certificates know the hostnames of lost machines
        let second = machine_of_db(cluster)?;
        let name = if cluster.lab.etcd().is_running() { second.id() } else { second.name() };
        for machine in [cluster.machine("m1")?, first] {
            machine.write_file("/etc/fleet/agent", AGENT)?;
            machine.read(["sh", "-euc", SET_UP, "sh", name])?;
        }
        let (test, power) = (format!("fence test {name}"), second.shared_storage().join("power"));
        wait_for_error(cluster, &test, "reports a running machine as off")?;
        fs::write(&power, "on")?;
        wait_for("a test without failures", Duration::from_secs(120), || cluster.fleetctl(&test))?;
        ensure!(fs::read(&power)? == b"on", "the test has switched the machine off");

        // m1 does not reach it, and its firewall rejects the other member: it stays on
        if !cluster.lab.etcd().is_running() {
            second.read(["nft", FIREWALL])?;
            let reached = format!("a member reaches it machine={} witness={}", second.id(), first.id());
            wait_for_text(&[&reached], || cluster.machine("m1")?.journal("fleet.service"))?;
            let forget = format!("forget --powered-off {}", second.id());
            wait_for_error(cluster, &forget, &format!("answers machine {:.8}", first.id()))?;
            ensure!(!second.shared_storage().join("first").exists(), "a fence agent has run");
        }

        // the fence agent switches it off
        second.cut()?;
        wait_for_output(cluster, "why db.service", "fence_command has failed on machine")?;
        fs::write(second.shared_storage().join("proceed"), "")?;
        wait_until_moved(cluster, "db.service", second.name())?;
        ensure!(fs::read(&power)? == b"off", "the unit has moved from a machine that is on");
        let events = wait_for_text(&["switched off by"], || cluster.fleetctl("events --kind fence-failed,machine-fenced"))?;
        ensure!(events.contains("declared powered off by root@m1") && events.contains("password=***"), "{events}");
        ensure!(!(events + &cluster.logs()).contains("sesame"), "the password was published");
        Ok(())
    }
}
