//! A service with a replicated volume runs when a timer, a socket or a path starts it.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, wait_for};

use super::REPLICATE;
use crate::eventually::{TIMEOUT, wait_for_text};
use crate::support::{run_story, shell};

/// Applies a job with a timer, and a service with a socket. Each notes its starts in its volume.
fn apply(cluster: &Cluster, version: &str) -> Result<()> {
    let service = |kind: &str, rest: &str, options: &str| {
        format!(
            "[Service]\nType={kind}\nStateDirectory=%N\n\
             ExecStart=/bin/sh -c 'echo {version}@%H >>/var/lib/%N/starts; sync /var/lib/%N/starts{rest}'\n\
             [X-Fleet]\nUpdateSettleSec=1\n{REPLICATE}\n{options}\n"
        )
    };
    let timer = "[Timer]\nOnCalendar=*:*:0/3\nAccuracySec=1\n";
    let wiki = service("simple", "; exec sleep infinity", "MachineOf=tally.service");
    cluster.write_unit("lazy/tally.service", &service("oneshot", "", ""))?;
    cluster.write_unit("lazy/tally.timer", timer)?;
    cluster.write_unit("lazy/wiki.service", &wiki)?;
    cluster.write_unit(
        "lazy/wiki.socket",
        "[Socket]\nListenStream=127.0.0.1:8400\n",
    )?;
    cluster.fleetctl("apply lazy").map(drop)
}

/// Waits until both have started on a machine, and returns their notes.
fn wait_for_starts(cluster: &Cluster, machine: &str, version: &str) -> Result<String> {
    let script = format!(
        "bash -c ': </dev/tcp/127.0.0.1/8400'
        for name in tally wiki; do grep -qx {version}@{machine} /var/lib/$name/starts; done
        echo started; cat /var/lib/tally/starts /var/lib/wiki/starts"
    );
    wait_for_text(&["started"], || shell(cluster, machine, &script))
}

fn a_path_unit_watches_the_restored_data() -> Result<()> {
    run_story("on-path", 2, Backing::EmbeddedStore, |cluster| {
        let path = "[Path]\nDirectoryNotEmpty=/var/lib/inbox/new\nMakeDirectory=yes\n";
        let service = format!(
            "[Service]\nType=oneshot\nStateDirectory=inbox\n\
             ExecStart=/usr/bin/find /var/lib/inbox/new -type f -delete\n[X-Fleet]\n{REPLICATE}\n"
        );
        cluster.write_unit("inbox/inbox.path", path)?;
        cluster.write_unit("inbox/inbox.service", &service)?;
        cluster.fleetctl("apply inbox")?;
        cluster.fleetctl("volume backup inbox")?;
        cluster.fleetctl("volume restore --yes inbox")?;
        let holder = cluster.machine(&cluster.wait_active("inbox.path")?)?;
        let letter = "/var/lib/inbox/new/letter";
        wait_for("a writable inbox", TIMEOUT, || {
            holder.read(["touch", letter])
        })?;
        wait_for("an empty inbox", TIMEOUT, || {
            holder.read(["test", "!", "-e", letter])
        })
        .map(drop)
    })
}

#[test]
fn a_timer_and_a_socket_start_replicated_services_on_each_machine() -> Result<()> {
    run_story("on-demand", 3, Backing::EmbeddedStore, |cluster| {
        cluster.wait_for_votes()?;
        cluster.fleetctl("cordon m1 m3")?;
        apply(cluster, "v1")?;
        cluster.fleetctl("uncordon m1 m3")?;
        wait_for_starts(cluster, "m2", "v1")?;
        apply(cluster, "v2")?;
        wait_for_starts(cluster, "m2", "v2")?;

        cluster.fleetctl("move tally.timer m3")?;
        let starts = wait_for_starts(cluster, "m3", "v2")?;
        ensure!(starts.contains("v1@m2"), "{starts}");
        let by_hand = cluster
            .machine("m2")?
            .run(["systemctl", "start", "tally"])?;
        ensure!(!by_hand.status.success(), "m2 could still start the job");

        // the guard takes the token of the idle job away with the lease
        let holder = cluster.machine("m3")?;
        let token = "/run/systemd/system/tally.service.d/fleet-fence.env";
        holder.read(["rm", token])?;
        wait_for_text(&["TOKEN"], || holder.read(["cat", token]))?;

        for name in ["tally", "wiki"] {
            cluster.wait_for_replicas(name)?;
        }
        holder.kill()?;
        let next = wait_for("a failover", TIMEOUT, || {
            let machine = cluster.wait_active("wiki.socket")?;
            ensure!(machine != "m3", "it is on m3");
            Ok(machine)
        })?;
        let starts = wait_for_starts(cluster, &next, "v2")?;
        ensure!(starts.contains("v1@m2"), "{starts}");
        Ok(())
    })
}

mod long {
    crate::support::tests! { a_path_unit_watches_the_restored_data, }
}
