//! `bench network`: the cluster's network beside a WireGuard that is set up by hand, and what a
//! joining machine costs the others.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use integration::{Cluster, Fleet, Machine, wait_for};

use super::RECOVERY_TIMEOUT;

/// Creates `wg0` with the address `$0`, and prints its public key.
const BY_HAND: &str =
    "ip link add wg0 type wireguard || systemd-run -p Type=forking wireguard-go wg0
    wg set wg0 listen-port 51820 private-key <(wg genkey)
    ip address add $0/24 dev wg0; ip link set wg0 up; wg show wg0 public-key";

/// Runs the command `$0`, and prints the microseconds until `$1` answers.
const FIRST_PACKET: &str = "start=${EPOCHREALTIME/./}; $0 >&2 &
    until timeout 0.1 busybox ping -c1 $1 &>/dev/null; do sleep 0.02; done
    echo $((${EPOCHREALTIME/./} - start)); wait $!";

/// Uses one connection until its input ends, and prints the longest round trip.
const CLIENT: &str = "import select, socket, sys, time
server, longest = socket.create_connection((sys.argv[1], 7), 30), 0
print('connected', flush=True)
while not select.select([sys.stdin], [], [], 0.02)[0]:
    start = time.monotonic()
    assert server.send(b'x') and server.recv(1)
    longest = max(longest, time.monotonic() - start)
print(f'{longest * 1000:.0f} ms')";

/// Options of `cargo xtask bench network`.
#[derive(Args)]
pub(crate) struct Options {
    /// Size of the cluster after the last join
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u8).range(4..=240))]
    machines: u8,
}

pub(crate) fn run(cluster: &mut Cluster, fleet: &Fleet, options: &Options) -> Result<()> {
    cluster.fleetctl("cluster network enable --yes")?;
    let (m1, m2) = (cluster.machine("m1")?, cluster.machine("m2")?);
    let server = bash(
        m1,
        r"ip -4 address show fleet0 | grep -oP 'inet \K[\d.]+'",
        &[],
    )?;
    bash(
        m1,
        "systemd-run -p Type=forking iperf3 -sD; systemd-run busybox nc -ll -p 7 -e cat",
        &[],
    )?;
    compare(m1, m2, &server)?;
    join(cluster, fleet, &server)?;
    while cluster.lab.machines().len() + 1 < options.machines.into() {
        cluster.grow(cluster.lab.machines().len() + 1, fleet)?;
    }
    join(cluster, fleet, &server)
}

fn bash(machine: &Machine, script: &str, arguments: &[&str]) -> Result<String> {
    machine.read(["bash", "-ec", script].iter().chain(arguments))
}

fn compare(m1: &Machine, m2: &Machine, server: &str) -> Result<()> {
    let keys = [
        bash(m1, BY_HAND, &["10.77.0.1"])?,
        bash(m2, BY_HAND, &["10.77.0.2"])?,
    ];
    for (machine, peer, key) in [(m1, m2, &keys[1]), (m2, m1, &keys[0])] {
        let add = "wg set wg0 peer $0 endpoint $1:51820 allowed-ips 10.77.0.0/24";
        bash(machine, add, &[key, &peer.address().to_string()])?;
    }
    println!("{:20}{:>15}{:>13}", "", "throughput", "round trip");
    measure("Flotilla, MTU 1280", m2, server)?;
    for mtu in ["1280", "1420"] {
        bash(m2, "ip link set wg0 mtu $0", &[mtu])?;
        measure(&format!("by hand, MTU {mtu}"), m2, "10.77.0.1")?;
    }
    Ok(())
}

fn measure(name: &str, client: &Machine, server: &str) -> Result<()> {
    let rate = r"iperf3 -c $0 -t 8 -f m | grep -oP '[\d.]+(?= Mbits/sec.*receiver)'";
    let median = r"busybox ping -A -c 201 $0 | grep -oP 'time=\K[\d.]+' | sort -n | sed -n 101p";
    let (rate, median) = (
        bash(client, rate, &[server])?,
        bash(client, median, &[server])?,
    );
    println!("{name:20}{rate:>8} Mbit/s{median:>10} ms");
    Ok(())
}

/// Adds a machine while `m2` has a connection to `m1`.
fn join(cluster: &mut Cluster, fleet: &Fleet, server: &str) -> Result<()> {
    let count = cluster.lab.machines().len() + 1;
    cluster
        .lab
        .boot_with(count, |it| it.install(&fleet.clone().disabled()))?;
    let (new, others) = cluster.lab.machines().split_last().context("no machine")?;
    let command = cluster.fleetctl("cluster token")?;
    let mut client = cluster
        .machine("m2")?
        .command(["python3", "-c", CLIENT, server])?;
    let mut client = client
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut lines = BufReader::new(client.stdout.take().context("no output")?).lines();
    lines.next().context("m2 cannot connect")??;

    let before = processor_time(others)?;
    let first = Duration::from_micros(bash(new, FIRST_PACKET, &[&command, server])?.parse()?);
    wait_for("all handshakes", RECOVERY_TIMEOUT, || {
        bash(new, "! wg show fleet0 latest-handshakes | grep '\t0$'", &[])
    })?;
    let cost = processor_time(others)?.saturating_sub(before) / u32::try_from(others.len())?;
    ensure!(
        client.wait()?.success(),
        "the join has interrupted a connection"
    );
    let longest = lines.next().context("the client has printed nothing")??;
    println!(
        "machine {count}: first packet {first:.2?} after \"cluster join\"; {cost:.0?} of processor time on each \
         other machine; a connection stayed open, with round trips of up to {longest}"
    );
    Ok(())
}

/// The time of all services, including what they take at rest.
fn processor_time(machines: &[Machine]) -> Result<Duration> {
    let time = |machine: &Machine| {
        let stat = String::from_utf8(machine.read_file("/sys/fs/cgroup/system.slice/cpu.stat")?)?;
        let micros = stat.lines().find_map(|it| it.strip_prefix("usage_usec "));
        Ok(Duration::from_micros(
            micros.context("no usage_usec")?.parse()?,
        ))
    };
    machines.iter().map(time).sum()
}
