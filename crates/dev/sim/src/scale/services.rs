//! What the network, the front, the alarms and the conditions ask of the store and of the planners.
//!
//! fleetd runs these only on a real machine. Here, their readers, writers and planners run without WireGuard,
//! Caddy, webhooks and requests between machines, and every check passes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use api_types::v2::FrontSettings;
use front::Follower;
use front_plan::routes::{Evidence, Routes};
use front_plan::{Key, PREFIX, Records, Report};
use identity::{Authority, KeyPair, Subject};
use members::Vault;
use model::condition::{Checker, Checks, Condition};
use model::network::{DEFAULT_RANGE, Network};
use model::{ChangeSet, Cluster, Machine, MachineId};
use records::{AuthorityRecord, MemberRecord, Membership, Registry};
use scheduler::{Explainer, PlanContext};
use tokio::sync::Mutex;
use tokio::time::{interval, sleep};

const ALARM_INTERVAL: Duration = Duration::from_secs(10);

/// The services of one cluster.
pub(super) struct Services {
    /// The record of each member, apart from its address.
    member: MemberRecord,
    /// Machines get their addresses one after the other, as with `fleetctl cluster add`.
    admission: Mutex<()>,
}

impl Services {
    /// Creates the CA, and enables the network and a front on all machines.
    pub(super) async fn enable(registry: &Registry, first: &MachineId) -> Result<Services> {
        let (authority, records) = (Authority::create()?, registry.hidden_identity_records());
        let request = KeyPair::generate()?.certificate_request;
        let member = MemberRecord {
            fingerprint: "0".repeat(64),
            address: String::new(),
            port: 1,
            hostname: "machine".to_owned(),
            certificate: authority.sign(&request, &Subject::Machine(first.clone()))?,
            certificate_request: String::new(),
            renewal: None,
            peer: None,
            preferred_network: None,
            unknown_fields: Default::default(),
        };
        let authority = AuthorityRecord {
            certificate: authority.certificate().to_owned(),
            key: authority.key().to_owned(),
            retired_credential_keys: Vec::new(),
        };
        records.create_cluster(&authority, first, &member).await?;
        let network = Network {
            range: DEFAULT_RANGE,
            active: true,
            closed: true,
        };
        records
            .change_network(&records.read_access_list().await?, Some(network))
            .await?;
        let settings = FrontSettings {
            enabled: true,
            ..FrontSettings::default()
        };
        Vault(records)
            .update(&Key::Settings.name(), |stored| {
                *stored = Some(settings.clone())
            })
            .await?;
        Ok(Services {
            member,
            admission: Mutex::default(),
        })
    }

    /// Makes a machine a member with an address in the network.
    pub(super) async fn admit(&self, registry: &Registry, machine: &Machine) -> Result<()> {
        let (_turn, records) = (
            self.admission.lock().await,
            registry.hidden_identity_records(),
        );
        let member = MemberRecord {
            address: machine.address.clone(),
            ..self.member.clone()
        };
        records.put_member(&machine.id, &member).await?;
        records
            .add_peer(registry, &machine.id, &"k".repeat(44), false)
            .await?;
        Ok(())
    }
}

/// Whether all machines report the sites that follow from the records.
pub(super) async fn are_sites_served(registry: &Registry, cluster: &Cluster) -> Result<bool> {
    let records = Vault(registry.hidden_identity_records())
        .read(PREFIX, Records::enter)
        .await?;
    let status = front_plan::Front::new(records, cluster).status(cluster, 0);
    Ok(status.machines.iter().all(|machine| !machine.changing))
}

/// Does the part of one machine. Returns only after a failure.
pub(super) async fn run(registry: &Registry, membership: &Membership, leads: bool) -> Result<()> {
    let (machine, vault) = (
        &membership.machine,
        Vault(registry.hidden_identity_records()),
    );
    let follower = Follower::new(machine.id.clone(), registry.clone(), vault.clone());
    tokio::select! {
        () = follow_network(registry) => Ok(()),
        () = follower.run() => Ok(()),
        failed = serve(machine, &follower, &vault) => failed,
        () = pass_checks(registry, Checker::All) => Ok(()),
        () = pass_checks(registry, Checker::Machine(machine.id.clone())) => Ok(()),
        never = membership.publish_conditions() => match never {},
        failed = look_for_outages(registry) => failed,
        failed = diagnose(registry, membership), if leads => failed,
    }
}

async fn follow_network(registry: &Registry) {
    let (mut members, mut holders) = (
        registry.hidden_identity_records().watch_access_list(),
        registry.watch_holders(),
    );
    loop {
        tokio::select! {
            _ = members.changed() => {}
            _ = holders.changed() => {}
        }
    }
}

/// Plans the sites and the routes, and reports that Caddy has accepted them.
async fn serve(machine: &Machine, follower: &Follower, vault: &Vault) -> Result<()> {
    let (mut confirmed, mut routes) = (follower.confirmed.subscribe(), Routes::default());
    let (mut front, mut sites) = Default::default();
    loop {
        confirmed.changed().await?;
        let latest = follower.view.borrow().front.clone();
        if !Arc::ptr_eq(&latest, &front) {
            (sites, front) = (latest.sites(), latest);
        }
        routes = routes.plan(
            machine,
            &sites,
            Evidence::Records(&front.instances),
            os::time::boot_time(),
        );
        let (id, report) = (
            machine.id.as_str(),
            Report {
                version: sites.version.clone(),
                ..Report::default()
            },
        );
        if front.records.reports.get(id) != Some(&report) {
            vault
                .update(&Key::Report(id).name(), |stored| {
                    *stored = Some(report.clone())
                })
                .await?;
        }
    }
}

async fn pass_checks(registry: &Registry, checker: Checker) {
    let (mut lists, mut previous) = (registry.watch_checks(&checker), Checks::default());
    loop {
        let (list, own) = (
            lists.changed().await.unwrap_or_default(),
            registry.own_conditions(),
        );
        previous
            .subjects
            .difference(&list.subjects)
            .for_each(|subject| own.remove(subject));
        for subject in &list.subjects {
            own.set(subject.clone(), Condition::passed());
        }
        previous = list;
    }
}

async fn look_for_outages(registry: &Registry) -> Result<()> {
    loop {
        registry.has_leader().await?;
        sleep(ALARM_INTERVAL).await;
    }
}

/// Does the leader's part: looks for problems every [`ALARM_INTERVAL`], and publishes the checks
/// for all machines whenever the number of the units' needs changes.
async fn diagnose(registry: &Registry, membership: &Membership) -> Result<()> {
    let leadership = membership
        .campaign()
        .await?
        .context("another machine leads")?;
    let (mut mirror, mut rounds) = (registry.mirror().await, interval(ALARM_INTERVAL));
    let (mut explainer, mut changes, mut listed_needs) =
        (Explainer::default(), ChangeSet::All, None);
    loop {
        let need_count = Some(mirror.cluster().needs.len());
        if need_count != listed_needs {
            listed_needs = need_count;
            leadership
                .put_checks(&BTreeMap::from([(
                    Checker::All,
                    Some(diagnosis::shared_checks(mirror.cluster())),
                )]))
                .await?;
        }
        tokio::select! {
            later = mirror.changed() => {
                changes.merge(later);
                continue;
            }
            _ = rounds.tick() => {}
        }
        let context = PlanContext {
            now: os::time::unix_time(),
            ..PlanContext::default()
        };
        explainer.update(mirror.cluster(), &std::mem::take(&mut changes), &context);
        diagnosis::problems(mirror.cluster(), &mut explainer, &|_| true, 1, context.now);
    }
}
