//! What differs between the versions of systemd. `cargo xtask test --all` runs these stories on other
//! Debian releases as well.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, wait_for};

use crate::eventually::wait_until_destroyed;
use crate::support::{SLEEP, run_story, stories};

/// Fails to start without the right value of its credential.
const READER: &str = "[Service]\nLoadCredential=api.key\nExecStart=/bin/sh -c \
    'test \"$(cat $CREDENTIALS_DIRECTORY/api.key)\" = secret && exec sleep infinity'\n";

#[test]
fn credentials_reach_their_units_and_do_not_disturb_others() -> Result<()> {
    run_story("credstore-s", 1, Backing::EmbeddedStore, |cluster| {
        let machine = cluster.machine("m1")?;
        machine.write_file("/root/api.key", "secret")?;
        cluster.fleetctl("credential set api.key /root/api.key")?;
        cluster.start("reader.service", READER)?;
        cluster.wait_active("reader.service")?;

        // since version 254, a directory in a credential store prevents this start
        let import = "[Service]\nType=oneshot\nImportCredential=*\nExecStart=/bin/true\n";
        machine.write_file("/etc/systemd/system/import.service", import)?;
        machine
            .read(["systemctl", "start", "import.service"])
            .map(drop)
    })
}

stories! {
    an_install_section_makes_no_other_unit_outdated(1)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.start("web.service", &format!("{SLEEP}[Install]\nWantedBy=multi-user.target\n"))?;
        let machine = cluster.machine("m1")?;
        let link = "/run/systemd/system/multi-user.target.wants/web.service";
        machine.read(["test", "-L", link])?;
        ensure!(machine.property("dbus.service", "NeedDaemonReload")? == "no");
        cluster.fleetctl("destroy web.service")?;
        wait_until_destroyed(cluster, "web.service")?;
        ensure!(!machine.run(["test", "-L", link])?.status.success(), "the link is left behind");
        ensure!(machine.property("dbus.service", "NeedDaemonReload")? == "no");
        Ok(())
    }

    the_last_lines_since_a_time_are_the_newest(1, shared)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.start("count.service", "[Service]\nType=oneshot\nExecStart=/usr/bin/seq 101 140\n")?;
        wait_for("the last lines", Duration::from_secs(60), || {
            let printed = cluster.fleetctl("journal --since 1h --lines 30 count.service").map_err(|error| format!("{error:#}"))?;
            let has = |number: &str| printed.lines().any(|line| line.ends_with(number));
            // systemd's own messages may come before or after the output
            if has(": 140") && !has(": 101") {
                Ok(())
            } else {
                Err(printed)
            }
        })
    }
}
