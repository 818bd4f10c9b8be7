//! Faults of backups. Each story runs with the host's restic and with 0.18.

mod servers;

use anyhow::{Result, ensure};
use integration::{Lab, Machine, backup_programs};

use self::servers::{s3, sftp};
use super::{fails, prints, shell, start_db};
use crate::eventually::wait_for_text;
use crate::support::fleet;

const BACK_UP: &str = "fleetctl volume backup db";
const RESTORE: &str = "fleetctl volume restore --yes db";
const USE_DIRECTORY: &str = "mkdir -p /srv/t; fleetctl volume target /srv/t --save-key key";
const RESTIC: &str = "restic -r /srv/t/db.service -p /root/key --no-cache";

macro_rules! with_each_restic {
    ($($story:ident: $machines:literal,)+) => {$(
        mod $story {
            #[test]
            fn with_the_restic_of_the_host() -> anyhow::Result<()> {
                super::$story(&super::clusters($machines, false)?)
            }

            #[test]
            fn with_restic_0_18() -> anyhow::Result<()> {
                super::$story(&super::clusters($machines, true)?)
            }
        }
    )+};
}

with_each_restic! {
    s3: 2,
    sftp: 2,
    a_restore_keeps_all_that_files_can_have: 1,
    damage_and_a_unit_that_does_not_start_are_failures: 1,
    a_large_volume_is_saved_as_it_was_at_the_freeze: 1,
    only_stale_locks_are_removed: 1,
    an_interrupted_dump_is_no_backup: 1,
}

/// Boots machines that are one cluster each.
fn clusters(count: usize, has_new_restic: bool) -> Result<Lab> {
    let (mut lab, fleet) = (Lab::unique("backups")?, fleet()?.disabled());
    lab.boot_with(count, |machine| machine.install(&fleet))?;
    for machine in lab.machines() {
        if has_new_restic {
            install(machine, "restic")?;
            prints(machine, "systemd-run --pipe restic version", "restic 0.18")?;
        }
        shell(machine, "fleetctl cluster init")?;
    }
    Ok(lab)
}

fn install(machine: &Machine, program: &str) -> Result<()> {
    std::fs::copy(
        backup_programs()?.join(program),
        machine.shared_storage().join(program),
    )?;
    shell(machine, &format!("mv /mnt/shared/{program} /usr/local/bin")).map(drop)
}

fn eventually(machine: &Machine, script: &str, part: &str) -> Result<()> {
    wait_for_text(&[part], || shell(machine, script)).map(drop)
}

fn a_restore_keeps_all_that_files_can_have(lab: &Lab) -> Result<()> {
    const FILL: &str = r#"cd /srv/a?1?; echo secret >own; useradd -u 701 clerk; chown clerk:8 own; ln own link; ln -s /etc symbolic
        truncate -s 50M holes; mkfifo fifo; mknod null c 1 3; touch "$(printf 'new\nline\377')"
        python3 -c 'import os; os.setxattr("own", "user.note", b"kept")'
        echo 'a /srv/a?1?/own - - - - u:9:r' | systemd-tmpfiles --create -"#;
    const DESCRIBE: &str = r#"stat -c '%N %F %U:%g %a %h %s %t,%T %Y' *; test $(stat -c %b holes) -lt 100
        python3 -c 'import os; print([os.getxattr("own", it) for it in ("user.note", "system.posix_acl_access")])'"#;
    let m1 = lab.machine("m1")?;
    let describe = |root: &str| shell(m1, &format!("cd {root}/srv/a?1?; {DESCRIBE}"));
    start_db(m1, "VolumePath=/srv/a[1]")?;
    shell(m1, FILL)?;
    let before = describe("")?;
    shell(
        m1,
        &format!("{BACK_UP}; rm /srv/a?1?/*; usermod -u 702 clerk; fleetctl volume verify db"),
    )?;
    // the backup stays readable under a new key
    shell(
        m1,
        "echo new >key; fleetctl volume target cluster --key-file key",
    )?;
    shell(m1, &format!("{RESTORE}; {RESTORE} --to copy"))?;
    for after in [describe("")?, describe("copy")?] {
        ensure!(after == before, "{before}\n{after}");
    }
    shell(
        m1,
        "fleetctl destroy db; fleetctl volume remove-backups --yes --all db",
    )?;
    ensure!(
        shell(
            m1,
            "fleetctl volume backups; find /var/lib/fleet-backups/*/data -type f"
        )?
        .is_empty()
    );
    Ok(())
}

fn damage_and_a_unit_that_does_not_start_are_failures(lab: &Lab) -> Result<()> {
    const DAMAGE: &str = "find /srv/t -size +2M -exec shred -n 1 -s 1M {} +";
    let m1 = lab.machine("m1")?;
    shell(m1, USE_DIRECTORY)?;
    start_db(m1, "")?;
    let good = shell(m1, &format!("{BACK_UP} | cut -d' ' -f6"))?;
    shell(
        m1,
        &format!("head -c 3M /dev/urandom >/var/lib/db/broken; {BACK_UP}"),
    )?;
    fails(m1, RESTORE, "fails to run")?;
    shell(m1, &format!("{RESTORE} {good}"))?;

    shell(m1, "mount -t tmpfs -o size=1M full /var/lib/.fleet/db")?;
    fails(m1, RESTORE, "too little space")?;
    shell(m1, "umount /var/lib/.fleet/db")?;

    start_db(m1, "VolumeVerify=*:*:0/15")?;
    eventually(m1, "fleetctl volume list", "VERIFIED")?;
    shell(m1, DAMAGE)?;
    eventually(
        m1,
        "fleetctl cluster status 2>&1 || true",
        "cannot be read back",
    )?;
    fails(m1, &format!("{RESTORE} --to copy"), "restic")?;
    fails(m1, RESTORE, "restic")?;
    shell(m1, "test ! -e copy; test ! -e /var/lib/db/broken").map(drop)
}

fn a_large_volume_is_saved_as_it_was_at_the_freeze(lab: &Lab) -> Result<()> {
    // restic reads the large file between the two others
    const WRITER: &str = "[Service]\nWorkingDirectory=/var/lib/db\nExecStart=\n\
        ExecStart=/bin/sh -c 'while sleep 0.01; do echo >>a; echo >>z; done'";
    let m1 = lab.machine("m1")?;
    start_db(m1, WRITER)?;
    shell(
        m1,
        &format!("fallocate -l 600M /var/lib/db/large; {USE_DIRECTORY}; {BACK_UP}"),
    )?;
    let lines = |file| -> Result<usize> {
        let dump =
            format!("{RESTIC} --no-lock dump --tag complete latest /var/lib/db/{file} | wc -l");
        Ok(shell(m1, &dump)?.trim().parse()?)
    };
    let (first, last) = (lines("a")?, lines("z")?);
    ensure!(
        last > 0 && [last, last + 1].contains(&first),
        "{first} and {last} lines"
    );
    Ok(())
}

fn only_stale_locks_are_removed(lab: &Lab) -> Result<()> {
    let m1 = lab.machine("m1")?;
    shell(m1, USE_DIRECTORY)?;
    start_db(m1, "")?;
    shell(
        m1,
        &format!("head -c 1M /dev/urandom >/var/lib/db/more; {BACK_UP}"),
    )?;
    let hold = |unit: &str, script: String| {
        shell(m1, &format!("systemd-run --unit={unit} sh -c '{script}'"))?;
        eventually(
            m1,
            "ls /srv/t/db.service/locks | grep -c '^[0-9a-f]*$'",
            "1",
        )
    };
    // the slow download keeps the exclusive lock for a quarter of an hour
    hold(
        "exclusive",
        format!("{RESTIC} check --read-data --limit-download 1"),
    )?;
    fails(m1, BACK_UP, "already locked exclusively by PID")?;
    prints(m1, "fleetctl cluster status 2>&1 || true", "already locked")?;
    shell(
        m1,
        &format!("systemctl kill --signal=KILL exclusive; {BACK_UP}"),
    )?;

    hold(
        "shared",
        format!("sleep infinity | {RESTIC} backup --stdin"),
    )?;
    shell(
        m1,
        &format!("lock=$(ls /srv/t/db.service/locks/*); {BACK_UP}; {BACK_UP}; test -e $lock"),
    )
    .map(drop)
}

fn an_interrupted_dump_is_no_backup(lab: &Lab) -> Result<()> {
    let m1 = lab.machine("m1")?;
    shell(
        m1,
        &format!("mkdir /srv/t /srv/disk; mount --bind /srv/disk /srv/t; {USE_DIRECTORY}"),
    )?;
    start_db(m1, "VolumeDump=cat /var/lib/db/rows; . /root/then")?;
    shell(
        m1,
        &format!("touch then; {BACK_UP}; echo second >/var/lib/db/rows"),
    )?;
    for end in ["exit 3", "kill -TERM $$", "kill -TERM 0"] {
        fails(m1, &format!("echo '{end}' >then; {BACK_UP}"), "VolumeDump=")?;
    }
    // nothing is written below a mount that vanishes meanwhile
    m1.write_file(
        "/root/then",
        "head -c 9M /dev/zero; systemd-run -q --wait umount --lazy /srv/t",
    )?;
    fails(m1, BACK_UP, "is it mounted?")?;
    ensure!(shell(m1, "ls /srv/t; mount --bind /srv/disk /srv/t")?.is_empty());
    shell(
        m1,
        &format!("{RESTORE} --to copy; echo first | cmp - copy/dump"),
    )
    .map(drop)
}
