//! Configuration files and secrets travel with the units that name them.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, wait_for};

use crate::eventually::{TIMEOUT, wait_for_text};
use crate::support::{run_story, stderr_of};

/// Fails to start with a configuration that does not begin with `port=`.
const WEB: &str = "[Service]\nLoadCredential=web.conf\n\
                   ExecStart=/bin/sh -c \"grep ^port= %d/web.conf && exec sleep infinity\"\n\
                   [X-Fleet]\nConflicts=web@*.service\nUpdateSettleSec=2\n";

fn set(cluster: &Cluster, value: &str) -> Result<std::process::Output> {
    cluster.machine("m1")?.write_file("/root/web.conf", value)?;
    cluster.try_fleetctl("credential set web.conf /root/web.conf")
}

/// The configuration that systemd has passed to an instance. A service is active before its process
/// has set up its credentials.
fn value(cluster: &Cluster, instance: u8) -> Result<String> {
    let unit = format!("web@{instance}.service");
    let machine = cluster.machine(&cluster.wait_active(&unit)?)?;
    let path = format!("/run/credentials/{unit}/web.conf");
    wait_for(&path, TIMEOUT, || machine.read(["cat", &path]))
}

/// The configurations of the first two instances.
fn values(cluster: &Cluster) -> Result<Vec<String>> {
    (1..=2).map(|instance| value(cluster, instance)).collect()
}

#[test]
fn a_changed_configuration_reaches_running_units() -> Result<()> {
    run_story("credentials-s", 3, Backing::EmbeddedStore, |cluster| {
        cluster.write_unit("web@.service", WEB)?;
        let missing = cluster.try_fleetctl("start web@1 web@2")?;
        let stderr = stderr_of(&missing);
        ensure!(
            stderr.contains("fleetctl credential set web.conf"),
            "{stderr}"
        );

        set(cluster, "port=80")?;
        cluster.fleetctl("start web@1 web@2")?;
        ensure!(values(cluster)? == ["port=80", "port=80"]);
        set(cluster, "port=81")?;
        ensure!(values(cluster)? == ["port=81", "port=81"]);

        let broken = set(cluster, "prot=82")?;
        ensure!(broken.status.code() == Some(1), "{}", stderr_of(&broken));
        ensure!(values(cluster)? == ["port=81", "port=81"]);

        // only the machines of the instances have the value, and only root can read it
        let mut copies = 0;
        for machine in cluster.lab.machines() {
            let find = "find /run/fleet/credentials -type f -printf '%m %u\\n' 2>/dev/null || true";
            let found = machine.read(["sh", "-c", find])?;
            ensure!(found.lines().all(|line| line == "400 root"), "{found}");
            copies += found.lines().count();
        }
        ensure!(copies == 2, "{copies} copies");

        let used = cluster.try_fleetctl("credential delete web.conf")?;
        ensure!(
            stderr_of(&used).contains("web@1.service"),
            "{}",
            stderr_of(&used)
        );
        ensure!(!cluster.fleetctl("cat web@1")?.contains("CredentialVersion"));

        // a new instance does not get the withdrawn value
        cluster.fleetctl("start web@3")?;
        ensure!(value(cluster, 3)? == "port=81");
        Ok(())
    })
}

#[test]
fn an_environment_file_reaches_a_service_that_the_machine_overrides() -> Result<()> {
    run_story("environment-s", 1, Backing::EmbeddedStore, |cluster| {
        let m1 = cluster.machine("m1")?;
        let web = "[Service]\nLoadCredential=.env\nEnvironmentFile=%d/.env\nNice=1\n\
                   ExecStart=/bin/sleep infinity\n[X-Fleet]\nUpdateSettleSec=0\n";
        cluster.write_unit("app/web.service", web)?;
        cluster.write_unit("app/credentials/.env", "PASSWORD=ab$cd\nTAG={{tag}}\n")?;
        let drop_in = "/etc/systemd/system/web.service.d/override.conf";
        m1.write_file(drop_in, "[Service]\nNice=2\n")?;
        for tag in ["1", "2"] {
            let applied = cluster.try_fleetctl(&format!("apply --var tag={tag} app"))?;
            let stderr = stderr_of(&applied);
            ensure!(
                applied.status.success() && stderr.contains(drop_in),
                "{stderr}"
            );
            let path = format!("/proc/{}/environ", m1.main_pid("web.service")?);
            let expected = format!("PASSWORD=ab$cd\0TAG={tag}\0");
            // the process has the environment of systemd until it has executed the program
            wait_for_text(&[&expected], || m1.read(["cat", &path]))?;
        }
        let why = cluster.fleetctl("why web")?;
        ensure!(why.contains("overrides Nice= of web.service"), "{why}");
        Ok(())
    })
}
