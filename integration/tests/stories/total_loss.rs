//! Follows `docs/guides/backup.md` after all machines were lost.

use anyhow::{Result, ensure};
use integration::Backing;

use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::{self, copy_shared_storage, copy_unit_files, stderr_of};

fn the_shop_returns_on_new_machines() -> Result<()> {
    let old = support::cluster("shop-old", 1, Backing::EmbeddedStore)?;
    copy_unit_files(&old, "shop")?;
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
    // fleetd restarts once more, with a certificate of the restored CA
    wait_for_output(&new, "cluster token", "join")?;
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

mod long {
    crate::support::tests! {
        the_shop_returns_on_new_machines,
    }
}
