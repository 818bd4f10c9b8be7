//! A renamed service gets the lock and the address of its predecessor, which returns if it fails.

use anyhow::{Result, ensure};
use integration::Cluster;

use crate::eventually::wait_until_destroyed;
use crate::support::{ensure_failed_with, running_units, stories};

/// Its start fails while another unit has the lock. Each name has a command of its own.
fn locking(name: &str, check: &str) -> String {
    format!(
        "[Service]\nExecStartPre=/bin/sh -c 'flock --nonblock /run/shop.lock {check}'\n\
         ExecStart=/usr/bin/flock /run/shop.lock /usr/bin/env NAME={name} /bin/sleep infinity\n\
         ExecStartPost=/bin/sh -c 'while flock --nonblock /run/shop.lock true; do sleep 0.1; done'\n\
         [X-Fleet]\nMachineMetadata=name=m1\nUpdateSettleSec=0\n"
    )
}

fn with_address(check: &str) -> String {
    format!(
        "[Service]\nExecStartPre=/bin/sh -c 'ip address | grep 10.99.200.50 && {check}'\n\
         ExecStart=/bin/sleep infinity\n[X-Fleet]\nAddress=10.99.200.50/16\nUpdateSettleSec=0\n"
    )
}

stories! {
    a_renamed_service_takes_the_place_of_its_predecessor(1)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let ensure_running = |expected: &str| {
            let running: Vec<String> = running_units(cluster)?.into_keys().collect();
            ensure!(running.join(" ") == expected, "{running:?}");
            Ok(())
        };
        cluster.write_unit("old/api.service", &with_address("true"))?;
        cluster.write_unit("old/shop.service", &locking("shop", "true"))?;
        cluster.fleetctl("apply --set shop old")?;

        cluster.write_unit("new/gate.service", &with_address("false"))?;
        cluster.write_unit("new/store.service", &locking("store", "false"))?;
        let apply = "apply --set shop --prune new";
        ensure_failed_with(&cluster.try_fleetctl(apply)?, "store.service")?;
        // a deployment does not wait for the removal of units that have failed
        wait_until_destroyed(cluster, "gate.service")?;
        wait_until_destroyed(cluster, "store.service")?;
        ensure_running("api.service shop.service")?;

        cluster.write_unit("new/gate.service", &with_address("true"))?;
        cluster.write_unit("new/store.service", &locking("store", "true"))?;
        cluster.fleetctl(apply)?;
        ensure_running("gate.service store.service")?;

        cluster.fleetctl("undo --set shop")?;
        ensure_running("api.service shop.service")
    }
}
