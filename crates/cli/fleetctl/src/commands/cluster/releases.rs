//! Compares the versions of fleetd in a cluster.

use api_types::v2::Member;

/// The version of fleetctl.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Says that an upgrade is not complete. `None` if all machines have the same version.
pub(super) fn describe_mixture(members: &[Member]) -> Option<String> {
    let versions = sorted_versions(members);
    let (latest, earlier) = versions.split_last()?;
    (!earlier.is_empty()).then(|| {
        let earlier = earlier.join(" and ");
        format!(
            "Some machines run fleetd {earlier}. What {latest} has added works when all machines run it."
        )
    })
}

/// The warning of fleet 1.0 that a machine has a later version than fleetctl.
pub(super) fn warn_of_later(members: &[Member]) -> Option<String> {
    let versions = sorted_versions(members);
    let latest = versions.last()?;
    (numbers(latest) > numbers(VERSION)).then(|| {
        let line = "#".repeat(68);
        format!(
            "{line}\n\
             WARNING: fleetctl ({VERSION}) is older than the latest registered\n\
             version of fleet found in the cluster ({latest}). You are strongly\n\
             recommended to upgrade fleetctl to prevent incompatibility issues.\n\
             {line}"
        )
    })
}

/// The different versions, the latest one last.
fn sorted_versions(members: &[Member]) -> Vec<&str> {
    let mut versions: Vec<&str> = members
        .iter()
        .map(|member| member.version.as_str())
        .filter(|version| !version.is_empty())
        .collect();
    versions.sort_by_key(|version| numbers(version));
    versions.dedup();
    versions
}

/// The numbers of a version such as `1.10.0`, which order versions.
fn numbers(version: &str) -> Vec<u64> {
    let numbers = version.split(['.', '-', '+']);
    numbers.map_while(|number| number.parse().ok()).collect()
}
