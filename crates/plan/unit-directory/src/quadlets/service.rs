//! The options that a Quadlet implies for its service, whatever machine it runs on.

use std::collections::BTreeMap;
use std::time::Duration;

use model::Requirements;
use model::credentials::used_credentials;
use model::requirements::{QUADLET_USES, SECTION, stop_dependencies};
use quadlet::{DEPENDENCIES, Quadlet, QuadletKind, QuadletName, REGISTRY_LOGIN, Used};

use super::{Member, Surroundings, health};
use crate::{FileKind, SourceFile};

/// The default `TimeoutStopSec=` of a fenced container. The container may keep running for twice
/// this time after its machine's lease has ended.
const FENCED_STOP_TIMEOUT: Duration = Duration::from_secs(8);

/// Adds dependencies, credentials, ports and the defaults of its kind to each Quadlet of the
/// directory (`members`). A Quadlet may refer to the others, and to the networks that the cluster
/// already has.
pub(super) fn imply(members: &mut [Member], files: &[SourceFile], around: &Surroundings<'_>) {
    let known = members
        .iter()
        .map(|member| Used::new(&member.quadlet, &member.service));
    let mut known: BTreeMap<QuadletName, Used> =
        known.map(|used| (used.name.clone(), used)).collect();
    let mut networks = networks_of_cluster(around);
    networks.retain(|name, _| !known.contains_key(name));
    known.extend(
        networks
            .iter()
            .map(|(name, network)| (name.clone(), network.used.clone())),
    );
    let login = FileKind::Credential(REGISTRY_LOGIN.to_owned());
    let has_login = files.iter().any(|file| file.kind == login);
    for member in members {
        dependencies(member, &known);
        let references = member.quadlet.references();
        let joined = references.iter().filter_map(|name| networks.get(name));
        let joined = joined.filter(|network| !network.is_global);
        member.joined = joined.map(|network| network.used.service.clone()).collect();
        network_owner(member, &known);
        credentials(member, has_login);
        ports(member);
        match member.quadlet.kind() {
            QuadletKind::Container => {
                health::imply(member);
                stop_timeout(member);
            }
            // settle briefly: a pod has no program that could crash, and its containers wait for it
            QuadletKind::Pod if !member.quadlet.has_fleet_option("UpdateSettleSec") => {
                member.implied.add_fleet("UpdateSettleSec", 1);
            }
            QuadletKind::Pod | QuadletKind::Kube => {}
            // volumes, networks, images and builds prepare a machine, so they run again after a
            // move
            _ => {
                for (option, value) in [("Type", "oneshot"), ("RemainAfterExit", "yes")] {
                    if member
                        .quadlet
                        .file
                        .values("Service", option)
                        .next()
                        .is_none()
                    {
                        member.implied.add("Service", option, value);
                    }
                }
            }
        }
    }
}

/// A network that the cluster has already.
struct ClusterNetwork {
    used: Used,
    is_global: bool,
}

/// The networks that a Quadlet may join. Those of the directory's own namespace take precedence.
fn networks_of_cluster(around: &Surroundings<'_>) -> BTreeMap<QuadletName, ClusterNetwork> {
    let units = around.outside.iter().chain(around.present);
    let networks = units.filter_map(|(service, unit)| {
        let name = QuadletName::of(&unit.file).filter(|name| name.kind == QuadletKind::Network)?;
        let used = Used::new(&Quadlet::of(&unit.file)?, service);
        let is_global = unit.file.is_enabled(SECTION, "Global");
        Some((name, ClusterNetwork { used, is_global }))
    });
    networks.collect()
}

/// Adds systemd's dependencies on the services of the Quadlets that this one names. For example,
/// `Volume=db.volume` adds `Requires=` and `After=` with the service of `db.volume`.
fn dependencies(member: &mut Member, known: &BTreeMap<QuadletName, Used>) {
    let quadlet = member.quadlet.clone();
    let mut find = |name: &QuadletName| {
        let used = known.get(name);
        match used {
            Some(used) => member.implied.add_fleet(QUADLET_USES, used),
            None => member.refuse(name.to_string(), format!("the directory has no {name}")),
        }
        used
    };
    let mut options = Vec::new();
    for used in quadlet.references().iter().filter_map(&mut find) {
        let is_pod = used.name.kind == QuadletKind::Pod;
        options.push(("Unit", if is_pod { "BindsTo" } else { "Requires" }, used));
        options.push(("Unit", "After", used));
        let is_held_back = matches!(
            quadlet.value("StartWithPod"),
            Some("false" | "no" | "0" | "off")
        );
        // systemd starts the containers again when it has restarted their pod
        if is_pod && !is_held_back && !quadlet.is_job() {
            options.push(("Install", "WantedBy", used));
        }
    }
    for option in DEPENDENCIES {
        let names = quadlet
            .file
            .values("Unit", option)
            .flat_map(str::split_whitespace);
        let used = names
            .filter_map(QuadletName::parse)
            .filter_map(|name| known.get(&name));
        options.extend(used.map(|used| ("Unit", option, used)));
    }
    for (section, option, used) in options {
        member.implied.add_fleet(QUADLET_USES, used);
        member.implied.add(section, option, &used.service);
    }
}

/// Makes a container with `Network=container:NAME` require the container `NAME`. podman cannot
/// replace a container while another one is in its network.
fn network_owner(member: &mut Member, known: &BTreeMap<QuadletName, Used>) {
    let networks = member.quadlet.networks();
    let names = Vec::from_iter(
        networks
            .iter()
            .filter_map(|network| network.strip_prefix("container:")),
    );
    let required = stop_dependencies(&member.service, &member.quadlet.file);
    let owners = known.values().filter(|owner| {
        owner.name.kind == QuadletKind::Container
            && names.contains(&owner.podman_name.as_str())
            && !owner.service.is_template()
            && !required.contains(&owner.service.to_string())
            && !required.contains(&owner.name.to_string())
    });
    for owner in owners {
        member.implied.add("Unit", "Requires", &owner.service);
        member.implied.add("Unit", "After", &owner.service);
    }
}

/// Adds `LoadCredential=` for each credential that the Quadlet uses and does not load itself. That
/// includes the registry login if the directory has one, and the Quadlet may pull its image.
fn credentials(member: &mut Member, has_login: bool) {
    let quadlet = &member.quadlet;
    let pulls = quadlet.may_pull() && quadlet.image_quadlet().is_none();
    let login = (has_login && pulls).then(|| REGISTRY_LOGIN.to_owned());
    let loaded = used_credentials(&quadlet.file);
    let options = quadlet.file.section("Service");
    let own = options.filter(|option| option.name.contains("Credential"));
    let own = Vec::from_iter(own.filter_map(|option| option.value.split(':').next()));
    for name in quadlet.credentials().into_iter().chain(login) {
        if !own.contains(&name.as_str()) && loaded.iter().all(|credential| credential.name != name)
        {
            member.implied.add("Service", "LoadCredential", name);
        }
    }
}

/// Adds `Port=` for each `PublishPort=` that names a single port and is not on loopback. Adds
/// nothing if the author has written a fixed `Port=`.
fn ports(member: &mut Member) {
    let quadlet = &member.quadlet;
    let is_automatic = |port: &str| {
        model::requirements::standard_spelling("Port", port)
            .rsplit(':')
            .next()
            == Some("auto")
    };
    let has_only_automatic = quadlet.file.values(SECTION, "Port").all(is_automatic);
    if quadlet.has_fleet_option("Port") && !has_only_automatic {
        return;
    }
    for value in member.quadlet.values("PublishPort") {
        // `[[ADDRESS:]PORT:]CONTAINER_PORT`, read from the right
        let mut fields = value.rsplitn(3, ':').skip(1);
        let (port, address) = (fields.next().unwrap_or_default(), fields.next());
        let is_local =
            address.is_some_and(|address| address.starts_with("127.") || address == "[::1]");
        // try a port such as `80%i` with the first instance
        let example = port.replace("%i", "1");
        if !is_local && example.parse::<u16>().is_ok_and(|number| number > 0) {
            member.implied.add_fleet("Port", port);
        }
    }
}

/// Gives a fenced container a short `TimeoutStopSec=` if it has none. Other machines wait for that
/// timeout before they take over, and systemd's default is 90 seconds.
fn stop_timeout(member: &mut Member) {
    let quadlet = &member.quadlet;
    let mut options = quadlet.file.section("Service");
    let has_timeout =
        options.any(|option| ["TimeoutStopSec", "TimeoutSec"].contains(&&*option.name));
    if has_timeout || !Requirements::from_unit_file(&member.service, &quadlet.file).fence {
        return;
    }
    let own = quadlet
        .value("StopTimeout")
        .and_then(|value| value.parse::<u32>().ok());
    // systemd must wait a little longer than podman's own `StopTimeout=`
    let seconds = own.map_or(FENCED_STOP_TIMEOUT.as_secs(), |timeout| {
        u64::from(timeout) + 2
    });
    member.implied.add("Service", "TimeoutStopSec", seconds);
}
