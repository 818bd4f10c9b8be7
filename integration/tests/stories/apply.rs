//! `fleetctl apply` with the examples in `unitfiles`.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Machine, wait_for};

use crate::support::{
    copy_unit_files, ensure_failed_with, ensure_undisturbed, run_story, running_units, stderr_of,
    stories,
};

/// An application of a template and a single service, which reads a credential.
fn write_app(cluster: &Cluster, port: u16, command: &str) -> Result<()> {
    let unit = |options: &str| {
        format!(
            "[Service]\nLoadCredential=port\nExecStart=/bin/sh -c \"{command}\"\n\
             [X-Fleet]\nUpdateSettleSec=4\n{options}"
        )
    };
    cluster.write_unit("app/web@.service", &unit("Instances=1\n"))?;
    cluster.write_unit("app/db.service", &unit(""))?;
    cluster.write_unit("app/credentials/port", &port.to_string())
}

#[test]
fn a_failed_release_leaves_everything_as_it_was() -> Result<()> {
    const RUNS: &str = "exec sleep infinity";
    const CRASHES: &str = "sleep 0.5; echo the port is in use; exit 1";
    run_story("apply-failed-s", 1, Backing::EmbeddedStore, |cluster| {
        let apply_broken = |port| {
            write_app(cluster, port, CRASHES)?;
            let failed = cluster.try_fleetctl("apply app")?;
            ensure_failed_with(&failed, "the port is in use")
        };
        // there is no earlier version to return to
        apply_broken(80)?;
        write_app(cluster, 81, RUNS)?;
        cluster.fleetctl("apply app")?;

        let before = running_units(cluster)?;
        ensure!(before.len() == 2, "{before:?}");
        apply_broken(82)?;
        for unit in ["web@", "web@1", "db"] {
            let file = cluster.fleetctl(&format!("cat {unit}"))?;
            ensure!(file.contains(RUNS), "{unit}: {file}");
        }
        let restored = running_units(cluster)?;
        write_app(cluster, 81, RUNS)?;
        cluster.fleetctl("apply app")?;
        ensure_undisturbed(cluster, &restored)?;

        // another application cannot replace the credential, and the last "apply" removes it
        cluster.write_unit("other/credentials/port", "90")?;
        let foreign = cluster.try_fleetctl("apply other")?;
        ensure!(
            stderr_of(&foreign).contains("--take-over"),
            "{}",
            stderr_of(&foreign)
        );
        let remove = "rm -r /root/units/app/* && fleetctl apply --prune --set app /root/units/app";
        cluster.fleetctl_machine()?.read(["sh", "-c", remove])?;
        ensure!(cluster.fleetctl("list-unit-files --no-legend")?.is_empty());
        let credentials = cluster.fleetctl("credential list")?;
        ensure!(!credentials.contains("port"), "{credentials}");
        Ok(())
    })
}

/// Waits until the web server at a port of a machine returns a page.
fn wait_for_page(machine: &Machine, port: u32) -> Result<()> {
    let url = format!("http://localhost:{port}/");
    let limit = Duration::from_secs(20);
    wait_for("the web server to answer", limit, || {
        match machine.read(["curl", "-sSf", "-o", "/dev/null", &url]) {
            Ok(_) => Ok(()),
            answer => Err(format!("{}: {answer:?}", machine.name())),
        }
    })
}

stories! {
    a_directory_is_the_desired_state(3)
    fn story(cluster: &mut Cluster) -> Result<()> {
        copy_unit_files(cluster, "examples/site")?;
        let would_change = cluster.try_fleetctl("apply --dry-run examples/site")?;
        ensure!(would_change.status.code() == Some(2));
        ensure!(cluster.units()?.is_empty(), "a dry run changes nothing");

        cluster.fleetctl("apply examples/site")?;
        let mut machines = BTreeSet::new();
        for instance in 1..=3 {
            let machine = cluster.wait_active(&format!("web@{instance}.service"))?;
            wait_for_page(cluster.machine(&machine)?, 8080 + instance)?;
            machines.insert(machine);
        }
        ensure!(machines.len() == 3, "the web servers share a machine: {machines:?}");
        let timer_machine = cluster.wait_active("backup.timer")?;
        cluster.wait_where("backup.service", "is loaded beside its timer", |rows| match rows {
            [row] if row.machine == timer_machine && row.active == "inactive" => Some(()),
            _ => None,
        })?;

        let before = running_units(cluster)?;
        cluster.fleetctl("apply examples/site")?;
        ensure!(cluster.fleetctl("apply --dry-run examples/site")?.is_empty(), "nothing is left to do");
        ensure_undisturbed(cluster, &before)?;

        cluster.write_unit("examples/site/web@2.service.d/name.conf", "[Service]\nEnvironment=NAME=second\n")?;
        cluster.fleetctl("apply examples/site")?;
        let machine = cluster.wait_active("web@2.service")?;
        let environment = cluster.machine(&machine)?.property("web@2.service", "Environment")?;
        ensure!(environment == "PORT=8082 NAME=second", "{environment}");
        let mut others = before;
        others.remove("web@2.service");
        ensure_undisturbed(cluster, &others)
    }

    a_repository_is_applied_once_for_each_commit(1, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let m1 = cluster.machine("m1")?;
        let commit = |command: &str| {
            let unit = format!("[Service]\nExecStart={command}\n[X-Fleet]\nUpdateSettleSec=1\n");
            m1.write_file("/srv/app/web.service", unit)?;
            let git = "cd /srv/app && git init -q && git add . && \
                       git -c user.name=ci -c user.email=ci@localhost commit -qm Change";
            m1.read(["sh", "-c", git])
        };
        // the job runs as another user than the owner of this repository
        m1.write_file("/etc/gitconfig", "[safe]\ndirectory=*\n")?;
        copy_unit_files(cluster, "examples/gitops")?;
        cluster.write_unit("examples/gitops/gitops.timer", "[Timer]\nOnActiveSec=1d\n")?;
        cluster.fleetctl("apply --var repository=file:///srv/app --var set=app examples/gitops")?;
        let run = || m1.read(["systemctl", "start", "gitops.service"]);
        commit("/bin/sleep infinity")?;
        run().with_context(|| m1.journal("gitops.service").unwrap_or_default())?;
        cluster.wait_active("web.service")?;
        commit("/bin/false")?;
        ensure!(run().is_err(), "the broken commit was applied");
        run()?;
        let history = cluster.fleetctl("history --set app")?;
        ensure!(history.matches("Change").count() == 2, "{history}");
        Ok(())
    }
}
