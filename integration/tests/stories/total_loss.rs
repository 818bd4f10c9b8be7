//! The two ways of `docs/guides/restore.md` after all machines were lost.

use anyhow::{Result, ensure};
use integration::Backing;

use crate::eventually::wait_for_text;
use crate::support::{self, copy_shared_storage, stderr_of};

fn the_shop_returns_on_new_machines() -> Result<()> {
    let old = support::cluster("shop-old", 1, Backing::EmbeddedStore)?;
    old.fleetctl_machine()?.copy_example("shop")?;
    old.write_unit(
        "prod.env",
        "address=10.99.200.50/16\npassword=correct-horse-battery\n",
    )?;
    old.fleetctl("apply --var-file prod.env shop")?;
    old.fleetctl("exec db psql -h localhost -c \"INSERT INTO products VALUES ('Bell', 7)\"")?;
    old.fleetctl("volume target /mnt/shared")?;
    old.fleetctl("volume backup db")?;
    old.fleetctl("cluster backup /root/fleet.backup")?;
    let backup = old.machine("m1")?.read_file("/root/fleet.backup")?;
    let lost = old.machine("m1")?.id().to_owned();

    let mut new = support::cluster("shop-new", 1, Backing::EmbeddedStore)?;
    copy_shared_storage(&old, &new)?;
    drop(old);
    ensure!(new.machine("m1")?.id() != lost, "the machine is not new");
    new.machine("m1")?
        .write_file("/root/fleet.backup", backup)?;
    let restored = new.try_fleetctl("cluster restore --yes /root/fleet.backup")?;
    let said = stderr_of(&restored);
    ensure!(restored.status.success(), "{said}");
    for part in ["Written: 2", "Sets:    shop", "the data of db.service"] {
        ensure!(said.contains(part), "{said}");
    }
    new.grow(2, &support::fleet()?)?;
    new.fleetctl(&format!("cluster remove {lost}"))?;
    new.fleetctl("volume restore --yes db")?;
    let page =
        "import urllib.request as r; print(r.urlopen('http://10.99.200.50', timeout=5).read())";
    wait_for_text(&["Bell: 7"], || {
        new.machine("m1")?.read(["python3", "-c", page])
    })
    .map(drop)
}

#[test]
fn the_shop_returns_from_its_target_and_key_alone() -> Result<()> {
    let boot = |name| {
        let cluster = support::cluster(name, 3, Backing::EmbeddedStore)?;
        cluster.fleetctl_machine()?.copy_example("shop")?;
        cluster.write_unit(
            "prod.env",
            "address=10.99.0.50/16\npassword=correct-horse-battery\n",
        )?;
        anyhow::Ok(cluster)
    };
    let old = boot("key-old")?;
    old.fleetctl("apply --var-file prod.env shop")?;
    old.fleetctl("exec db psql -h localhost -c \"INSERT INTO products VALUES ('Bell', 7)\"")?;
    old.machine("m1")?.read(["mkdir", "/mnt/shared/backups"])?;
    old.fleetctl("volume target /mnt/shared/backups --save-key backup.key")?;
    old.fleetctl("volume backup db")?;
    let key = old.machine("m1")?.read_file("/root/units/backup.key")?;
    old.lab.machines().iter().try_for_each(|it| it.kill())?;

    let new = boot("key-new")?;
    copy_shared_storage(&old, &new)?;
    drop(old);
    new.machine("m1")?
        .write_file("/root/units/backup.key", key)?;
    new.fleetctl("volume target /mnt/shared/backups --key-file backup.key")?;
    new.fleetctl("volume restore --yes db")?;
    new.fleetctl("apply --var-file prod.env shop")?;
    wait_for_text(&["Bell: 7"], || {
        new.machine("m1")?.read(["curl", "-m5", "10.99.0.50"])
    })?;
    for machine in new.lab.machines() {
        let journal = machine.journal("db.service")?;
        ensure!(
            !journal.contains("bootstrap script"),
            "it has run empty: {journal}"
        );
    }
    new.wait_for_replicas("db")?;
    new.fleetctl("volume backup db").map(drop)
}

mod long {
    crate::support::tests! {
    the_shop_returns_on_new_machines,
        }
}
