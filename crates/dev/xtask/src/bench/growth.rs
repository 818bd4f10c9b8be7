//! `bench growth`: what commands cost at the usual number of applications, and at ten times that.

use anyhow::Result;
use clap::Args;
use integration::{Cluster, Machine};

use super::cpu::own_memory;
use super::idle::fleetd_pid;
use super::median;
use super::start::{millis, run_script};

/// `add N` applies a set with one domain. Three in ten have a namespace, and as many a volume.
const ADD: &str = r#"add() {
    mkdir -p /root/app$1; cd /root/app$1
    printf '%s\n' [Service] 'ExecStart=/bin/busybox httpd -f -p ${PORT_HTTP} -h /srv' \
        Environment=V=$RANDOM [X-Fleet] Port=http:auto \
        Domain=http://app$1.example.com UpdateSettleSec=0 StopDelaySec=0 >web$1.service
    case $1 in
    *[1-3]) export FLEETCTL_NAMESPACE=team$1 ;;
    *[4-6]) printf '%s\n' VolumeMode=follow [Service] StateDirectory=app$1 >>web$1.service ;;
    esac
    fleetctl apply . >/dev/null
}; export -f add"#;

const COMMANDS: [(&str, &str); 9] = [
    ("apply, unchanged", "fleetctl apply /root/app10"),
    ("apply, changed", "add 10"),
    ("apply, in a namespace", "add 1"),
    ("list-units", "fleetctl list-units"),
    ("list-domains", "fleetctl list-domains"),
    ("volume list", "fleetctl volume list"),
    ("cluster status", "fleetctl cluster status"),
    ("why", "fleetctl why web10"),
    (
        "the web UI",
        "curl -sSf --unix-socket /run/fleet.sock localhost/fleet/ui/",
    ),
];

/// Options of `cargo xtask bench growth`.
#[derive(Args)]
pub(crate) struct Options {
    /// Numbers of sets, in ascending order
    #[arg(long, value_delimiter = ',', default_value = "100,1000")]
    sets: Vec<usize>,
}

pub(crate) fn run(cluster: &Cluster, options: &Options) -> Result<()> {
    let (machine, mut first) = (cluster.machine("m1")?, 1);
    cluster.fleetctl(super::ENABLE_FRONT)?;
    for &last in &options.sets {
        let mut time = std::time::Duration::ZERO;
        // a script has a time limit
        for from in (first..=last).step_by(50) {
            time += run_script(
                machine,
                &format!(
                    "{ADD}; seq {from} {} | xargs -P25 -n1 bash -c 'add $0'",
                    last.min(from + 49)
                ),
            )?;
        }
        println!("\n{last} sets, after {time:.0?}");
        measure(machine)?;
        first = last + 1;
    }
    Ok(())
}

fn measure(machine: &Machine) -> Result<()> {
    for (name, command) in COMMANDS {
        let times = (0..5).map(|_| run_script(machine, &format!("{ADD}; {command} >/dev/null")));
        println!(
            "  {name:26}{:7.0} ms",
            millis(median(times.collect::<Result<_>>()?))
        );
    }
    let memory = own_memory(fleetd_pid(machine)?).unwrap_or_default() / 1024;
    println!("  {:26}{memory:7} MiB", "fleetd, without its code");
    Ok(())
}
