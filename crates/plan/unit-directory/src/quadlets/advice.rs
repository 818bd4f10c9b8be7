//! What podman's generator accepts, but would not work on the cluster as its author expects.
//!
//! A [`Member`] is a Quadlet of the directory. The first argument of its `advise`, `warn` and
//! `refuse` is a part of the line that the message is about.

use std::collections::BTreeMap;

use model::requirements::RESOLVE_NAMES;
use quadlet::{MountSource, Quadlet, QuadletKind, Used};

use super::{Member, Surroundings};

/// Texts to look for in the options of a Quadlet, each with the advice that it causes.
const TEXTS: [(&str, &str); 5] = [
    (
        "AutoUpdate=",
        "AutoUpdate= has no effect: a version of a unit has one image; \"fleetctl apply --pull\" rolls \
         out newer ones",
    ),
    (
        "Pull=always",
        "a version of a unit has one image, which is pulled once; \"fleetctl apply --pull\" rolls out \
         newer ones",
    ),
    (
        "Pull=newer",
        "a version of a unit has one image, which is pulled once; \"fleetctl apply --pull\" rolls out \
         newer ones",
    ),
    (
        "%h/",
        "%h is /root on the unit's machine, where podman runs as root; put files beside the Quadlet \
         and name them as ./NAME, and keep data in a .volume",
    ),
    (
        "/etc/containers/systemd/",
        "files in /etc/containers/systemd do not travel with the unit; put them beside the Quadlet, \
         and name them as ./NAME",
    ),
];

/// Runs all checks of this file, and attaches their advice, warnings and refusals to each Quadlet.
pub(super) fn give(members: &mut [Member], around: &Surroundings<'_>) {
    let mut names = BTreeMap::new();
    let networks = members
        .iter()
        .filter(|member| member.quadlet.kind() == QuadletKind::Network);
    let networks = Vec::from_iter(networks.map(|member| member.quadlet.podman_name()));
    for member in members {
        let options = member.quadlet.file.read_options().iter();
        let lines =
            Vec::from_iter(options.map(|option| format!("{}={}", option.name, option.value)));
        for (text, message) in TEXTS {
            if lines
                .iter()
                .any(|line| line.contains(text) && !line.ends_with('='))
            {
                member.advise(text, message);
            }
        }
        check_user(member);
        check_ports(member);
        check_variables(member);
        check_networks(member, &networks);
        check_name_servers(member);
        check_name(member, &mut names);
        let present = around.present.get(&member.service);
        if let Some(present) = present.and_then(|unit| Quadlet::of(&unit.file)) {
            check_change(member, &present);
        }
        check_bind_mounts(member, present.and_then(|unit| Quadlet::of(&unit.file)));
    }
}

fn check_user(member: &mut Member) {
    let user = member.quadlet.file.values("Service", "User").last();
    if let Some(user) = user.filter(|user| !["", "0", "root"].contains(user)) {
        let message =
            "podman does not work with User= in [Service]; set User= or UserNS=auto in [Container]";
        member.warn(format!("User={user}"), message);
    }
}

fn check_ports(member: &mut Member) {
    let quadlet = member.quadlet.clone();
    for value in quadlet.values("PublishPort") {
        let port = value.rsplit(':').next().unwrap_or(value);
        if !port.starts_with(|c: char| c.is_ascii_digit() || "%$".contains(c)) {
            let message = format!("invalid PublishPort={value}: expected [[ADDRESS:]PORT:]PORT");
            member.refuse(format!("PublishPort={value}"), message);
        }
    }
}

/// Warns of each `${NAME}` that the service does not define. The Quadlet may come from a user's
/// systemd, which has the variables of `environment.d`; the machine's systemd does not.
fn check_variables(member: &mut Member) {
    let file = member.quadlet.file.clone();
    let mut service = file.section("Service");
    if service.any(|option| ["EnvironmentFile", "PassEnvironment"].contains(&&*option.name)) {
        return;
    }
    let mut defined = Vec::from_iter(file.values("Service", "Environment")).join(" ");
    let ports = model::Requirements::from_unit_file(&member.service, &file).auto_ports;
    defined.extend(
        ports
            .iter()
            .map(|port| model::requirements::port_variable(port) + "="),
    );
    let options = file.section(member.quadlet.kind().section());
    let texts = Vec::from_iter(options.map(|option| option.value.replace("$$", "")));
    let names = texts.iter().flat_map(|text| text.split("${").skip(1));
    for (name, _) in names.filter_map(|rest| rest.split_once('}')) {
        if !name.starts_with("FLEET_") && !defined.contains(&format!("{name}=")) {
            let message = format!(
                "systemd replaces ${{{name}}} with nothing; set it with Environment= in [Service], or \
                 write $${{{name}}} to leave it to the container"
            );
            member.warn(format!("${{{name}}}"), message);
        }
    }
}

fn check_networks(member: &mut Member, created: &[String]) {
    let quadlet = member.quadlet.clone();
    if quadlet.networks().contains(&"pasta") {
        let message =
            "pasta works only for a user's podman, and the unit runs as root; remove the line";
        member.warn("Network=pasta", message);
    }
    for name in quadlet.named_networks() {
        if !name.contains([':', '%', '$']) && !created.iter().any(|network| network == name) {
            let message = format!(
                "the network {name} must exist on the unit's machine; add {name}.network to the \
                 directory, and name that file"
            );
            member.advise(format!("Network={name}"), message);
        }
    }
}

fn check_name_servers(member: &mut Member) {
    if member.implied.has_fleet(RESOLVE_NAMES) && member.quadlet.value("DNS").is_some() {
        let message = "the cluster's names resolve only if this server has them; DNS= in a .network \
                       keeps them";
        member.advise("DNS=", message);
    }
}

/// Advises to create the source of each new writable bind mount, because podman does not. `present`
/// is the version in the cluster.
fn check_bind_mounts(member: &mut Member, present: Option<Quadlet>) {
    let quadlet = member.quadlet.clone();
    let known = present.map(|present| present.mounts()).unwrap_or_default();
    for mount in quadlet
        .mounts()
        .iter()
        .filter(|mount| !known.contains(mount))
    {
        let mut commands = quadlet.file.values("Service", "ExecStartPre");
        if let MountSource::Path(path) = &mount.source
            && mount.writes_to_machine()
            && !commands.any(|command| command.contains(path))
        {
            let message = format!(
                "{path} must exist on the unit's machine; \"ExecStartPre=mkdir -p {path}\" in \
                 [Service] creates a directory"
            );
            member.advise(path, message);
        }
    }
}

/// Reports containers or pods with the same name in podman, which would replace each other. `names`
/// has the names seen so far, each with its file.
fn check_name(member: &mut Member, names: &mut BTreeMap<(QuadletKind, String), String>) {
    let (kind, file) = (member.quadlet.kind(), member.quadlet.name.to_string());
    if !matches!(kind, QuadletKind::Container | QuadletKind::Pod) {
        return;
    }
    let pattern = member.quadlet.podman_name();
    if member.service.instance().is_some() {
        if !["%i", "%I", "%n", "%N"]
            .iter()
            .any(|specifier| pattern.contains(specifier))
        {
            let message = "instances on one machine would replace each other; add %i to the name";
            member.warn("ContainerName=", message);
        }
        return;
    }
    let name = Used::new(&member.quadlet, &member.service).podman_name;
    if let Some(first) = names.insert((kind, name.clone()), file) {
        let message = format!("{first} has the name {name} in podman, too; rename one of them");
        member.refuse(format!("Name={pattern}"), message);
    }
}

/// Explains what a changed `.volume` or `.network` does. podman creates one only if the name is
/// new, and never changes an existing one.
fn check_change(member: &mut Member, present: &Quadlet) {
    let (quadlet, kind) = (&member.quadlet, member.quadlet.kind());
    let options = |quadlet: &Quadlet| Vec::from_iter(quadlet.file.section(kind.section()).cloned());
    let is_kept = matches!(kind, QuadletKind::Volume | QuadletKind::Network);
    if !is_kept || options(quadlet) == options(present) {
        return;
    }
    let (name, old_name, kind) = (quadlet.podman_name(), present.podman_name(), kind.suffix());
    let message = if name == old_name {
        format!(
            "podman does not change the existing {kind} {name}; to recreate it, stop its \
             containers, run \"podman {kind} rm {name}\" on their machine, and restart {}",
            member.service
        )
    } else if quadlet.kind() == QuadletKind::Volume {
        format!("the containers get the new volume {name}; their data stays in {old_name}")
    } else {
        return;
    };
    member.advise("", message);
}
