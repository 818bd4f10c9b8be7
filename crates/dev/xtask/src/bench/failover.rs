//! `bench failover`: the time until clients with default settings work again after a failover.

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use integration::Cluster;
use integration::failover::{Failover, Fault, Recovery, Way};

const WAYS: [(&str, Way); 3] = [
    ("volume", Way::Volume),
    ("patroni", Way::Patroni),
    ("plain", Way::Plain),
];
const FAULTS: [(&str, Fault); 3] = [
    ("power", Fault::PowerCut),
    ("cable", Fault::CutCable),
    ("pause", Fault::Pause),
];

/// Options of `cargo xtask bench failover`.
#[derive(Args)]
pub(crate) struct Options {
    /// How the servers survive their machine
    #[arg(long, value_delimiter = ',', default_value = "volume,patroni,plain", value_parser = one_of(WAYS))]
    ways: Vec<(&'static str, Way)>,
    /// What happens to their machine
    #[arg(long, value_delimiter = ',', default_value = "power,cable,pause", value_parser = one_of(FAULTS))]
    faults: Vec<(&'static str, Fault)>,
    /// Seconds to wait for a client after its service is back
    #[arg(long, default_value_t = 60)]
    patience: u64,
}

fn one_of<T: Copy + Send + Sync + 'static>(
    values: [(&'static str, T); 3],
) -> impl TypedValueParser<Value = (&'static str, T)> {
    let find = move |name: String| values.into_iter().find(|it| it.0 == name).ok_or("unknown");
    PossibleValuesParser::new(values.map(|it| it.0)).try_map(find)
}

/// `boot` returns a new cluster of three machines with Docker.
pub(crate) fn run(boot: impl Fn() -> Result<Cluster>, options: &Options) -> Result<()> {
    println!("Seconds from the fault until a new connection works, and until each client does.");
    println!("Aim: each client within 2 s of its service.");
    for &(way_name, way) in &options.ways {
        let cluster = boot()?;
        let failover = Failover::deploy(&cluster, way)?;
        for &(fault_name, fault) in &options.faults {
            for recovery in failover.measure(fault, Duration::from_secs(options.patience))? {
                println!("  {way_name:9}{fault_name:7}{}", describe(&recovery));
            }
        }
    }
    Ok(())
}

fn describe(recovery: &Recovery) -> String {
    let clients = recovery.clients.iter().map(|(name, time)| match time {
        Some(time) => format!("{name} {:.1}", time.as_secs_f64()),
        None => format!("{name} hangs"),
    });
    let (service, back) = (recovery.service, recovery.back.as_secs_f64());
    format!(
        "{service:9}{back:5.1}   {}",
        Vec::from_iter(clients).join(", ")
    )
}
