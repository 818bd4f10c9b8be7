//! The cluster and the site of the README. Only the certificate is left out.

use anyhow::{Context, Result};
use integration::Cluster;

const README: &str = include_str!("../../../../../README.md");

/// Enables the network and the front, and applies the directory `site`.
pub(super) fn deploy(cluster: &Cluster) -> Result<()> {
    enable_network_and_front(cluster)?;
    apply(cluster)
}

/// Applies the directory `site`.
pub(super) fn apply(cluster: &Cluster) -> Result<()> {
    cluster.write_unit("site/web@.service", &unit_file()?)?;
    cluster.write_unit("site/index.html", "Hello\n")?;
    cluster.fleetctl("apply site").map(drop)
}

/// Does what `--closed --front` does for a new cluster.
pub(crate) fn enable_network_and_front(cluster: &Cluster) -> Result<()> {
    cluster.ensure_certificates()?;
    // 1.4.0 has only an open network
    let can_close = cluster
        .fleetctl("cluster network enable --help")?
        .contains("--closed");
    let closed = if can_close { "--closed" } else { "" };
    cluster.fleetctl(&format!("cluster network enable --yes {closed}"))?;
    cluster.fleetctl(super::ENABLE_FRONT).map(drop)
}

fn unit_file() -> Result<String> {
    let (_, rest) = README
        .split_once("# site/web@.service\n")
        .context("the README has no site")?;
    let lines = rest
        .lines()
        .take_while(|line| line.is_empty() || line.starts_with(' '));
    let text = Vec::from_iter(lines.map(str::trim)).join("\n");
    Ok(text.replace("Domain=", "Domain=http://"))
}
