//! Machines and clients before the previous release get one refusal, which stops no unit. A
//! registration and a header stand in for their programs.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Lab, Machine};

use super::{present, previous};
use crate::eventually::wait_for_text;
use crate::support::{KEY_PREFIX, ensure_undisturbed, run_on, shell, start_jobs, start_test_unit};

/// Runs a check while a machine with 1.6.0 is registered in the embedded store.
pub(crate) fn beside_an_old_machine(
    member: &Machine,
    check: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let etcdctl = r#"cd /run/fleet; ETCDCTL_API=3 etcdctl --endpoints unix://store.sock "$@""#;
    let key = format!("{KEY_PREFIX}machine/{}", "0".repeat(32));
    let record = r#"{"address":"10.99.0.99","version":"1.6.0","boot_id":"1","protocols":[1,7]}"#;
    member.read(["sh", "-ec", etcdctl, "sh", "put", &key, record])?;
    check()?;
    member
        .read(["sh", "-ec", etcdctl, "sh", "del", &key])
        .map(drop)
}

#[test]
fn an_older_machine_and_an_older_client_are_refused() -> Result<()> {
    let backing = Backing::EmbeddedStore;
    let mut cluster = Cluster::boot(Lab::unique("too-old")?, 1, backing, &previous()?)?;
    run_on(&mut cluster, "too-old", backing, |cluster| {
        let (m1, before) = (cluster.machine("m1")?, start_jobs(cluster, 2)?);
        beside_an_old_machine(m1, || {
            m1.install(&present()?)?;
            m1.read(["systemctl", "restart", "--no-block", "fleet"])?;
            let refusal = [
                "(10.99.0.99) has release 1.6.0",
                "upgrade to 1.7.0 first, or stop fleetd on all machines",
            ];
            wait_for_text(&refusal, || m1.journal("fleet.service"))?;
            ensure_undisturbed(cluster, &before)
        })?;

        // the refused machine joins by itself
        cluster.wait_for_members(1)?;
        start_test_unit(cluster, "later.service")?;
        ensure_undisturbed(cluster, &before)?;

        for (client, api, expected) in [
            ("fleetctl/1.6.0", "v2", "upgrade fleetctl"),
            ("fleetctl/1.6.0", "v1", "job@1.service"),
            ("fleetctl/1.7.0", "v2", "job@1.service"),
            ("curl/1.0.0", "v2", "job@1.service"),
        ] {
            let request =
                format!("curl -sA {client} --unix-socket /run/fleet.sock fleet/fleet/{api}/units");
            let answer = shell(cluster, "m1", &request)?;
            ensure!(answer.contains(expected), "{client}, {api}: {answer}");
        }
        Ok(())
    })
}
