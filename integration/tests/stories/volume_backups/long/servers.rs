//! The cluster m1 makes backups on real servers. These run on m2, which is a second cluster.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use integration::{Lab, Machine};

use super::{BACK_UP, RESTORE, eventually, fails, install, prints, shell, start_db};

const DISK: &str = "mkdir /srv/disk; mount -t tmpfs -o size=200M disk /srv/disk";

const MINIO: &str = r#"mkdir certs
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=m2 -addext subjectAltName=DNS:m2 \
        -keyout certs/private.key -out certs/public.crt
    cp certs/public.crt /mnt/shared/ca.pem
    for user in admin appender stranger; do
        printf 'AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=long-secret\n' $user >/mnt/shared/$user.env
    done
    systemd-run --unit=server --uid=root -E MINIO_ROOT_USER=admin -E MINIO_ROOT_PASSWORD=long-secret \
        -E MINIO_UPDATE=off -E MINIO_BROWSER=off minio server --certs-dir /root/certs /srv/disk"#;

const ADD_APPENDER: &str = r#"export SSL_CERT_FILE=/mnt/shared/ca.pem MC_HOST_s=https://admin:long-secret@m2:9000
    echo '{"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Resource": ["arn:aws:s3:::*"],
         "Action": ["s3:GetObject", "s3:PutObject", "s3:ListBucket", "s3:GetBucketLocation"]},
        {"Effect": "Allow", "Resource": ["arn:aws:s3:::*/locks/*"], "Action": ["s3:DeleteObject"]}]}' >policy
    mc admin user add s appender long-secret
    mc admin policy create s append policy
    mc admin policy attach s append --user appender"#;

const SSHD: &str = r#"mkdir -p /run/sshd
    for key in host user; do ssh-keygen -q -N '' -t ed25519 -f /mnt/shared/$key; done
    printf 'For authorized users only.\nA wrong password is logged.\n' >banner
    systemd-run --unit=server /usr/sbin/sshd -D -f /dev/null -h /mnt/shared/host -p 2222 \
        -o Banner=/root/banner -o AuthorizedKeysFile=/mnt/shared/user.pub -o StrictModes=no \
        -o UsePAM=yes -o 'Subsystem=sftp internal-sftp'"#;

pub(super) fn s3(lab: &Lab) -> Result<()> {
    let (m1, m2) = (lab.machine("m1")?, lab.machine("m2")?);
    ["minio", "mc"].iter().try_for_each(|it| install(m2, it))?;
    shell(m2, &format!("{DISK}; {MINIO}"))?;
    eventually(m2, ADD_APPENDER, "Attached")?;
    let without_ca = |user| {
        format!(
            "fleetctl volume target s3:https://m2:9000/backups --env-file /mnt/shared/{user}.env"
        )
    };
    let target = |user| without_ca(user) + " --ca-file /mnt/shared/ca.pem";
    fails_soon(m1, &without_ca("admin"), "--ca-file")?;
    fails_soon(m1, &target("stranger"), "check the credentials")?;
    two_clusters_share(m1, m2, &target("admin"))?;

    shell(m1, &target("appender"))?;
    shell(m1, &format!("timeout 30 {BACK_UP}; timeout 30 {BACK_UP}"))?;
    fails_soon(
        m1,
        "fleetctl volume remove-backups --yes --all db",
        "append-only",
    )?;
    shell(m1, &target("admin"))?;
    faults_are_reported(m1, m2)
}

pub(super) fn sftp(lab: &Lab) -> Result<()> {
    const TARGET: &str = "fleetctl volume target sftp://root@m2:2222//srv/disk/backups";
    const TRUST: &str =
        r#"mkdir -p .ssh; echo "[m2]:2222 $(cat /mnt/shared/host.pub)" >.ssh/known_hosts"#;
    const LOG_IN: &str = "cp /mnt/shared/user .ssh/id_ed25519";
    let (m1, m2) = (lab.machine("m1")?, lab.machine("m2")?);
    shell(m2, &format!("{DISK}; {SSHD}; {TRUST}; {LOG_IN}"))?;
    eventually(m2, "ss -ltn", ":2222")?;
    fails_soon(m1, TARGET, "known_hosts")?;
    fails_soon(m1, &format!("{TRUST}; {TARGET}"), "needs an SSH key")?;
    shell(m1, LOG_IN)?;
    two_clusters_share(m1, m2, TARGET)?;

    shell(m2, "mv /srv/disk/backups /srv/disk/away")?;
    fails_soon(m1, BACK_UP, "has lost its content")?;
    shell(m2, "mv -T /srv/disk/away /srv/disk/backups")?;
    faults_are_reported(m1, m2)
}

fn fails_soon(machine: &Machine, script: &str, message: &str) -> Result<()> {
    let started = Instant::now();
    fails(machine, script, message)?;
    let time = started.elapsed();
    ensure!(
        time < Duration::from_secs(30),
        "{script}: {message}: {time:?}"
    );
    Ok(())
}

/// m2 rehearses the loss of m1, and saves other data before and after its restore.
fn two_clusters_share(m1: &Machine, m2: &Machine, target: &str) -> Result<()> {
    shell(m1, &format!("{target} --save-key /mnt/shared/key"))?;
    start_db(m1, "")?;
    let id = shell(
        m1,
        &format!("echo production >/var/lib/db/rows; {BACK_UP} | cut -d' ' -f6"),
    )?;
    let id = id.trim();
    fails_soon(
        m2,
        &format!("{target} --save-key /mnt/shared/key"),
        "--key-file",
    )?;
    start_db(m2, "")?;
    shell(
        m2,
        &format!("{target} --key-file /mnt/shared/key; {BACK_UP}"),
    )?;
    fails(m2, RESTORE, "several series")?;
    prints(
        m2,
        &format!("{RESTORE} {id}; cat /var/lib/db/rows"),
        "production",
    )?;
    shell(m2, &format!("echo rehearsal >/var/lib/db/rows; {BACK_UP}"))?;
    fails(
        m2,
        &format!("fleetctl volume remove-backups --yes db {id}"),
        "another cluster",
    )?;

    prints(m1, "fleetctl volume backups db", "other cluster")?;
    prints(
        m1,
        &format!("rm /var/lib/db/rows; {RESTORE}; cat /var/lib/db/rows"),
        "production",
    )?;
    shell(m2, "fleetctl volume remove-backups --yes --all db")?;
    prints(m1, "fleetctl volume verify db", id)
}

/// The server is full, then silent, then down.
fn faults_are_reported(m1: &Machine, m2: &Machine) -> Result<()> {
    shell(
        m2,
        "mountpoint /srv/disk; cd /srv/disk; fallocate -l $(($(df --output=avail . | tail -1) - 1000))K fill",
    )?;
    fails(
        m1,
        &format!("head -c 5M /dev/urandom >/var/lib/db/more; timeout 60 {BACK_UP}"),
        "free space",
    )?;
    prints(m1, "fleetctl cluster status 2>&1 || true", "free space")?;
    shell(m2, "rm /srv/disk/fill; systemctl kill --signal=STOP server")?;
    fails_soon(m1, BACK_UP, "has not answered")?;
    shell(m2, "systemctl kill --signal=CONT server")?;
    shell(m1, &format!("{BACK_UP}; fleetctl volume verify db"))?;
    shell(m2, "systemctl stop server")?;
    fails_soon(m1, BACK_UP, "restic")
}
