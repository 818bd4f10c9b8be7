//! A unit with a replicated volume, and damage to its image.

use anyhow::Result;
use integration::Cluster;

use super::shell;

/// Starts `db.service` on m2, and waits for its replicas.
pub(crate) fn start(cluster: &Cluster, unit: &str) -> Result<()> {
    cluster.wait_for_votes()?;
    cluster.fleetctl("cordon m1 m3")?;
    cluster.start("db.service", unit)?;
    cluster.fleetctl("uncordon m1 m3")?;
    cluster.wait_active("db.service")?;
    cluster.wait_for_replicas("db")
}

/// Changes a block of the file `large` behind the back of btrfs, which then refuses to read it. The
/// file must contain the word `precious`.
pub(crate) fn break_checksum(cluster: &Cluster, machine: &str) -> Result<()> {
    const SCRIPT: &str = "set /var/lib/fleet-volumes/*.img
        for at in $(grep -abo precious $1 | cut -d: -f1); do printf X | dd of=$1 bs=1 seek=$at conv=notrunc,fsync; done
        set $(find /var/lib/fleet-volumes -name large)
        for it; do dd if=$it iflag=nocache count=0 || true; done
        cat $@ 2>&1 >/dev/null | grep 'Input/output error'";
    shell(cluster, machine, SCRIPT).map(drop)
}
