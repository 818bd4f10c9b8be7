//! A member that enforces Debian's SELinux policy.

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Fleet, VirtualMachine};

use super::{BACK_UP_AND_RESTORE, DATA};
use crate::eventually::wait_for_text;
use crate::front::{self, SHOP};
use crate::support::run_story;

#[test]
fn the_front_a_volume_and_exec_work_under_selinux() -> Result<()> {
    run_story("selinux-vm", 1, Backing::EmbeddedStore, |cluster| {
        // an emulated machine needs many seconds to renew its lease while systemd reloads
        let fleet = Fleet::built()?
            .conf("agent_ttl=40s")
            .conf("metadata=selinux=yes");
        let guest = VirtualMachine::with_selinux(&cluster.lab, &fleet.disabled())?;
        tell(cluster, &guest).with_context(|| {
            let log = guest.read("journalctl --unit='fleet*'; journalctl --grep=avc: || :");
            log.unwrap_or_else(|_| guest.console())
        })
    })
}

fn tell(cluster: &Cluster, guest: &VirtualMachine) -> Result<()> {
    ensure!(guest.read("getenforce")? == "Enforcing");
    // before the machine joins: the command would not wait long enough for an emulated Caddy
    front::enable(cluster)?;
    let m1 = cluster.machine("m1")?;
    guest.read(cluster.fleetctl("cluster token")?.trim())?;
    println!("fleetd runs as {}", guest.read("ps -o label= -C fleetd")?);

    wait_for_text(&["active"], || {
        guest.read("systemctl is-active fleet:front")
    })?;

    // it begins there, because the machine cannot receive files that have no labels
    println!("a unit with a volume starts");
    cluster.fleetctl("cordon m1")?;
    cluster.start("data.service", DATA)?;
    cluster.fleetctl("uncordon m1")?;

    println!("the machine's front serves a unit of the machine");
    cluster.write_unit("shop/server.py", front::SERVER)?;
    let shop = front::application("v1", SHOP) + "MachineMetadata=selinux=yes\n";
    cluster.write_unit("shop/shop.service", &shop)?;
    cluster.fleetctl("apply shop")?;
    wait_for_text(&["v1 /"], || {
        front::get_at(&cluster.lab, guest.address().into(), SHOP)
    })?;

    println!("exec passes its streams and its exit code");
    let exec =
        cluster.try_fleetctl("exec data sh -c 'uname -n; cat >&2; exit 7' <<END\ninput\nEND")?;
    ensure!(
        exec.status.code() == Some(7) && exec.stdout == b"m2\n" && exec.stderr == b"input\n",
        "{exec:?}"
    );

    println!("the volume is backed up and restored");
    // the emulated machine needs longer than the default to answer
    let patience = "FLEETCTL_REQUEST_TIMEOUT=60";
    let printed = m1.read(["env", patience, "sh", "-c", BACK_UP_AND_RESTORE])?;
    ensure!(printed.contains("rows: first"), "{printed}");

    println!("the volume leaves");
    cluster.fleetctl("move data m1")?;
    ensure!(m1.read_file("/var/lib/data/rows")? == b"rows: first\n");

    println!("the volume returns");
    cluster.fleetctl("move data m2")?;
    ensure!(guest.read("cat /var/lib/data/rows")? == "rows: first");
    Ok(())
}
