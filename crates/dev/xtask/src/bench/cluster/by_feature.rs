//! `bench cluster --by-feature`: what each feature adds to the time of `apply`, and to the memory.

use anyhow::Result;
use integration::{Cluster, Submission};

use super::{Options, enable_alarms, rest};
use crate::bench::{ENABLE_FRONT, ratio, start};

/// What is enabled in each row, in addition to the rows before.
const FEATURES: [&str; 5] = ["bare", "network", "front", "names", "alarms"];

/// How many machines have a copy of the store.
const COPIES: usize = 5;

/// Prints a row for each feature. Each row has a new cluster.
pub(super) fn run(
    boot: impl Fn() -> Result<Cluster>,
    units: usize,
    options: &Options,
) -> Result<()> {
    let reference = start::with_systemctl(&boot()?, units, 1)?;
    let mut table = String::new();
    for (index, feature) in FEATURES.into_iter().enumerate() {
        let cluster = boot()?;
        let is_enabled = |name| FEATURES[..=index].contains(&name);
        if is_enabled("network") {
            cluster.fleetctl("cluster network enable --yes --closed")?;
        }
        if is_enabled("front") {
            cluster.fleetctl(ENABLE_FRONT)?;
            crate::bench::site::apply(&cluster)?;
        }
        if is_enabled("names") {
            crate::bench::names::use_on_all_machines(&cluster)?;
        }
        let _webhook = is_enabled("alarms")
            .then(|| enable_alarms(&cluster))
            .transpose()?;
        let (fresh, first) = start::timed(&cluster, Submission::Apply, 0, units)?;
        first.remove()?;
        let (used, _) = start::timed(&cluster, Submission::Apply, 1, units)?;
        let usages = rest::measure(&cluster, options.seconds)?;
        let percent = usages.iter().map(|usage| usage.percent).fold(0.0, f64::max);
        let [records, store, other] = split_memory(&usages);
        let [fresh, used] = [fresh, used].map(|time| ratio(time, reference));
        table += &format!(
            "  {feature:10}{fresh:8.2}{used:8.2}{percent:8.2}{records:9.0}{store:8.0}{other:8.0}\n"
        );
    }
    println!(
        "\n{:12}{:>16}{:>8}{:>25}",
        "", "apply/systemctl", "leader", "its MiB"
    );
    println!(
        "{:12}{:>8}{:>8}{:>8}{:>9}{:>8}{:>8}\n{table}",
        "", "fresh", "used", "% CPU", "mirrors", "store", "rest"
    );
    Ok(())
}

/// Splits the leader's memory by comparing it with other machines: what it has more than another copy
/// of the store, what such a copy has more than a machine without one, and what every machine has.
fn split_memory(usages: &[rest::Usage]) -> [f64; 3] {
    let mut sizes = Vec::from_iter(usages.iter().map(|usage| usage.own_mib));
    sizes.sort_by(|a, b| b.total_cmp(a));
    let at = |rank: usize| sizes[rank.min(sizes.len() - 1)];
    let (leader, copy, client) = (at(0), at(COPIES - 2), at((COPIES + sizes.len()) / 2));
    [leader - copy, copy - client, client]
}
