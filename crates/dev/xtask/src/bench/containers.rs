//! `bench containers`: the time without an answer while a container gets a new image.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use clap::Args;
use integration::{Cluster, ImageRegistry, Machine};
use nix::sched::{CloneFlags, setns};

use super::{RECOVERY_TIMEOUT, median, median_and_worst, ratio};

const PORT: u16 = 8080;
const PAUSE: Duration = Duration::from_millis(10);
const REQUEST_TIMEOUT: Duration = Duration::from_millis(100);

/// Unmasks Podman's generator for Quadlets. The lab masks all generators.
const ENABLE_GENERATOR: &str = "rm /etc/systemd/system-generators/podman-system-generator";

/// Options of `cargo xtask bench containers`.
#[derive(Args)]
pub(crate) struct Options {
    /// Size of each image, in MiB
    #[arg(long, value_name = "MIB", default_value_t = 200)]
    size: u32,
    /// Number of updates
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// Rate of the link from the registry, in Mbit/s; 0 for no limit
    #[arg(long, value_name = "MBIT", default_value_t = 100)]
    rate: u32,
}

pub(crate) fn run(cluster: &Cluster, options: &Options) -> Result<()> {
    let &Options { size, rounds, rate } = options;
    let registry = ImageRegistry::start(&cluster.lab, false)?;
    let (in_cluster, alone) = (cluster.machine("m2")?, cluster.machine("m3")?);
    for tag in 0..=rounds {
        let program = format!("echo {tag} >/www/index.html; exec httpd -f -p {PORT} -h /www");
        let size = if tag == 0 { 0 } else { size };
        registry.push(
            cluster.machine("m1")?,
            &format!("web:{tag}"),
            &program,
            size,
        )?;
    }
    if rate > 0 {
        limit_rate(cluster, rate)?;
    }
    let quadlet = |tag| {
        let image = format!("{}/web:{tag}", ImageRegistry::address());
        format!("[Container]\nImage={image}\nPublishPort={PORT}:{PORT}\nRunInit=true\n")
    };
    let apply = |tag| {
        let placement = "[X-Fleet]\nMachineMetadata=name=m2\nUpdateSettleSec=1\n";
        cluster.write_unit("app/web.container", &(quadlet(tag) + placement))?;
        cluster.fleetctl("apply app").map(drop)
    };
    let restart = |tag| {
        alone.write_file("/etc/containers/systemd/plain.container", quadlet(tag))?;
        alone
            .read([
                "sh",
                "-c",
                "systemctl daemon-reload && systemctl restart plain",
            ])
            .map(drop)
    };
    alone.read(["sh", "-c", ENABLE_GENERATOR])?;
    apply(0)?;
    restart(0)?;
    let (mut flotilla, mut reference) = (Vec::new(), Vec::new());
    for tag in 1..=rounds {
        flotilla.push(longest_silence(cluster, in_cluster, || apply(tag))?);
        reference.push(longest_silence(cluster, alone, || restart(tag))?);
    }
    let link = if rate > 0 {
        format!("at {rate} Mbit/s")
    } else {
        "without a limit".to_owned()
    };
    println!("\nSeconds without an answer, median / worst; images of {size} MiB, {link}");
    println!("  fleetctl apply     {}", median_and_worst(&flotilla));
    println!("  systemctl restart  {}", median_and_worst(&reference));
    println!(
        "  ratio {:.2} (at most 0.10)",
        ratio(median(flotilla), median(reference))
    );
    Ok(())
}

/// Limits what the lab's own address sends, which is the traffic of the registry.
fn limit_rate(cluster: &Cluster, rate: u32) -> Result<()> {
    let script = format!(
        "tc qdisc add dev $(ip -o link show type bridge | cut -d: -f2) root tbf rate {rate}mbit burst 256k latency 20ms"
    );
    let status = cluster.lab.command("sh").args(["-c", &script]).status()?;
    status
        .success()
        .then_some(())
        .context("cannot limit the rate with tc")
}

/// The longest time between two answers of a machine during an update.
fn longest_silence(
    cluster: &Cluster,
    machine: &Machine,
    update: impl FnOnce() -> Result<()>,
) -> Result<Duration> {
    let address = SocketAddr::new(machine.address(), PORT);
    let network = File::open(cluster.lab.network_namespace())?;
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let client = scope.spawn(|| {
            setns(&network, CloneFlags::CLONE_NEWNET)?;
            let (mut longest, mut last) = (Duration::ZERO, Instant::now());
            loop {
                let is_last = is_done.load(Relaxed);
                answer_within(address, RECOVERY_TIMEOUT)
                    .context("the container does not answer")?;
                (longest, last) = (longest.max(last.elapsed()), Instant::now());
                if is_last {
                    return Ok(longest);
                }
                thread::sleep(PAUSE);
            }
        });
        let updated = update();
        is_done.store(true, Relaxed);
        updated.and(
            client
                .join()
                .map_err(|_| anyhow!("the client has panicked"))?,
        )
    })
}

/// Repeats a request until it is answered. Longer pauses would count as silence.
fn answer_within(address: SocketAddr, limit: Duration) -> std::io::Result<()> {
    let started = Instant::now();
    loop {
        match request(address) {
            Err(_) if started.elapsed() < limit => thread::sleep(PAUSE),
            result => return result,
        }
    }
}

fn request(address: SocketAddr) -> std::io::Result<()> {
    let mut stream = TcpStream::connect_timeout(&address, REQUEST_TIMEOUT)?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    stream.read_exact(&mut [0; 12])
}
