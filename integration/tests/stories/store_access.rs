//! Access to the embedded store: root only.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Fleet, Lab, wait_for};

use crate::eventually::wait_for_text;

const KEY: &str = "/_coreos.com/fleet/unit/evil.service";

/// Attempts of an unprivileged user to write a unit, which would run as root.
const ATTACKS: [&str; 6] = [
    "etcdctl --endpoints=http://127.0.0.1:2379 put",
    "etcdctl --endpoints=http://[::1]:2379 put",
    "cd /run/fleet && etcdctl --endpoints=unix://store.sock put",
    "mv /run/fleet/store.sock /run/fleet/mine;",
    "ln -sf /tmp/mine /run/fleet/store.sock;",
    "cat /var/lib/fleet/store/store.redb;",
];

#[test]
fn unprivileged_users_cannot_access_the_embedded_store() -> Result<()> {
    let mut lab = Lab::unique("doors")?;
    let fleet = Fleet::built()?.conf("embedded_store=true");
    lab.boot_with(1, |machine| machine.install(&fleet))?;
    let m1 = lab.machine("m1")?;
    let shell = |line: &str| m1.read(["sh", "-c", line]);
    let etcdctl = |rest: &str| {
        shell(&format!(
            "cd /run/fleet && ETCDCTL_API=3 etcdctl --endpoints=unix://store.sock {rest}"
        ))
    };
    wait_for_text(&[m1.id()], || {
        etcdctl("get --prefix /_coreos.com/fleet/machine/ --keys-only")
    })?;

    for attack in ATTACKS {
        let line = format!("ETCDCTL_API=3; export ETCDCTL_API; {attack} {KEY} x");
        let tried = m1.run([
            "timeout", "5", "runuser", "-u", "nobody", "--", "sh", "-c", &line,
        ])?;
        ensure!(!tried.status.success(), "{attack}: {tried:?}");
    }
    ensure!(etcdctl(&format!("get {KEY}"))?.is_empty());
    let listening = shell("cat /proc/net/tcp /proc/net/tcp6")?;
    // 2379 in hexadecimal digits
    ensure!(!listening.contains(":094B "), "{listening}");

    // after a crash, fleetd replaces the old socket with one with the same permissions
    shell("systemctl kill --signal=KILL fleet.service")?;
    wait_for("the store to be back", Duration::from_secs(20), || {
        etcdctl("get x").map_err(|error| format!("{error:#}"))
    })?;
    let mode = shell("stat -c '%a %U' /run/fleet/store.sock /run/fleet")?;
    ensure!(mode == "600 root\n755 root", "{mode}");
    Ok(())
}
