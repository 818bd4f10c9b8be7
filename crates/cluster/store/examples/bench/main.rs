//! Compares a cluster of three stores with one of three etcds: `bench [DIR]` (default: the
//! temporary directory). All servers run on this host and share its disk. Needs `etcd` in the path
//! for its half of the table.
#![allow(clippy::disallowed_methods)]

mod servers;

use std::time::{Duration, Instant};

use etcd_client::{Client, EventType, WatchOptions};
use servers::{Cluster, Result};

/// How long each figure is measured.
const DURATION: Duration = Duration::from_secs(3);

/// The figures of one cluster, in the order of [`ROWS`].
type Figures = [f64; ROWS.len()];

/// What is measured, with the unit.
const ROWS: [&str; 8] = [
    "writes/s, 1 client",
    "writes/s, 64 clients",
    "reads/s, 1 client",
    "reads/s, 64 clients",
    "watch latency, ms (median)",
    "watch latency, ms (99 %)",
    "memory of a member, MiB",
    "no writes after the leader is killed, s",
];

#[tokio::main]
async fn main() -> Result<()> {
    let base = std::env::args_os()
        .nth(1)
        .map_or_else(std::env::temp_dir, Into::into);
    let dir = tempfile::tempdir_in(base)?;
    println!("Measuring three stores");
    let stores = measure(Cluster::of_stores(&dir.path().join("stores")).await?).await?;
    println!("Measuring three etcds");
    let etcds = match Cluster::of_etcds(&dir.path().join("etcds")).await {
        Ok(cluster) => measure(cluster).await?,
        Err(error) => {
            println!("etcd is not measured: {error}");
            [f64::NAN; ROWS.len()]
        }
    };
    println!("\n{:<42}{:>10}{:>10}", "", "store", "etcd");
    for ((row, store), etcd) in ROWS.iter().zip(stores).zip(etcds) {
        println!("{row:<42}{store:>10.1}{etcd:>10.1}");
    }
    Ok(())
}

async fn measure(mut cluster: Cluster) -> Result<Figures> {
    let clients = cluster.clients().await?;
    let writes = [
        rate(&clients, 1, put).await?,
        rate(&clients, 64, put).await?,
    ];
    let reads = [
        rate(&clients, 1, get).await?,
        rate(&clients, 64, get).await?,
    ];
    let mut latencies = watch_latencies(&clients).await?;
    latencies.sort_unstable();
    let latency = |percent: usize| {
        let latency = latencies[(latencies.len() - 1) * percent / 100];
        latency.as_secs_f64() * 1_000.0
    };
    let memory = cluster.memory()? as f64 / f64::from(1 << 20);
    let outage = outage(&mut cluster).await?;
    Ok([
        writes[0],
        writes[1],
        reads[0],
        reads[1],
        latency(50),
        latency(99),
        memory,
        outage.as_secs_f64(),
    ])
}

/// How many calls a second `count` tasks make together, each waiting for its answer. They are
/// distributed over the members.
async fn rate<F>(clients: &[Client], count: usize, call: fn(Client, String) -> F) -> Result<f64>
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let start = Instant::now();
    let clients = clients.iter().cycle().take(count).cloned().enumerate();
    let tasks: Vec<_> = clients
        .map(|(task, client)| tokio::spawn(repeat(client, task, call)))
        .collect();
    let mut calls = 0;
    for task in tasks {
        calls += task.await??;
    }
    Ok(f64::from(calls) / start.elapsed().as_secs_f64())
}

async fn repeat<F>(client: Client, task: usize, call: fn(Client, String) -> F) -> Result<u32>
where
    F: Future<Output = Result<()>>,
{
    let start = Instant::now();
    let mut calls = 0;
    while start.elapsed() < DURATION {
        call(client.clone(), format!("bench/{task}/{}", calls % 1_000)).await?;
        calls += 1;
    }
    Ok(calls)
}

async fn put(mut client: Client, key: String) -> Result<()> {
    client.put(key, [b'v'; 256], None).await?;
    Ok(())
}

async fn get(mut client: Client, key: String) -> Result<()> {
    client.get(key, None).await?;
    Ok(())
}

/// The times from sending a write at one member until a watch at another one reports it.
async fn watch_latencies(clients: &[Client]) -> Result<Vec<Duration>> {
    let (mut writer, mut reader) = (clients[0].clone(), clients[1].clone());
    let options = WatchOptions::new().with_prefix();
    let mut watch = reader.watch("latency/", Some(options)).await?;
    let mut latencies = Vec::new();
    for number in 0..300 {
        let start = Instant::now();
        writer.put(format!("latency/{number}"), "", None).await?;
        loop {
            let response = watch.message().await?.ok_or("the watch has ended")?;
            let mut events = response.events().iter();
            if events.any(|event| event.event_type() == EventType::Put) {
                break;
            }
        }
        latencies.push(start.elapsed());
    }
    Ok(latencies)
}

/// The time without writes after the leader is killed.
async fn outage(cluster: &mut Cluster) -> Result<Duration> {
    let mut survivor = cluster.kill_leader().await?;
    let start = Instant::now();
    loop {
        let put = survivor.put("outage", "", None);
        if let Ok(Ok(_)) = tokio::time::timeout(Duration::from_millis(500), put).await {
            return Ok(start.elapsed());
        }
    }
}
