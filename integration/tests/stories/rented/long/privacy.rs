//! What the router and a stranger see of the shop in the cluster's network.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;

use anyhow::{Result, ensure};
use integration::{Lab, Uplink};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::{PASSWORD, expect, form, open_shop, outside, rent, sh};

#[test]
fn the_router_sees_no_order_and_a_stranger_only_public_ports() -> Result<()> {
    let lab = rent("privacy", &[Uplink::Public; 3])?;
    let (m1, file) = (lab.machine("m1")?, lab.folder().join("router.pcap"));
    let orders = record(&lab, &file, || run_shop(&lab))?;

    let traffic = String::from_utf8_lossy(&std::fs::read(&file)?).into_owned();
    ensure!(
        traffic.contains("Anchor: 120"),
        "the recording lacks the page that the outside host has fetched"
    );
    for secret in orders
        .iter()
        .map(String::as_str)
        .chain([PASSWORD, "INSERT INTO", "SCRAM-SHA"])
    {
        ensure!(!traffic.contains(secret), "the router has seen {secret}");
    }
    let others = "(tcp or udp) and not port 7443 and not host 198.51.100.2";
    let others = outside(
        &lab,
        &format!("tcpdump -nr - '{others}' <{}", file.display()),
    )?;
    ensure!(others.is_empty(), "{others}");

    for machine in lab.machines() {
        let open = outside(
            &lab,
            &format!(
                "nmap -n -Pn -T4 --open -p- {} | grep -o '^[0-9]*/tcp'",
                machine.address()
            ),
        )?;
        ensure!(open == "80/tcp\n7443/tcp\n", "{}: {open}", machine.name());
    }
    let said = expect(
        m1,
        "fleetctl cluster check",
        &["All 6 paths", "front.service"],
    )?;
    ensure!(
        !said.contains("db.service") && !said.contains("web@"),
        "{said}"
    );
    Ok(())
}

/// Returns the IDs of the orders. The customers are on the machines, because the shop has no HTTPS.
fn run_shop(lab: &Lab) -> Result<Vec<String>> {
    form(lab, "--network")?;
    open_shop(lab)?;
    let (m1, mut orders) = (lab.machine("m1")?, Vec::new());
    let holder = sh(m1, "fleetctl exec db uname -n")?;
    let next = if holder == "m1" { "m2" } else { "m1" };
    for step in [&format!("move db {next}"), "volume backup db"] {
        for machine in lab.machines().iter().cycle().take(9) {
            orders.push(expect(machine, "curl -sSfm 5 -X POST localhost", &["-"])?);
        }
        sh(m1, &format!("fleetctl {step}"))?;
    }
    ensure!(sh(m1, "fleetctl exec db uname -n")? == next);
    let stored = sh(m1, "fleetctl exec db psql -Atc 'SELECT id FROM orders'")?;
    ensure!(
        orders.iter().all(|it| stored.contains(it)),
        "{orders:?}: {stored}"
    );
    Ok(orders)
}

/// Writes every packet that arrives at the router during `action` to a file.
fn record<T>(lab: &Lab, file: &Path, action: impl FnOnce() -> Result<T>) -> Result<T> {
    let mut tcpdump = lab.command("tcpdump");
    tcpdump.args("-i any -Q in -B 262144 -w -".split(' '));
    let mut tcpdump = tcpdump
        .stdout(std::fs::File::create(file)?)
        .stderr(Stdio::piped())
        .spawn()?;
    let mut log = BufReader::new(tcpdump.stderr.take().unwrap())
        .lines()
        .map_while(Result::ok);
    ensure!(
        log.any(|it| it.contains("listening on")),
        "tcpdump has not started"
    );
    let result = action();
    kill(Pid::from_raw(tcpdump.id().try_into()?), Signal::SIGTERM)?;
    tcpdump.wait()?;
    ensure!(
        log.any(|it| it == "0 packets dropped by kernel"),
        "the recording has gaps"
    );
    result
}
