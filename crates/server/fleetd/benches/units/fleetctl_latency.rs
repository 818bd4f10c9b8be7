//! Measures commands of fleetctl on the cluster, from their start to their end.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use api::Api;
use fleetd::sockets;
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::role::Role;
use crate::threads::start_thread;

/// Target for one command, with 10,000 units on 1,000 machines.
const TARGET: Duration = Duration::from_millis(100);
/// Number of runs of each command. The median is printed.
const RUNS: usize = 9;
/// The default of the option `token_limit`.
const PAGE_SIZE: u16 = 100;

/// Runs the program in the environment variable `FLEETCTL`. Does nothing without it.
pub(crate) async fn measure(cluster: &Cluster, dir: &Path) {
    let Some(fleetctl) = std::env::var_os("FLEETCTL") else {
        return;
    };
    let socket = dir.join("fleet.sock");
    let listeners = sockets::listeners(&socket).await.expect("a socket");
    let listener = listeners.into_iter().next().expect("a socket");
    let (registry, closing) = (cluster.registry().await, CancellationToken::new());
    let api = Api::new(registry, PAGE_SIZE, || true, closing.clone());
    start_thread(Role::Api).spawn(api.serve(listener));
    let endpoint = format!("--endpoint=unix://{}", socket.display());
    let run_fleetctl = |arguments: &[&str]| {
        let mut command = Command::new(&fleetctl);
        command.arg(&endpoint).args(arguments).stdout(Stdio::null());
        run_blocking(command)
    };
    println!("commands of fleetctl:");
    let first_why = run_fleetctl(&["why", "job0@0.service"]).await;
    print_time("why, first run", first_why, None);
    for (arguments, target) in [
        (&["why", "job1@1.service"][..], Some(TARGET)),
        (&["list-units"], Some(TARGET)),
        (&["list-unit-files"], None),
        (&["list-machines"], None),
    ] {
        let mut times = Vec::new();
        for _ in 0..RUNS {
            times.push(run_fleetctl(arguments).await);
        }
        times.sort_unstable();
        print_time(&arguments.join(" "), times[RUNS / 2], target);
    }
    closing.cancel();
}

/// Runs a command on another thread, because this one serves connections. Returns the time that it
/// took.
async fn run_blocking(mut command: Command) -> Duration {
    let run = move || {
        let started = Instant::now();
        let status = command.status().expect("fleetctl starts");
        assert!(status.success(), "{command:?} fails");
        started.elapsed()
    };
    tokio::task::spawn_blocking(run)
        .await
        .expect("the command ends")
}

fn print_time(name: &str, time: Duration, target: Option<Duration>) {
    let note = target.map_or(String::new(), |target| {
        format!("   (target: {target:?} with 10,000 units on 1,000 machines)")
    });
    println!("{:>9.3} s  {name}{note}", time.as_secs_f64());
}
