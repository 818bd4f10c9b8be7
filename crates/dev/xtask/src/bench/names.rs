//! `bench names`: the time of a DNS query beside dnsmasq, and the time until answers follow a change.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result};
use integration::{Cluster, Machine};

use super::{median_and_worst, ratio};

const CLIENT: &str = include_str!("names/client.py");
const SLEEP: &str = "[Service]\nExecStart=/bin/sleep infinity\n";
const PROBE: &str = "probe.service";
const QUERIES: &str = "20000";
const ROUNDS: usize = 10;

pub(crate) fn run(cluster: &Cluster) -> Result<()> {
    for machine in cluster.lab.machines() {
        let open = format!(
            "echo dns_listen={} >>/etc/fleet/fleet.conf",
            machine.address()
        );
        machine.read(["sh", "-ec", &format!("{open}; systemctl restart fleet")])?;
    }
    cluster.write_unit(
        "app/web@.service",
        &format!("{SLEEP}[X-Fleet]\nInstances=300\n"),
    )?;
    cluster.fleetctl("apply app")?;
    cluster.start(PROBE, SLEEP)?;
    let machine = cluster.machine(&cluster.wait_active(PROBE)?)?;
    let (mut left, mut returned) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let crash = || machine.read(["systemctl", "kill", "--signal=KILL", PROBE]);
        let answered = time_of_answer(cluster, "no", crash)?;
        left.push(answered.saturating_sub(timestamp(machine, "ActiveExit")?));
        let answered = time_of_answer(cluster, "yes", || cluster.fleetctl("start probe"))?;
        returned.push(answered.saturating_sub(timestamp(machine, "ActiveEnter")?));
    }
    println!("\nSeconds until all machines answer accordingly, among 300 units, median / worst");
    println!("  a unit has crashed  {}", median_and_worst(&left));
    println!("  a unit is active    {}", median_and_worst(&returned));
    compare_query_times(cluster)
}

/// Resolves a name on each machine, so that all of them follow the names from now on.
pub(super) fn use_on_all_machines(cluster: &Cluster) -> Result<()> {
    let query = ["await", "member.fleet.internal", "yes", "127.0.0.153:7453"];
    for machine in cluster.lab.machines() {
        machine.read(["python3", "-c", CLIENT].into_iter().chain(query))?;
    }
    Ok(())
}

/// Prints the median query time of Flotilla and of dnsmasq. Both return the addresses of the three
/// machines, over loopback.
fn compare_query_times(cluster: &Cluster) -> Result<()> {
    let (machine, name) = (cluster.machine("m1")?, "web.fleet.internal");
    let mut dnsmasq =
        "systemd-run -p Type=forking dnsmasq --conf-file=/dev/null --no-resolv --no-hosts \
                       --user=root --bind-interfaces --listen-address=127.0.0.1 --port=5353"
            .to_owned();
    for host in cluster.lab.machines() {
        dnsmasq += &format!(" --host-record={name},{}", host.address());
    }
    machine.read(dnsmasq.split(' '))?;
    let servers = ["127.0.0.153:7453", "127.0.0.1:5353"];
    let medians = machine.read(
        [
            &["python3", "-c", CLIENT, "time", name, QUERIES][..],
            &servers,
        ]
        .concat(),
    )?;
    let (own, reference) = medians.split_once(' ').context("two times")?;
    let (own, reference) = (seconds(own)?, seconds(reference)?);
    println!("\nMedian time of a query, including the client's");
    println!(
        "  Flotilla  {own:.1?} ({:.2} times as long)",
        ratio(own, reference)
    );
    println!("  dnsmasq   {reference:.1?}");
    Ok(())
}

/// Makes a change, and returns since when all machines say whether the probe `has_address`.
fn time_of_answer(
    cluster: &Cluster,
    has_address: &str,
    change: impl FnOnce() -> Result<String>,
) -> Result<Duration> {
    let servers = cluster
        .lab
        .machines()
        .iter()
        .map(|it| format!("{}:53", it.address()));
    let mut command = cluster.lab.command("python3");
    command
        .args(["-c", CLIENT, "await", "probe.fleet.internal", has_address])
        .args(servers);
    let mut client = command
        .stdout(Stdio::piped())
        .spawn()
        .context("starting python3")?;
    let mut lines = BufReader::new(client.stdout.take().context("no output")?).lines();
    lines.next();
    let changed = change();
    client.wait()?;
    changed?;
    seconds(&lines.next().context("the answers have not changed")??)
}

/// When the probe had an event such as `ActiveEnter`, by the monotonic clock, which all machines of
/// the lab share.
fn timestamp(machine: &Machine, event: &str) -> Result<Duration> {
    let micros = machine.property(PROBE, &format!("{event}TimestampMonotonic"))?;
    Ok(Duration::from_micros(micros.parse()?))
}

fn seconds(text: &str) -> Result<Duration> {
    Ok(Duration::try_from_secs_f64(text.trim().parse()?)?)
}
