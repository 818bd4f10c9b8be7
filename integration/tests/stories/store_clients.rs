//! Clusters with more machines than copies of the store.

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Fleet, Lab, Machine, wait_for};

use crate::eventually::{TIMEOUT, wait_for_text};
use crate::support::{
    SLEEP, ensure_failed_with, ensure_undisturbed, run_story, running_units, start_jobs,
};

/// The machines that are online, by their part in the store.
struct Roles<'a> {
    leader: &'a Machine,
    /// With the leader.
    copies: Vec<&'a Machine>,
    clients: Vec<&'a Machine>,
}

/// Waits until all running machines are online, three of them vote, and `copies` have a copy.
fn wait_for_roles(cluster: &Cluster, copies: usize) -> Result<Roles<'_>> {
    let running = || cluster.lab.machines().iter().filter(|it| it.is_running());
    let read = || {
        let asked = running().next().context("no machine runs")?;
        let status = asked.read(["fleetctl", "cluster", "status", "--full"])?;
        let with_role = |roles: &[&str]| {
            let has_role = |machine: &&Machine| {
                status.lines().any(|line| {
                    let columns = Vec::from_iter(line.split_whitespace());
                    matches!(columns[..], [id, _, role, "yes", ..] if id == machine.id() && roles.contains(&role))
                })
            };
            Vec::from_iter(running().filter(has_role))
        };
        let roles = Roles {
            leader: with_role(&["leader"]).first().context(status.clone())?,
            copies: with_role(&["leader", "voter", "standby"]),
            clients: with_role(&["client"]),
        };
        let has_file = |it: &&Machine| it.read_file("/var/lib/fleet/store/store.redb").is_ok();
        let is_settled = with_role(&["voter"]).len() == 2
            && roles.copies.len() == copies
            && roles.clients.len() + copies == running().count()
            && !roles.clients.iter().any(has_file);
        ensure!(is_settled, "{status}");
        Ok(roles)
    };
    wait_for("the roles to settle", TIMEOUT, || {
        read().map_err(|error| format!("{error:#}"))
    })
}

fn pinned(machine: &Machine, options: &str) -> String {
    format!(
        "{SLEEP}TimeoutStopSec=1\n[X-Fleet]\nMachineID={}\n{options}",
        machine.id()
    )
}

/// Runs a story on machines with the default settings.
fn run(name: &str, machines: usize, story: fn(&Cluster) -> Result<()>) -> Result<()> {
    let fleet = Fleet::built()?;
    let cluster = Cluster::boot(Lab::unique(name)?, machines, Backing::EmbeddedStore, &fleet)?;
    story(&cluster).with_context(|| cluster.logs())
}

#[test]
fn a_client_works_like_any_machine_and_replaces_a_lost_copy() -> Result<()> {
    run_story("clients-s", 6, Backing::EmbeddedStore, |cluster| {
        let roles = wait_for_roles(cluster, 5)?;
        let client = roles.clients[0];
        client.write_file("/root/web.service", pinned(client, ""))?;
        client.read(["fleetctl", "start", "/root/web.service"])?;
        client.read(["fleetctl", "cluster", "backup", "/root/backup"])?;
        let before = running_units(cluster)?;

        roles.leader.kill()?;
        ensure!(wait_for_roles(cluster, 5)?.clients.is_empty());
        roles.leader.boot()?;
        ensure!(wait_for_roles(cluster, 5)?.clients.len() == 1);
        ensure_undisturbed(cluster, &before)
    })
}

fn fenced_units_of_clients_outlast_the_leader_and_a_dead_client_is_lost_early() -> Result<()> {
    run("clients-fence", 8, |cluster| {
        let roles = wait_for_roles(cluster, 5)?;
        for client in &roles.clients {
            cluster.start(
                &format!("{}.service", client.name()),
                &pinned(client, "Fence=yes\n"),
            )?;
        }
        let before = running_units(cluster)?;
        roles.leader.kill()?;
        wait_for_roles(cluster, 5)?;
        roles.leader.boot()?;
        let roles = wait_for_roles(cluster, 5)?;
        ensure_undisturbed(cluster, &before)?;

        let names = Vec::from_iter(before.keys().map(String::as_str));
        cluster.fleetctl(&format!("unload {}", names.join(" ")))?;
        roles.clients[0].kill()?;
        let early = "ended the lease of a machine that no member reaches";
        let report = format!("{early} machine={}", roles.clients[0].id());
        wait_for_text(&[&report], || roles.leader.journal("fleet.service")).map(drop)
    })
}

fn clients_return_after_a_power_failure_and_follow_a_recovery() -> Result<()> {
    run("clients-recover", 7, |cluster| {
        wait_for_roles(cluster, 5)?;
        start_jobs(cluster, 7)?;
        cluster.lab.machines().iter().try_for_each(Machine::kill)?;
        cluster.lab.machines().iter().try_for_each(Machine::boot)?;
        let Roles {
            copies, clients, ..
        } = wait_for_roles(cluster, 5)?;

        copies[1..].iter().try_for_each(|copy| copy.kill())?;
        for machine in [clients[0], copies[0]] {
            wait_for_text(&["not writable"], || {
                machine.read(["fleetctl", "cluster", "status"])
            })?;
        }
        let recover = ["fleetctl", "cluster", "recover", "--yes"];
        ensure_failed_with(&clients[0].run(recover)?, "this machine has no copy")?;
        copies[0].read(recover)?;
        wait_for_roles(cluster, 3)?;
        copies[1..].iter().try_for_each(|copy| copy.boot())?;
        wait_for_roles(cluster, 5).map(drop)
    })
}

fn a_client_restores_a_backup_with_and_without_the_copies() -> Result<()> {
    run("clients-restore", 8, |cluster| {
        let client = wait_for_roles(cluster, 5)?.clients[0];
        let before = start_jobs(cluster, 8)?;
        let backup = ["fleetctl", "cluster", "backup", "/root/backup"];
        let restore = ["fleetctl", "cluster", "restore", "--yes", "/root/backup"];
        client.read(backup)?;
        client.read(restore)?;
        let Roles {
            copies, clients, ..
        } = wait_for_roles(cluster, 5)?;
        ensure_undisturbed(cluster, &before)?;

        clients[0].read(["fleetctl", "cluster", "replace-ca", "--yes"])?;
        clients[0].read(backup)?;
        copies.iter().try_for_each(|copy| copy.kill())?;
        wait_for_text(&["not writable"], || {
            clients[0].read(["fleetctl", "cluster", "status"])
        })?;
        clients[0].read(restore)?;
        wait_for_roles(cluster, 3)?;
        let mut staying = before;
        staying.retain(|_, (machine, _)| clients.iter().any(|it| it.name() == machine));
        ensure_undisturbed(cluster, &staying)
    })
}

fn a_client_survives_a_broken_link_to_the_leader_and_learns_of_its_removal() -> Result<()> {
    run("clients-link", 6, |cluster| {
        let Roles {
            leader, clients, ..
        } = wait_for_roles(cluster, 5)?;
        let client = clients[0];
        cluster.start("db.service", &pinned(client, "Fence=yes\n"))?;
        let before = start_jobs(cluster, 6)?;
        let route = |change| {
            client.read([
                "ip",
                "route",
                change,
                "blackhole",
                &leader.address().to_string(),
            ])
        };
        route("add")?;
        let until_the_lease_would_end = ["sleep", "8"];
        client.read(until_the_lease_would_end)?;
        client.read(["fleetctl", "list-units"])?;
        ensure_undisturbed(cluster, &before)?;
        route("del")?;

        leader.read(["fleetctl", "cluster", "remove", "--force", client.id()])?;
        let removed = "This machine was removed from the cluster";
        wait_for_text(&[removed], || {
            client.read(["fleetctl", "cluster", "status"])
        })
        .map(drop)
    })
}

mod long {
    crate::support::tests!(
        fenced_units_of_clients_outlast_the_leader_and_a_dead_client_is_lost_early,
        clients_return_after_a_power_failure_and_follow_a_recovery,
        a_client_restores_a_backup_with_and_without_the_copies,
        a_client_survives_a_broken_link_to_the_leader_and_learns_of_its_removal,
    );
}
